package dashboard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	"github.com/google/shlex"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// hidden stands for the value of an environment variable until the user asks for it.
const hidden = "(hidden)"

// prefixShown begins the name of a hidden field with the value that the form first showed. Only what differs from it is
// changed, so that an old page does not undo the work of others.
const prefixShown = "shown-"

// maxSettingLines limits each list in the settings.
const maxSettingLines = 2000

// labelInputs are the labels that have fields of their own.
var labelInputs = []input{
	{Name: labels.HTTPHost, Label: "Host names", Example: "shop.example.com", Half: true},
	{Name: labels.Backup, Label: "Backups", Example: "none, @daily or 0 3 * * *", Half: true},
	{Name: labels.Schedule, Label: "Schedule", Example: "none, @hourly or 0 3 * * *"},
}

// withDefaults gives a spec the empty parts that settings change.
func withDefaults(spec *swarm.ServiceSpec) {
	t := &spec.TaskTemplate
	t.Placement, spec.EndpointSpec = cmp.Or(t.Placement, &swarm.Placement{}), cmp.Or(spec.EndpointSpec, &swarm.EndpointSpec{})
	t.Resources = new(*cmp.Or(t.Resources, &swarm.ResourceRequirements{}))
	t.Resources.Limits = cmp.Or(t.Resources.Limits, &swarm.Limit{})
}

// settingsForm returns the form of a service with containers, with or without the values of its environment. The command
// and the labels have the names of the stack's variables, so that an edit keeps them.
func settingsForm(svc swarm.Service, values bool) *form {
	spec, _ := references.Separate(svc.Spec)
	withDefaults(&spec)
	c, limits := spec.TaskTemplate.ContainerSpec, spec.TaskTemplate.Resources.Limits
	image, _, _ := strings.Cut(c.Image, "@")
	var cpus, memory string
	if limits.NanoCPUs != 0 {
		cpus = strconv.FormatFloat(float64(limits.NanoCPUs)/1e9, 'f', -1, 64)
	}
	if limits.MemoryBytes != 0 {
		memory = units.CustomSize("%.4g%s", float64(limits.MemoryBytes), 1024, []string{"", "K", "M", "G", "T"})
	}
	inputs := []input{
		{Name: "image", Label: "Image", Value: image, Required: true},
		{Name: "command", Label: "Command", Kind: kindLines, Value: shellLine(c.Args), Example: "that of the image"},
		{Name: "env", Label: "Environment", Kind: kindLines, Value: pairsText(c.Env, values), Example: "NAME=value, one a line"},
	}
	other := maps.Clone(spec.Labels)
	maps.DeleteFunc(other, func(key, _ string) bool { return managedLabel(key) })
	for _, in := range labelInputs {
		if in.Value = other[in.Name]; in.Name != labels.Schedule || in.Value != "" || compose.Job(&spec) {
			inputs = append(inputs, in)
			delete(other, in.Name)
		}
	}
	inputs = append(inputs, []input{
		{Name: "cpus", Label: "Limit of CPUs", Value: cpus, Example: "none, or 0.5", Half: true},
		{Name: "memory", Label: "Limit of memory", Value: memory, Example: "none, or 256M", Half: true},
		{Name: "ports", Label: "Published ports", Kind: kindLines, Example: "8080:80, one a line", Half: true,
			Value: strings.Join(portLines(spec.EndpointSpec.Ports), "\n")},
		{Name: "constraints", Label: "Constraints", Kind: kindLines, Example: "node.labels.disk==ssd, one a line", Half: true,
			Value: strings.Join(spec.TaskTemplate.Placement.Constraints, "\n")},
		{Name: "labels", Label: "Labels", Kind: kindLines, Value: pairsText(labelLines(other), true), Example: "skep.http.port=3000, one a line"},
	}...)
	return &form{Action: "services/" + svc.ID + "/update", Inputs: withShown(inputs)}
}

// managedLabel reports whether deploys or managers set a label, and not users.
func managedLabel(key string) bool {
	return key == compose.LabelStack || key == compose.LabelImage || key == labels.Author || key == labels.StackReferences
}

