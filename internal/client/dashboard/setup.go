package dashboard

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// newStackForm returns the form that asks for a repository. The page of the draft then asks for the rest.
func newStackForm() form {
	f := form{
		Title: "New stack", Action: "draft", Button: "Read the repository",
		About: "skep reads the repository, and then asks for what it needs.",
	}
	f.addSourceInputs(cluster.FollowSpec{})
	f.Inputs = slices.Insert(f.Inputs, 1, input{Name: "name", Label: "Name", Example: "that of the repository"})
	return f
}

var notInName = regexp.MustCompile(`[^a-z0-9]+`)

// draftStack returns the change that creates a draft: a stack whose repository is read, but not deployed until
// setUpStack. If the form has no name, the stack is named after the repository.
func draftStack(ctx context.Context, v *visit) (*change, error) {
	repository := strings.TrimSuffix(strings.TrimRight(v.text("url"), "/"), ".git")
	repository = strings.ToLower(repository[strings.LastIndexAny(repository, "/:")+1:])
	name := cmp.Or(v.text("name"), strings.Trim(notInName.ReplaceAllString(repository, "-"), "-"))
	if name == "" {
		return nil, errs.Invalidf("enter the address of a repository")
	}
	return planSource(ctx, v, name, true /* draft */)
}

func discardDraft(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	var stored skepapi.DeployInput
	if err := v.get(ctx, stackRoute(name, "values"), nil, &stored); err != nil || !gitStatusOf(ctx, v.source, name).Draft() {
		return nil, cmp.Or(err, errs.Conflictf("%s has been set up", name))
	}
	// Stored values stay, and the seal that guards them stays too.
	seal := v.seal(ctx, name)
	unseal, note := stored.IsZero() && seal != nil && seal.ForDraft, "Nothing of it was deployed."
	if unseal {
		note += " Its seal is removed, with all that it allows."
	} else if seal != nil {
		note += " Its seal stays."
	}
	return &change{
		Title: "Discard " + name, Button: "Discard", Said: name + " was discarded", URL: Path + "stacks", Notes: []string{note},
		apply: func(ctx context.Context) ([]string, error) {
			if err := v.call(ctx, "DELETE", stackRoute(name, "follow"), nil, nil, nil); err != nil || !unseal {
				return nil, err
			}
			return nil, v.call(ctx, "DELETE", stackRoute(name, "seal"), nil, nil, nil)
		},
	}, nil
}

// setupPage is the page of a draft whose commit has been read.
type setupPage struct {
	*cluster.Survey
	Faults    []string // the obstacles that no field removes
	NoGateway bool
	Form      *form
	Databases *databaseRecipes
}

// readSetup returns a *setupPage. It is nil until the commit has been read, and while the repository has an error.
func readSetup(ctx context.Context, v *visit, s *stackView) (any, error) {
	survey := s.Git.Follow.Survey
	if survey == nil || s.Git.Follow.Err != "" {
		return (*setupPage)(nil), nil
	}
	var stored skepapi.DeployInput
	if err := v.get(ctx, stackRoute(s.Name, "values"), nil, &stored); err != nil {
		return nil, err
	}
	gateway, err := read[skepapi.GatewayStatus](ctx, v.source, pathGateway)
	p := &setupPage{Survey: survey, NoGateway: !gateway.Enabled, Form: &form{Action: "stacks/" + url.PathEscape(s.Name) + "/setup"}}
	for _, o := range survey.Obstacles {
		if o.Needs == "" {
			p.Faults = append(p.Faults, withoutRuleNumbers(o.Text))
		}
	}
	if len(survey.Services) > 0 {
		p.Databases = newDatabaseRecipes(survey.FileName, survey.File)
	}
	p.Form.Inputs = slices.Concat(siteInputs(survey, stored.Site), variableInputs(survey, stored.StackValues), backupInputs(survey, stored.Backup))
	p.Form.addSealInputs(cmp.Or(v.seal(ctx, s.Name), &cluster.Seal{}).SealLists)
	p.Form.Advanced = append(p.Form.Advanced,
		input{Name: "logins", Label: "Logins of registries", Kind: kindLines, Example: "REGISTRY=USER:PASSWORD, one a line"})
	return p, err
}

