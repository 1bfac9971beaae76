package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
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
			Hint: "A schedule for the services that write to volumes."},
	})...)
	f.Advanced = append(f.Advanced, withShown([]input{
		{Name: "service", Label: "Service behind the host name", Value: values.Site.Service, Example: "found by its ports", Half: true},
		{Name: "port", Label: "Its port", Value: port, Example: "from the file", Half: true},
	})...)
}

// addValueInputs adds the fields for a stack's variables and secrets. reveal shows the values of variables.
func (f *form) addValueInputs(values cluster.StackValues, reveal, git bool) {
	f.Inputs = append(f.Inputs, withShown([]input{
		{Name: "variables", Label: "Variables", Kind: kindLines, Value: pairsText(pairsOf(values.Variables), reveal), Half: true,
			Example: "NAME=value, one a line", Hint: "For ${NAME} in the file. You can paste a .env; a $ in it stays as it is."},
		{Name: "secrets", Label: "Secrets", Kind: kindLines, Value: pairsText(pairsOf(values.Secrets), false), Half: true,
			Example: "name=content, one a line", Hint: "By their names under secrets: in the file. They are not shown again."},
	})...)
	f.Advanced = append(f.Advanced, input{Name: "secret-name", Label: "A secret with several lines", Example: "its name", Half: true},
		input{Name: "secret-content", Label: "Its content", Kind: kindUpload, Half: true})
	if git {
		f.Advanced = append(f.Advanced, withShown([]input{{Name: "logins", Label: "Logins of registries", Kind: kindLines,
			Value: pairsText(pairsOf(values.Logins), false), Example: "REGISTRY=USER:PASSWORD, one a line"}})...)
	}
}

func pairsOf[T string | []byte](m map[string]T) (pairs []string) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		pairs = append(pairs, key+"="+string(m[key]))
	}
	return pairs
}

// valuesEdit is what a form changes in the values of a stack.
type valuesEdit struct {
	cluster.ValuesChange
	stack string
	old   cluster.DeployInput
	steps []step // for the preview; it is empty if nothing was edited
}

// editOfValues reads the fields of addSiteInputs and addValueInputs.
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
	if len(e.steps) == 0 {
		return e, nil
	}
	err := v.get(ctx, stackRoute(name, "values"), url.Values{"previews": {v.text("previews")}}, &e.old)
	if err == nil {
		_, err = e.Apply(e.old.StackValues)
	}
	return e, err
}

// editPairs reads the edits of the field with variables, secrets or logins into changes.
func editPairs[T string | []byte](v *visit, e *valuesEdit, noun string, changes *map[string]*T) error {
	list, err := editOfList(v, noun+"s", keyOf)
	*changes = map[string]*T{}
	for _, key := range list.removed {
		(*changes)[key] = nil
		e.addStep(noun, key, false)
	}
	for _, line := range list.added {
		key, value, found := strings.Cut(line, "=")
		if noun == "variable" {
			if key, value = strings.TrimPrefix(strings.TrimSpace(key), "export "), envValue(value); strings.HasPrefix(key, "#") {
				continue
			}
		}
		if !found {
			return errs.Invalidf("write each %s on one line, as NAME=VALUE", noun)
		}
		(*changes)[key] = new(T(value))
		e.addStep(noun, key, true)
	}
	return err
}

var quotedValue = regexp.MustCompile(`^\s*(?:"((?:[^"\\]|\\.)*)"|'([^']*)')\s*(?:#.*)?$`)