// trimLabels returns KEY=VALUE lines without the spaces around their keys and values.
func trimLabels(lines []string) (trimmed []string, err error) {
	for _, line := range lines {
		key, value, hasValue := strings.Cut(line, "=")
		label := strings.TrimSpace(key)
		if label == "" {
			return nil, errs.Invalidf("the label %q has no name", strings.TrimSpace(line))
		}

		if hasValue {
			label += "=" + strings.TrimSpace(value)
		}
		trimmed = append(trimmed, label)
	}

	return trimmed, nil
}

// withShown returns inputs with their hidden copies; see prefixShown.
func withShown(inputs []input) []input {
	for _, in := range inputs {
		inputs = append(inputs, input{Name: prefixShown + in.Name, Kind: kindHidden, Value: in.Value})
	}
	return inputs
}

// pairsText returns each KEY=VALUE on a line. A value with a line break is always hidden.
func pairsText(pairs []string, values bool) string {
	var text strings.Builder
	for _, pair := range pairs {
		if key, value, ok := strings.Cut(pair, "="); ok && (!values || strings.ContainsAny(value, "\r\n")) {
			pair = key + "=" + hidden
		}
		text.WriteString(pair + "\n")
	}
	return text.String()
}

// edited returns a posted field, and whether the user has changed it.
func (v *visit) edited(name string) (string, bool) {
	return v.text(name), v.text(name) != v.text(prefixShown+name)
}

// listEdit has the keys of the lines that the user has removed from a list, and the new or changed lines.
type listEdit struct {
	removed, added []string
	key            func(line string) string
}

// editOfList compares a posted list with the one that the form showed.
func editOfList(v *visit, name string, key func(string) string) (listEdit, error) {
	from, to := linesOf(v.content(prefixShown+name)), linesOf(v.content(name))
	if max(len(from), len(to)) > maxSettingLines {
		return listEdit{}, errs.Invalidf("a list may have at most %d lines", maxSettingLines)
	}
	e := compareLists(from, to, key)
	for _, line := range e.added {
		if strings.HasSuffix(strings.TrimSpace(line), "="+hidden) {
			return e, errs.Invalidf("%s is new, so it has no hidden value: enter its value, or show the values before you rename it", keyOf(line))
		}
	}
	return e, nil
}

func compareLists(from, to []string, key func(string) string) listEdit {
	e := listEdit{key: key}
	for _, f := range from {
		if !slices.ContainsFunc(to, func(t string) bool { return key(t) == key(f) }) {
			e.removed = append(e.removed, key(f))
		}
	}
	e.added = slices.DeleteFunc(slices.Clone(to), func(t string) bool { return slices.Contains(from, t) })
	return e
}

// on returns an edited copy of a list.
func (e listEdit) on(lines []string) []string {
	lines = slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(e.removed, e.key(line)) })
	for _, line := range e.added {
		if at := slices.IndexFunc(lines, func(old string) bool { return e.key(old) == e.key(line) }); at >= 0 {
			lines[at] = line
		} else {
			lines = append(lines, line)
		}
	}
	return lines
}

// onMap returns an edited copy of a map, whose lines are KEY=VALUE.
func (e listEdit) onMap(old map[string]string) map[string]string {
	m := map[string]string{}
	maps.Copy(m, old)
	for _, key := range e.removed {
		delete(m, key)
	}
	for _, line := range e.added {
		key, value, _ := strings.Cut(line, "=")
		m[key] = value
	}
	return m
}

// flags returns the flags of an update command that make the edit.
func (e listEdit) flags(flag string) []string {
	return append(option(flag+"-rm", e.removed...), option(flag+"-add", e.added...)...)
}

