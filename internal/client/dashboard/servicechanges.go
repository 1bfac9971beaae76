package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/client/stack/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// current returns the service that a form is about, read past the cache, and a deep copy of its spec to modify.
func (v *visit) current(ctx context.Context) (svc swarm.Service, spec swarm.ServiceSpec, err error) {
	r, err := v.API.ServiceInspect(ctx, v.PathValue("id"), client.ServiceInspectOptions{})
	if err != nil {
		return svc, spec, err
	}
	raw, err := json.Marshal(r.Service.Spec) // a copy that may be changed
	if err != nil {
		return svc, spec, err
	}
	return r.Service, spec, json.Unmarshal(raw, &spec)
}

// update completes c as the change that updates a service with o: it adds the differences and the apply function.
func (v *visit) update(ctx context.Context, svc swarm.Service, o client.ServiceUpdateOptions, c *change) (*change, error) {
	networks, err := v.networkNames(ctx)
	if err != nil {
		return nil, err
	}
	restarts := o.Spec.TaskTemplate.ForceUpdate != svc.Spec.TaskTemplate.ForceUpdate // a forced update changes no setting
	if o.Rollback == "" && !restarts {
		c.Differences = stack.Compare(svc.Spec, o.Spec, networks)
	} else if o.Rollback != "" && svc.PreviousSpec != nil {
		c.Differences = stack.Compare(svc.Spec, *svc.PreviousSpec, networks)
	}
	if ns := svc.Spec.Labels[compose.LabelStack]; ns != "" && !restarts {
		c.Notes = append(c.Notes, fmt.Sprintf("The next deploy of the stack %s sets it back, unless its file says the same.", ns))
	}
	o.Version, o.RegistryAuthFrom = svc.Version, swarm.RegistryAuthFromSpec
	c.apply = func(ctx context.Context) ([]string, error) {
		r, err := v.API.ServiceUpdate(ctx, svc.ID, o)
		return r.Warnings, err
	}
	return c, nil
}

func scaleService(ctx context.Context, v *visit) (*change, error) {
	svc, spec, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	n, err := strconv.ParseUint(strings.TrimSpace(v.PostFormValue("replicas")), 10, 31)
	if err != nil {
		return nil, errs.Invalidf("the number of tasks must be 0 or more, not %q", v.PostFormValue("replicas"))
	}
	switch {
	case spec.Mode.Replicated != nil:
		spec.Mode.Replicated.Replicas = &n
	case spec.Mode.ReplicatedJob != nil:
		spec.Mode.ReplicatedJob.TotalCompletions = &n
	default:
		return nil, errs.Invalidf("the service %s has a task on each node: constraints say on which", svc.Spec.Name)
	}
	c := &change{
		Title: "Scale " + svc.Spec.Name, Button: "Scale", Commands: equivalentCommand("service", "scale", fmt.Sprintf("%s=%d", svc.Spec.Name, n)),
		Said: fmt.Sprintf("%s is being scaled to %d", svc.Spec.Name, n),
	}
	volumes, _ := v.nodeVolumes(ctx) // the label alone keeps a volume too
	if c.Warning = cluster.SharingQuestion(&spec, volumes); c.Warning != "" {
		c.Button, c.Danger = "Scale anyway", true
	}
	return v.update(ctx, svc, client.ServiceUpdateOptions{Spec: spec}, c)
}

func restartService(ctx context.Context, v *visit) (*change, error) {
	svc, spec, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	spec.TaskTemplate.ForceUpdate++
	return v.update(ctx, svc, client.ServiceUpdateOptions{Spec: spec}, &change{
		Title: "Restart " + svc.Spec.Name, Button: "Restart", Commands: equivalentCommand("service", "update", "--force", svc.Spec.Name),
		Notes: []string{"All tasks are replaced, " + pace(spec.UpdateConfig) + "."}, Said: svc.Spec.Name + " is being restarted",
	})
}

// pace says in which steps an update replaces tasks.
func pace(u *swarm.UpdateConfig) string {
	switch {
	case u == nil || u.Parallelism == 1:
		return "one after the other"
	case u.Parallelism == 0:
		return "at once"
	}
	return fmt.Sprintf("%d at a time", u.Parallelism)
}

func rollbackService(ctx context.Context, v *visit) (*change, error) {
	svc, spec, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	if svc.PreviousSpec == nil {
		return nil, errs.Invalidf("the service %s has not been updated: there is nothing to return to", svc.Spec.Name)
	}
	return v.update(ctx, svc, client.ServiceUpdateOptions{Spec: spec, Rollback: "previous"}, &change{
		Title: "Roll back " + svc.Spec.Name, Button: "Roll back", Commands: equivalentCommand("service", "rollback", svc.Spec.Name),
		Said: svc.Spec.Name + " is being rolled back",
	})
}