// envValue returns the value of a line of .env without its quotes and its comment. Compose's parser would also replace
// the $ of a password.
func envValue(text string) string {
	if m := quotedValue.FindStringSubmatch(text); m != nil {
		return strings.NewReplacer(`\n`, "\n", `\"`, `"`, `\\`, `\`).Replace(m[1]) + m[2]
	}
	text, _, _ = strings.Cut(text, " #")
	return strings.TrimSpace(text)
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

// describe adds the edit to a preview, with what the swarm lacks for it.
func (e *valuesEdit) describe(ctx context.Context, s *source, c *change) {
	c.Steps = slices.Concat(e.steps, c.Steps)
	if e.hostName() != "" {
		if gateway, err := read[cluster.GatewayStatus](ctx, s, pathGateway); err == nil && !gateway.Enabled {
			c.warn("The host name is not served until the gateway is enabled, with 'skep gateway enable'.")
		}
	}
	if e.Backup != nil && *e.Backup != "" && s.can(ctx).Administer {
		if targets, err := read[[]cluster.TargetStatus](ctx, s, pathTargets); err == nil && len(targets) == 0 {
			c.warn("No backup is made until you add a target under Backups.")
		}
	}
}

// store sends the edit. For an admin, it first adds a new host name to the stack's seal.
func (e *valuesEdit) store(ctx context.Context, s *source) error {
	if len(e.steps) == 0 {
		return nil
	}
	if seal, host := s.seal(ctx, e.stack), e.hostName(); seal != nil && host != "" && !seal.HasHostName(host) && s.can(ctx).Administer {
		req := cluster.SealRequest{Add: cluster.SealLists{HostNames: []string{host}}}
		if err := s.call(ctx, "POST", stackRoute(e.stack, "seal"), nil, req, nil); err != nil {
			return err
		}
	}
	return s.call(ctx, "POST", stackRoute(e.stack, "values"), nil, e.ValuesChange, nil)
}

// removal returns the change that removes what the edit has set.
func (e *valuesEdit) removal() cluster.ValuesChange {
	return cluster.ValuesChange{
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

// readValues sets the form of the tab Values.
func (s *stackView) readValues(ctx context.Context, v *visit) error {
	if !s.CanSetValues {
		return errs.Deniedf("only an admin sets the values of a stack or, if it is sealed, a client with the role operate; a preview has none of its own")
	}
	s.OfPreviews, s.Revealed = v.FormValue("previews") == "1", v.FormValue("reveal") != ""
	var in cluster.DeployInput
	err := v.get(ctx, stackRoute(s.Name, "values"), url.Values{"previews": {v.FormValue("previews")}}, &in)
	f := &form{Action: "stacks/" + url.PathEscape(s.Name) + "/values"}
	if s.OfPreviews {
		f.Inputs = []input{{Name: "previews", Kind: kindHidden, Value: "1"}}
	} else {
		f.addSiteInputs(in.StackValues)
	}
	f.addValueInputs(in.StackValues, s.Revealed, s.Git.Follow != nil)
	if s.Git.Follow != nil && len(s.Git.Runs) > 0 && !s.OfPreviews {
		f.Inputs = append(f.Inputs, input{Name: "redeploy", Label: "Deploy them now", Kind: kindCheckbox, Value: "yes"})
	}
	s.Edit = f
	return err
}

func setValues(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	e, err := editOfValues(ctx, v, name)
	if err != nil {
		return nil, err
	} else if len(e.steps) == 0 {
		return nil, errs.Invalidf("nothing was changed in the form")
	}
	c := &change{Title: "Change the values of " + name, Button: "Save", Said: "The values were saved"}
	redeploy := v.text("redeploy") != ""
	switch {
	case redeploy:
		note := "The newest commit is then deployed with them."
		if git := gitStatusOf(ctx, v.source, name); git.Wanted != "" {
			note = fmt.Sprintf("Commit %.7s is then deployed with them.", git.Wanted)
		}
		c.Notes, c.URL = []string{note}, stackURL(name)+"/git"
	case e.Previews:
		c.Notes = []string{"Each preview gets them with its next deploy. Everyone who can push a branch can read them."}
	case gitStatusOf(ctx, v.source, name).Follow != nil:
		c.Notes = []string{"They apply from the next commit."}
	default:
		c.Notes, c.URL = []string{"They apply from the next deploy, which you can start on the page that follows."}, stackURL(name)+"/file"
	}
	e.describe(ctx, v.source, c)
	c.apply = func(ctx context.Context) ([]string, error) {
		if err := e.store(ctx, v.source); err != nil || !redeploy {
			return nil, err
		}
		_, err := v.request("POST", stackRoute(name, "commit"), cluster.CommitRequest{})(ctx)
		if errdefs.IsNotImplemented(err) { // managers of 1.2 know only the newest commit
			_, err = v.request("POST", stackRoute(name, "redeploy"), nil)(ctx)
		}
		if err != nil {
			return []string{"They are not deployed: " + message(err)}, nil
		}
		return nil, nil
	}
	return c, nil
}