// applySettings makes the edits of the form in a spec, and returns the flags of `service update` that do the same.
func applySettings(v *visit, spec *swarm.ServiceSpec) (flags []string, err error) {
	withDefaults(spec)
	c, placement := spec.TaskTemplate.ContainerSpec, spec.TaskTemplate.Placement
	if image, ok := v.edited("image"); ok && image != "" {
		c.Image, flags = image, option("--image", image)
	}
	if command, ok := v.edited("command"); ok {
		if c.Args, err = shlex.Split(command); err != nil {
			return nil, errs.Invalidf("the command cannot be read: %v", err)
		}
		flags = append(flags, "--args", command)
	}
	env, errEnv := editOfList(v, "env", keyOf)
	constraints, errConstraints := editOfList(v, "constraints", strings.TrimSpace)
	labelEdit, errLabels := editOfList(v, "labels", keyOf)
	limitFlags, errLimits := applyLimits(v, spec.TaskTemplate.Resources.Limits)
	portFlags, errPorts := applyPorts(v, spec.EndpointSpec)
	if err := cmp.Or(errEnv, errConstraints, errLabels, errLimits, errPorts); err != nil {
		return nil, err
	}
	if labelEdit.added, err = trimLabels(labelEdit.added); err != nil {
		return nil, err
	}
	for _, line := range slices.Concat(labelEdit.added, labelEdit.removed) {
		if managedLabel(keyOf(line)) {
			return nil, errs.Invalidf("the label %s cannot be changed here", keyOf(line))
		}
	}
	for _, in := range labelInputs {
		value, edited := v.edited(in.Name)
		if value == "none" {
			value = ""
		}
		if edited && in.Name == labels.HTTPHost {
			value = editedHostNames(spec.Labels[in.Name], v.text(prefixShown+in.Name), value)
		}

		if edited && value == "" {
			labelEdit.removed = append(labelEdit.removed, in.Name)
		} else if edited {
			labelEdit.added = append(labelEdit.added, in.Name+"="+value)
		}
	}
	c.Env, placement.Constraints, spec.Labels = env.on(c.Env), constraints.on(placement.Constraints), labelEdit.onMap(spec.Labels)
	return slices.Concat(flags, env.flags("--env"), limitFlags, constraints.flags("--constraint"), portFlags, labelEdit.flags("--label")), nil
}

// editedHostNames returns the entered list of host names, with those that the present one has got or lost since the form
// was shown.
func editedHostNames(present, shown, entered string) string {
	has, had := setOf(wordsOf(present)), setOf(wordsOf(shown))

	names := slices.DeleteFunc(wordsOf(entered), func(name string) bool { return had[name] && !has[name] })
	listed := setOf(names)
	for _, name := range wordsOf(present) {
		if !had[name] && !listed[name] {
			names = append(names, name)
		}
	}

	return strings.Join(names, ",")
}

func setOf(words []string) map[string]bool {
	set := map[string]bool{}
	for _, word := range words {
		set[word] = true
	}

	return set
}

func applyLimits(v *visit, limits *swarm.Limit) (flags []string, err error) {
	if cpus, ok := v.edited("cpus"); ok {
		n, err := strconv.ParseFloat(cmp.Or(cpus, "0"), 64)
		if err != nil || !(n >= 0 && n <= 1e6) {
			return nil, errs.Invalidf("the limit of CPUs must be a number such as 0.5, not %q", cpus)
		}
		limits.NanoCPUs, flags = int64(n*1e9), option("--limit-cpu", cmp.Or(cpus, "0"))
	}
	if memory, ok := v.edited("memory"); ok {
		n, err := units.RAMInBytes(cmp.Or(memory, "0"))
		if err != nil || n < 0 {
			return nil, errs.Invalidf("the limit of memory must be a size such as 256M, not %q", memory)
		}
		limits.MemoryBytes, flags = n, append(flags, "--limit-memory", cmp.Or(memory, "0"))
	}
	return flags, nil
}

func portLines(ports []swarm.PortConfig) (lines []string) {
	for _, p := range ports {
		lines = append(lines, portLine(p))
	}
	return lines
}

func portLine(p swarm.PortConfig) string {
	line := fmt.Sprintf("%d/%s", p.TargetPort, cmp.Or(p.Protocol, network.TCP))
	if p.PublishedPort != 0 {
		line = fmt.Sprintf("%d:%s", p.PublishedPort, line)
	}
	if p.PublishMode == swarm.PortConfigPublishModeHost {
		line += " host"
	}
	return line
}

// portText matches [PUBLISHED:]TARGET[/PROTOCOL][ host], as portLine writes it.
var portText = regexp.MustCompile(`^(?:(\d+):)?(\d+)(?:/(tcp|udp|sctp))?( host)?$`)