// siteInputs returns the fields for the host name and the ports of a draft.
func siteInputs(survey *cluster.Survey, stored cluster.StackSite) []input {
	heading := input{Kind: kindHeading, Label: "Address"}
	host := input{Name: "host", Label: "Host name", Example: "none, or shop.example.com", Hint: "Its DNS record must lead to your servers."}
	service := input{Name: "service", Label: "Service behind it", Value: cmp.Or(stored.Service, survey.Site.Service), Half: true}
	port := input{Name: "port", Label: "Its port", Example: "from the file", Half: true}
	for _, s := range survey.Services {
		if service.Options = append(service.Options, s.Name); service.Value == "" && s.Image == "" { // the first that is built
			service.Value = s.Name
		}
	}
	if own := hostNamesIn(survey); len(own) > 0 {
		heading.Hint = "The file has its own host names: " + joinNames(own) + "."
	} else if survey.Site.HostName != "" {
		host.Value, host.Hint = survey.Site.HostName, "This one works as it is. For another, its DNS record must lead to your servers."
	}
	host.Value = cmp.Or(stored.HostName, host.Value)
	if stored.Port != 0 {
		port.Value = strconv.Itoa(int(stored.Port))
	} else if len(survey.Services) == 1 && survey.Site.Port != 0 {
		port.Example = strconv.Itoa(int(survey.Site.Port))
	}
	all := []input{heading, host, service, port}
	site := cluster.StackSite{HostName: host.Value, Service: service.Value}
	for _, o := range survey.Obstacles {
		if o.Needs == cluster.NeedsPort && !hostNameReplacesPort(o, survey, site) {
			all = append(all, input{
				Name: "publish." + o.Subject, Kind: kindCheckbox, Label: "Let " + o.Service + " publish the port " + o.Subject + " to everyone",
				Hint: "The file asks for it. It is not needed if the host name leads there. Otherwise allow it, or remove it from the file.",
			})
		}
	}
	return all
}

func hostNamesIn(survey *cluster.Survey) (names []string) {
	for _, s := range survey.Services {
		names = append(names, s.HostNames...)
	}
	return names
}

// hostNameReplacesPort reports whether the host name of a site leads to the port of an obstacle, which then need not be
// published. If the site's port is not known, any port of its service counts.
func hostNameReplacesPort(o cluster.Obstacle, survey *cluster.Survey, site cluster.StackSite) bool {
	if site.Port == 0 && site.Service == survey.Site.Service {
		site.Port = survey.Site.Port
	}
	isTarget, isPublished := site.Port == o.Target, strconv.Itoa(int(site.Port)) == o.Subject
	return site.HostName != "" && site.Service == o.Service && (site.Port == 0 || isTarget || isPublished)
}

// confidential matches the names of variables whose examples must not go into production.
var confidential = regexp.MustCompile(`(?i)PASS|SECRET|TOKEN|SALT|KEY$`)

// variableInputs returns the fields for the variables and secrets that a draft lacks.
func variableInputs(survey *cluster.Survey, stored cluster.StackValues) []input {
	all := []input{{Kind: kindHeading, Label: "Variables"}}
	if len(stored.Variables) > 0 {
		all[0].Hint = "These are stored already, and stay: " + joinNames(slices.Sorted(maps.Keys(stored.Variables))) + "."
	}
	needs := func(need cluster.Need, subject string) bool {
		return slices.ContainsFunc(survey.Obstacles, func(o cluster.Obstacle) bool { return o.Needs == need && o.Subject == subject })
	}
	for _, x := range survey.Variables {
		in := input{Name: "variable." + x.Name, Label: x.Name, Value: x.Example, Hint: x.Comment, Required: needs(cluster.NeedsVariable, x.Name), Half: true}
		if _, isStored := stored.Variables[x.Name]; isStored {
			continue
		}
		if strings.Contains(x.Example, "\n") {
			in.Kind = kindLines
		}
		if confidential.MatchString(x.Name) {
			in.Value, in.Example, in.Random = "", "not set", true
		}
		all = append(all, in)
	}
	more := input{Name: "variables", Label: "More variables", Kind: kindLines, Example: "NAME=value, one a line", Hint: "You can paste a .env. In this form, ${NAME} is replaced by the value of that variable."}
	if needs(cluster.NeedsVariable, "") && len(all) == 1 { // .env is missing, and the form has only its heading so far
		more.Required, more.Hint = true, "The file reads .env, which the repository lacks. Paste its lines here."
	}
	all = append(all, more)
	for _, o := range survey.Obstacles {
		if o.Needs == cluster.NeedsSecret {
			all = append(all, input{Name: "secret." + o.Subject, Label: "Secret " + o.Subject, Kind: kindUpload, Required: true, Half: true})
		}
	}
	return all
}

// schedules are those that a new stack can choose from.
var schedules = map[string]string{"every night": "0 3 * * *", "every hour": "@hourly", "never": ""}

