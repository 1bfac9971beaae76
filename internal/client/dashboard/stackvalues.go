package dashboard

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// stackRoute returns the path of a stack's route of the API.
func stackRoute(name, route string) string {
	return "/skep/stacks/" + url.PathEscape(name) + "/" + route
}

// stackURL returns the address of a stack's page.
func stackURL(name string) string { return Path + "stacks/" + url.PathEscape(name) }

// addSiteInputs adds the fields for a stack's host name and backups.
func (f *form) addSiteInputs(values cluster.StackValues) {
	port := strings.TrimPrefix(strconv.Itoa(int(values.Site.Port)), "0")
	f.Inputs = append(f.Inputs, withShown([]input{
		{Name: "host", Label: "Host name", Value: values.Site.HostName, Example: "shop.example.com", Half: true,
			Hint: "Its DNS record must lead to the swarm."},
		{Name: "backup", Label: "Backups", Value: values.Backup, Example: "none, @daily or 0 3 * * *", Half: true,
			Hint: "A schedule for the services that write to volumes, unless the file gives them one."},
	})...)
	f.Advanced = append(f.Advanced, withShown([]input{
		{Name: "service", Label: "Service behind the host name", Value: values.Site.Service, Example: "found by its ports", Half: true},
		{Name: "port", Label: "Its port", Value: port, Example: "from the file", Half: true},
	})...)
}

// addValueInputs adds the fields that add variables and secrets to a stack.
func (f *form) addValueInputs(git bool) {
	f.Inputs = append(f.Inputs, []input{
		{Name: "variables", Label: "Add variables", Kind: kindLines, Half: true,
			Example: "NAME=value, one a line", Hint: "You can paste a .env. A $ in it stays as it is."},
		{Name: "secrets", Label: "Add secrets", Kind: kindLines, Half: true,
			Example: "name=content, one a line", Hint: "By their names under secrets: in the file. They are not shown again."},
	}...)
	f.Advanced = append(f.Advanced, input{Name: "secret-name", Label: "A secret with several lines", Example: "its name", Half: true},
		input{Name: "secret-content", Label: "Its content", Kind: kindUpload, Half: true})
	if git {
		f.Advanced = append(f.Advanced, input{Name: "logins", Label: "Add logins of registries", Kind: kindLines, Example: "REGISTRY=USER:PASSWORD, one a line"})
	}
}

// valuesEdit is what a form changes in the values of a stack.
type valuesEdit struct {
	skepapi.ValuesChange
	stack string
	old   skepapi.DeployInput
	steps []step // for the preview; it is empty if nothing was edited
}

// editOfValues reads the fields of addSiteInputs, addValueInputs and valueRow.
func editOfValues(ctx context.Context, v *visit, name string) (*valuesEdit, error) {
	e := &valuesEdit{stack: name}
	e.Previews = v.text("previews") != ""
	if err := cmp.Or(editPairs(v, e, "variable", &e.Variables), editPairs(v, e, "secret", &e.Secrets), editPairs(v, e, "login", &e.Logins)); err != nil {
		return nil, err
	}
	if key, content := v.text("secret-name"), v.content("secret-content"); key+content != "" {
		e.Secrets[key] = new([]byte(content))
		e.addStep("secret", key, true)
	}
	host, newHost := v.edited("host")
	service, newService := v.edited("service")
	if text, newPort := v.edited("port"); newHost || newService || newPort {
		port, err := strconv.ParseUint(cmp.Or(text, "0"), 10, 16)
		if err != nil {
			return nil, errs.Invalidf("a port is a number up to 65535, not %q", text)
		}
		if e.Site = new(cluster.StackSite); host != "" {
			e.Site = &cluster.StackSite{HostName: strings.ToLower(host), Service: service, Port: uint16(port)}
		}
		e.addStep("host name", e.Site.HostName, host != "")
	}
	if schedule, ok := v.edited("backup"); ok {
		if schedule == "none" {
			schedule = ""
		}
		e.Backup = &schedule
		e.addStep("backups", scheduleText(schedule), schedule != "")
	}
	return e, e.check(ctx, v)
}

// check reads the stored values into e.old, and returns an error if the edit does not apply to them or if the client may
// not set its host name. It does nothing for an empty edit.
func (e *valuesEdit) check(ctx context.Context, v *visit) error {
	if len(e.steps) == 0 {
		return nil
	}
	if host := e.hostName(); len(outsideOfSeal(ctx, v.source, e.stack, host)) > 0 && !v.can(ctx).Administer {
		return errs.Deniedf("only an admin can give %s the host name %s", e.stack, host)
	}
	err := v.get(ctx, stackRoute(e.stack, "values"), url.Values{"previews": {v.text("previews")}}, &e.old)
	if err == nil {
		_, err = e.Apply(e.old.StackValues)
	}
	return err
}