func applyPorts(v *visit, endpoint *swarm.EndpointSpec) (flags []string, err error) {
	edit, err := editOfList(v, "ports", strings.TrimSpace)
	if err != nil {
		return nil, err
	}
	var ports []swarm.PortConfig
	for _, p := range endpoint.Ports {
		if slices.Contains(edit.removed, portLine(p)) {
			flags = append(flags, "--publish-rm", fmt.Sprintf("%d/%s", p.TargetPort, cmp.Or(p.Protocol, network.TCP)))
		} else {
			ports = append(ports, p)
		}
	}
	for _, line := range edit.added {
		m := portText.FindStringSubmatch(strings.TrimSpace(line))
		if m == nil {
			return nil, errs.Invalidf("a published port is written as 8080:80 or 53:53/udp, not %q", line)
		}
		published, errP := strconv.ParseUint(cmp.Or(m[1], "0"), 10, 16)
		target, errT := strconv.ParseUint(m[2], 10, 16)
		if errP != nil || errT != nil || target == 0 {
			return nil, errs.Invalidf("%q: ports are numbers up to 65535", line)
		}
		p := swarm.PortConfig{
			Protocol: network.IPProtocol(cmp.Or(m[3], "tcp")), TargetPort: uint32(target), PublishedPort: uint32(published),
			PublishMode: swarm.PortConfigPublishModeIngress,
		}
		argument := portLine(p)
		if m[4] != "" {
			p.PublishMode = swarm.PortConfigPublishModeHost
			argument = fmt.Sprintf("mode=host,target=%d,published=%d,protocol=%s", target, published, p.Protocol)
		}
		if !slices.Contains(portLines(ports), portLine(p)) {
			ports, flags = append(ports, p), append(flags, "--publish-add", argument)
		}
	}
	endpoint.Ports = ports
	return flags, nil
}

// updateService plans the edits of the settings. For a service of a stack, they become a revision.
func (h *Handler) updateService(ctx context.Context, v *visit) (*change, error) {
	svc, spec, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	if spec.TaskTemplate.ContainerSpec == nil {
		return nil, errs.Invalidf("the service %s runs no containers", spec.Name)
	}

	var flags []string
	edit := stack.Edit(func(s *swarm.ServiceSpec) (err error) {
		flags, err = applySettings(v, s)
		return err
	})
	if spec, err = edit.OnRunning(spec); err != nil {
		return nil, err
	}

	_, newImage := v.edited("image")
	c, err := v.update(ctx, svc, client.ServiceUpdateOptions{Spec: spec, QueryRegistry: newImage}, &change{
		Title: "Update " + spec.Name, Button: "Update", Said: spec.Name + " is being updated",
		Commands: equivalentCommand(slices.Concat([]string{"service", "update"}, flags, []string{spec.Name})...),
	})
	if err != nil {
		return nil, err
	} else if len(c.Differences) == 0 {
		return nil, errs.Invalidf("nothing was changed in the form")
	}
	if _, values := references.Separate(svc.Spec); references.Unmask(strings.Join(flags, " "), values) != strings.Join(flags, " ") {
		c.Commands = nil // the command would write the names of the variables
	}

	name := spec.Labels[compose.LabelStack]
	if name != "" && !gitStatusOf(ctx, v.source, name).Active() && !onlyAddsHostNames(svc.Spec, spec, c.Differences) {
		d, err := h.stackClient(v).Edit(ctx, name, spec.Name, edit)
		if errors.Is(err, stack.ErrNotInFile) {
			c.Warning = "Only the service is updated, since " + message(err) + "."
		} else if err != nil {
			return nil, err
		} else {
			c.apply, c.Commands = d.Run, nil // no command does both
			c.Notes = []string{"This becomes a revision of the stack " + name + ", and its File gets the same change. " +
				"If you deploy from a file elsewhere, change that too."}
		}
	}
	c.Notes = slices.Concat(c.Notes, effectOnTasks(&spec, c.Differences), labels.SwitchedOff(svc.Spec.Labels, spec.Labels))
	return c, nil
}

// effectOnTasks says what an update with these differences does to the tasks of a service.
func effectOnTasks(spec *swarm.ServiceSpec, differences []skepapi.FieldChange) []string {
	inTasks := func(c skepapi.FieldChange) bool {
		return !strings.HasPrefix(c.Field, "deploy.labels.") && c.Field != "constraints"
	}
	switch {
	case spec.Labels[labels.Schedule] != "":
		return nil
	case compose.Job(spec):
		return []string{"The job runs again."}
	case slices.ContainsFunc(differences, inTasks):
		return []string{"Its tasks are replaced, " + pace(spec.UpdateConfig) + "."}
	}
	return nil
}