// backupInputs returns the fields for the backups of a draft, or nil if all its data has a schedule. stored is the
// schedule of the whole stack, or "" if it has none.
func backupInputs(survey *cluster.Survey, stored string) []input {
	var lacking []string
	for _, s := range survey.Services {
		if s.HasData && s.Backup == "" && stored == "" {
			lacking = append(lacking, s.Name)
		}
	}
	if lacking == nil {
		return nil
	}
	return []input{
		{Kind: kindHeading, Label: "Backups"},
		{Name: "schedule", Label: "Back up the data of " + joinNames(lacking), Options: []string{"every night", "every hour", "never"}, Half: true},
	}
}

// completeVariables sets the required variables that have no value to "", since the commit would be held otherwise. It
// then replaces the references between variables, since stored values are literal.
func (e *valuesEdit) completeVariables(survey *cluster.Survey) error {
	examples := map[string]string{}
	for _, x := range survey.Variables {
		examples[x.Name] = x.Example

		_, stored := e.old.Variables[x.Name]
		if e.Variables[x.Name] == nil && x.Required && !stored {
			e.Variables[x.Name] = new("")
			e.addStep("empty variable", x.Name, true) // as set, not as removed
		}
	}

	return replaceReferences(e.Variables, e.old.Variables, examples)
}

// setUpStack stores what the form of a draft has, and deploys its commit.
func setUpStack(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	git := gitStatusOf(ctx, v.source, name)
	if !git.Draft() || git.Follow.Survey == nil {
		return nil, errs.Conflictf("%s has been set up, or its repository is being read again", name)
	}
	survey := git.Follow.Survey
	v.PostForm.Set("backup", schedules[v.text("schedule")]) // editOfValues reads the schedule from this field
	if v.text("host") == "none" {                           // as the field suggests
		v.PostForm.Set("host", "")
	}
	if survey.Implied && v.text("host") == "" && survey.Site.HostName != "" {
		return nil, errs.Invalidf("a project without a Compose file is always served, at %s unless you enter another host name", survey.Site.HostName)
	} else if v.text("host") == "" && v.text("port") != "" {
		return nil, errs.Invalidf("a port needs a host name that leads to it")
	}
	values, err := editOfValues(ctx, v, name)
	if err != nil {
		return nil, err
	}
	// editOfValues reads the stored values only if the form changes some, but completeVariables always needs them.
	if err := v.get(ctx, stackRoute(name, "values"), nil, &values.old); err != nil {
		return nil, err
	}
	if err := values.completeVariables(survey); err != nil {
		return nil, err
	}
	c := &change{Title: "Deploy " + name, Button: "Deploy", Said: name + " is being deployed", URL: stackURL(name) + "/releases", Notes: []string{pushersNote}}
	for _, x := range survey.Variables {
		_, asked := v.PostForm["variable."+x.Name]
		isEmpty := *cmp.Or(values.Variables[x.Name], new("")) == ""
		if asked && isEmpty && confidential.MatchString(x.Name) {
			c.warn(x.Name + " has no value, and looks like a password or key.")
		}
	}
	values.describe(ctx, v.source, c)
	seal, err := editOfSeal(v, c)
	if err != nil {
		return nil, err
	}
	seal.Add.HostNames = slices.Concat(seal.Add.HostNames, hostNamesIn(survey))
	for _, host := range hostNamesIn(survey) {
		c.Steps = append(c.Steps, step{Sign: "+", Verb: "allow", Kind: "host name", Name: host})
	}
	site := *cmp.Or(values.Site, &cluster.StackSite{})
	for _, o := range survey.Obstacles {
		if o.Needs != cluster.NeedsPort {
			continue
		}
		port, _ := strconv.ParseUint(o.Subject, 10, 16)
		if checked := v.text("publish."+o.Subject) != ""; checked {
			seal.Add.Ports = append(seal.Add.Ports, uint16(port))
			c.warn(openPortWarning(o.Subject))
		} else if !slices.Contains(seal.Add.Ports, uint16(port)) && !hostNameReplacesPort(o, survey, site) {
			return nil, errs.Invalidf("%s. Lead the host name there, allow the port under Advanced, or remove it from the file", o.Text)
		}
	}
	sealed := v.seal(ctx, name)
	if sealed != nil {
		c.Notes = append(c.Notes, sealNote(*sealed))
		c.dryRun = stackDryRun(name, values.requests(ctx, v.source, &seal))
	}
	c.apply = func(ctx context.Context) ([]string, error) {
		if sealed != nil {
			if err := v.call(ctx, "POST", stackRoute(name, "seal"), nil, seal, nil); err != nil {
				return nil, err
			}
		}
		if err := values.store(ctx, v.source); err != nil {
			return nil, err
		}
		return nil, v.call(ctx, "POST", stackRoute(name, "redeploy"), nil, nil, nil)
	}
	return c, nil
}