// editPairs reads the edits of variables, secrets or logins into changes: the field NOUNs has lines to add, NOUN.NAME a
// new value, and remove.NOUN the names to remove.
func editPairs[T string | []byte](v *visit, e *valuesEdit, noun string, changes *map[string]*T) error {
	values, err := pairsIn(v.content(noun+"s"), noun)
	for field := range v.PostForm {
		name, isValue := strings.CutPrefix(field, noun+".")
		if _, edited := v.edited(field); isValue && edited && values[name] == "" {
			values[name] = v.content(field)
		}
	}
	*changes = map[string]*T{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		(*changes)[name] = new(T(values[name]))
		e.addStep(noun, name, true)
	}
	for _, name := range v.PostForm["remove."+noun] {
		(*changes)[name] = nil
		e.addStep(noun, name, false)
	}
	return err
}

// pairsIn parses lines of NAME=VALUE, where noun is "variable", "secret" or "login". Variables are read as in .env,
// and the others literally.
func pairsIn(text, noun string) (map[string]string, error) {
	pairs := map[string]string{}
	if noun == "variable" {
		all, invalid := stack.ParseEnv(text)
		for _, v := range all {
			pairs[v.Name] = v.Example
		}
		if len(invalid) > 0 {
			return pairs, errs.Invalidf("line %d of the variables is not NAME=VALUE, or lacks a closing quote", invalid[0])
		}
		return pairs, nil
	}
	for _, line := range linesOf(text) {
		name, value, found := strings.Cut(line, "=")
		if pairs[name] = value; !found {
			return pairs, errs.Invalidf("write each %s on one line, as NAME=VALUE", noun)
		}
	}
	return pairs, nil
}

func (e *valuesEdit) addStep(kind, name string, set bool) {
	s := step{Sign: "−", Verb: "remove", Kind: kind, Name: name}
	if set {
		s.Sign, s.Verb = "+", "set"
	}
	e.steps = append(e.steps, s)
}

// hostName returns the host name that the edit sets, or "".
func (e *valuesEdit) hostName() string { return cmp.Or(e.Site, &cluster.StackSite{}).HostName }

// describe adds the edit to a preview, with its dry run and with what the swarm lacks for it.
func (e *valuesEdit) describe(ctx context.Context, s *source, c *change) {
	c.Steps = slices.Concat(e.steps, c.Steps)
	c.dryRun = stackDryRun(e.stack, e.requests(ctx, s, nil))

	warnOfReferences(e.Variables, c)
	if e.hostName() != "" {
		warnWithoutGateway(ctx, s, c)
	}
	if e.Backup != nil && *e.Backup != "" && s.can(ctx).Administer {
		if targets, err := read[[]skepapi.TargetStatus](ctx, s, pathTargets); err == nil && len(targets) == 0 {
			c.warn("No backup is made until you add a target under Backups.")
		}
	}
}

// requests returns the requests that store the edit. For an admin, they add a new host name to the stack's seal. seal is
// another change of the seal that comes first, or nil.
func (e *valuesEdit) requests(ctx context.Context, s *source, seal *skepapi.SealRequest) skepapi.StackDryRun {
	requests := skepapi.StackDryRun{Seal: seal}
	if len(e.steps) == 0 {
		return requests
	}

	requests.Values = &e.ValuesChange
	if hosts := outsideOfSeal(ctx, s, e.stack, e.hostName()); len(hosts) > 0 && s.can(ctx).Administer {
		extended := *cmp.Or(seal, &skepapi.SealRequest{})
		extended.Add.HostNames = slices.Concat(extended.Add.HostNames, hosts)
		requests.Seal = &extended
	}

	return requests
}

// store sends the edit.
func (e *valuesEdit) store(ctx context.Context, s *source) error {
	requests := e.requests(ctx, s, nil)
	if requests.Values == nil {
		return nil
	}

	if requests.Seal != nil {
		if err := s.call(ctx, "POST", stackRoute(e.stack, "seal"), nil, requests.Seal, nil); err != nil {
			return err
		}
	}

	return s.call(ctx, "POST", stackRoute(e.stack, "values"), nil, requests.Values, nil)
}

// removal returns the change that removes what the edit has set.
func (e *valuesEdit) removal() skepapi.ValuesChange {
	return skepapi.ValuesChange{
		Variables: withNil(e.Variables), Secrets: withNil(e.Secrets), Logins: withNil(e.Logins), Site: &cluster.StackSite{}, Backup: new(""),
	}
}

func withNil[T any](m map[string]*T) map[string]*T {
	keys := map[string]*T{}
	for key := range m {
		keys[key] = nil
	}
	return keys
}