func removeService(ctx context.Context, v *visit) (*change, error) {
	svc, _, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	return &change{
		Title: "Remove " + svc.Spec.Name, Button: "Remove", Danger: true, Commands: equivalentCommand("service", "rm", svc.Spec.Name),
		Notes: []string{"Its tasks end. Volumes stay."}, Said: svc.Spec.Name + " is removed", URL: Path + "services",
		apply: func(ctx context.Context) ([]string, error) {
			_, err := v.API.ServiceRemove(ctx, svc.ID, client.ServiceRemoveOptions{})
			return nil, err
		},
	}, nil
}

// hidden stands for the value of an environment variable until the user asks for it. A variable that the form sends
// back with this value keeps its real one.
const hidden = "(hidden)"

// editable is what the form of a service's settings has.
type editable struct {
	Image, Env, CPUs, Memory, Constraints, Ports string
}

// editableOf returns the content of the form, with or without the values of variables.
func editableOf(spec swarm.ServiceSpec, values bool) (e editable) {
	c := spec.TaskTemplate.ContainerSpec
	if c == nil {
		return e
	}
	e.Image, _, _ = strings.Cut(c.Image, "@")
	for _, env := range c.Env {
		// A value with a line break is always hidden, because the form has one variable on each line.
		if name, value, ok := strings.Cut(env, "="); ok && (!values || strings.ContainsAny(value, "\r\n")) {
			env = name + "=" + hidden
		}
		e.Env += env + "\n"
	}
	if r := spec.TaskTemplate.Resources; r != nil && r.Limits != nil {
		if r.Limits.NanoCPUs != 0 {
			e.CPUs = strconv.FormatFloat(float64(r.Limits.NanoCPUs)/1e9, 'f', -1, 64)
		}
		if r.Limits.MemoryBytes != 0 {
			e.Memory = strings.TrimSuffix(units.CustomSize("%.4g%s", float64(r.Limits.MemoryBytes), 1024, []string{"B", "K", "M", "G", "T"}), "B")
		}
	}
	if p := spec.TaskTemplate.Placement; p != nil {
		e.Constraints = strings.Join(p.Constraints, "\n")
	}
	if spec.EndpointSpec != nil {
		for _, p := range spec.EndpointSpec.Ports {
			e.Ports += portLine(p) + "\n"
		}
	}
	return e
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

// lines returns the lines of a text field that are not empty.
func (v *visit) lines(name string) (out []string) {
	for line := range strings.Lines(v.PostFormValue(name)) {
		if line = strings.TrimRight(line, "\r\n"); strings.TrimSpace(line) != "" {
			out = append(out, line)
		}
	}
	return out
}

func updateService(ctx context.Context, v *visit) (*change, error) {
	svc, spec, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	c := spec.TaskTemplate.ContainerSpec
	if c == nil {
		return nil, errs.Invalidf("the service %s runs no containers", svc.Spec.Name)
	}
	current, words := editableOf(spec, false), []string{"service", "update"}
	image := strings.TrimSpace(v.PostFormValue("image"))
	newImage := image != "" && image != current.Image
	if newImage {
		c.Image, words = image, append(words, "--image", image)
	}
	c.Env = keepHidden(v.lines("env"), c.Env)
	words = append(words, listFlags("--env", svc.Spec.TaskTemplate.ContainerSpec.Env, c.Env, func(env string) string {
		name, _, _ := strings.Cut(env, "=")
		return name
	})...)
	flags, err := v.limits(&spec, current)
	if err != nil {
		return nil, err
	}
	words = append(words, flags...)
	if spec.TaskTemplate.Placement == nil {
		spec.TaskTemplate.Placement = &swarm.Placement{}
	}
	whole := func(s string) string { return s }
	constraints := v.lines("constraints")
	words = append(words, listFlags("--constraint", spec.TaskTemplate.Placement.Constraints, constraints, whole)...)
	spec.TaskTemplate.Placement.Constraints = constraints
	if flags, err = v.ports(&spec); err != nil {
		return nil, err
	}
	words = append(words, flags...)
	update, err := v.update(ctx, svc, client.ServiceUpdateOptions{Spec: spec, QueryRegistry: newImage}, &change{
		Title: "Update " + svc.Spec.Name, Button: "Update", Commands: equivalentCommand(append(words, svc.Spec.Name)...),
		Said: svc.Spec.Name + " is being updated",
	})
	if err == nil && len(update.Differences) == 0 {
		return nil, errs.Invalidf("nothing was changed in the form")
	}
	return update, err
}

// keepHidden returns the form's variables, env, with each hidden value replaced by the one in current.
func keepHidden(env, current []string) []string {
	for i, e := range env {
		name, value, _ := strings.Cut(e, "=")
		at := slices.IndexFunc(current, func(n string) bool { return strings.HasPrefix(n, name+"=") })
		if value == hidden && at >= 0 {
			env[i] = current[at]
		}
	}
	return env
}

// listFlags returns the flags that make one list another. key returns the part of an element that
// the flag for removal takes.
func listFlags(flag string, from, to []string, key func(string) string) (out []string) {
	for _, f := range from {
		if !slices.Contains(to, f) && !slices.ContainsFunc(to, func(t string) bool { return key(t) == key(f) }) {
			out = append(out, flag+"-rm", key(f))
		}
	}
	for _, t := range to {
		if !slices.Contains(from, t) {
			out = append(out, flag+"-add", t)
		}
	}
	return out
}

// limits copies the form's CPU and memory limits to spec, and returns the flags of `service update` that do the same.
func (v *visit) limits(spec *swarm.ServiceSpec, current editable) (flags []string, err error) {
	cpus, memory := strings.TrimSpace(v.PostFormValue("cpus")), strings.TrimSpace(v.PostFormValue("memory"))
	if cpus == current.CPUs && memory == current.Memory {
		return nil, nil
	}
	if spec.TaskTemplate.Resources == nil {
		spec.TaskTemplate.Resources = &swarm.ResourceRequirements{}
	}
	r := spec.TaskTemplate.Resources
	if r.Limits == nil {
		r.Limits = &swarm.Limit{}
	}
	if cpus != current.CPUs {
		n, err := strconv.ParseFloat(cmp.Or(cpus, "0"), 64)
		if err != nil || n < 0 || n > 1e6 {
			return nil, errs.Invalidf("the limit of CPUs must be a number such as 0.5, not %q", cpus)
		}
		r.Limits.NanoCPUs = int64(n * 1e9)
		flags = append(flags, "--limit-cpu", cmp.Or(cpus, "0"))
	}
	if memory != current.Memory {
		n, err := units.RAMInBytes(cmp.Or(memory, "0"))
		if err != nil || n < 0 {
			return nil, errs.Invalidf("the limit of memory must be a size such as 256M, not %q", memory)
		}
		r.Limits.MemoryBytes = n
		flags = append(flags, "--limit-memory", cmp.Or(memory, "0"))
	}
	return flags, nil
}

// portText matches [PUBLISHED:]TARGET[/PROTOCOL][ host], as portLine writes it.
var portText = regexp.MustCompile(`^(?:(\d+):)?(\d+)(?:/(tcp|udp|sctp))?( host)?$`)

// ports copies the form's published ports to spec, and returns the flags of `service update` that do the same.
func (v *visit) ports(spec *swarm.ServiceSpec) (flags []string, err error) {
	if spec.EndpointSpec == nil {
		spec.EndpointSpec = &swarm.EndpointSpec{}
	}
	oldPorts := map[string]swarm.PortConfig{}
	for _, p := range spec.EndpointSpec.Ports {
		oldPorts[portLine(p)] = p
	}
	var ports []swarm.PortConfig
	for _, line := range v.lines("ports") {
		m := portText.FindStringSubmatch(strings.TrimSpace(line))
		if m == nil {
			return nil, errs.Invalidf("a published port is written as 8080:80 or 53:53/udp, not %q", line)
		}
		published, errP := strconv.ParseUint(cmp.Or(m[1], "0"), 10, 16)
		target, errT := strconv.ParseUint(m[2], 10, 16)
		if errP != nil || errT != nil || target == 0 {
			return nil, errs.Invalidf("%q: ports are numbers up to 65535", line)
		}
		p := swarm.PortConfig{Protocol: network.IPProtocol(cmp.Or(m[3], "tcp")), TargetPort: uint32(target), PublishedPort: uint32(published), PublishMode: swarm.PortConfigPublishModeIngress}
		if m[4] != "" {
			p.PublishMode = swarm.PortConfigPublishModeHost
		}
		line = portLine(p)
		if old, ok := oldPorts[line]; ok {
			p = old
			delete(oldPorts, line)
		} else {
			flags = append(flags, "--publish-add", strings.TrimSuffix(line, " host"))
			if m[4] != "" {
				flags[len(flags)-1] = fmt.Sprintf("mode=host,target=%d,published=%d,protocol=%s", target, published, p.Protocol)
			}
		}
		ports = append(ports, p)
	}
	for _, line := range slices.Sorted(maps.Keys(oldPorts)) {
		flags = append([]string{"--publish-rm",
			strconv.Itoa(int(oldPorts[line].TargetPort)) + "/" + string(cmp.Or(oldPorts[line].Protocol, network.TCP))}, flags...)
	}
	spec.EndpointSpec.Ports = ports
	return flags, nil
}
