package dashboard

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/client/stack/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// stackRow is a stack in a list.
type stackRow struct {
	overview.Stack
	Name    string
	Updated time.Time
}

// stacks returns the stacks with the services that each has.
func (s *source) stacks(ctx context.Context) (names []string, services map[string][]swarm.Service, err error) {
	all, err := s.services(ctx)
	services = map[string][]swarm.Service{}
	for _, svc := range all {
		if ns := svc.Spec.Labels[compose.LabelStack]; ns != "" {
			if services[ns] == nil {
				names = append(names, ns)
			}
			services[ns] = append(services[ns], svc)
		}
	}
	slices.SortFunc(names, compareNatural)
	return names, services, err
}

// isSealed reports whether a stack is known to be sealed. Managers before 1.2 answer with an error.
func (s *source) isSealed(ctx context.Context, stack string) bool {
	all, _ := cached(ctx, s, "seals", func(ctx context.Context) (all []cluster.SealStatus, err error) {
		err = s.get(ctx, "/skep/seals", nil, &all)
		return all, err
	})
	return slices.ContainsFunc(all, func(x cluster.SealStatus) bool { return x.Stack == stack })
}

func (v *visit) stackLinks(ctx context.Context) (out []link, err error) {
	names, _, err := v.stacks(ctx)
	for _, n := range names {
		out = append(out, link{n, Path + "stacks/" + n})
	}
	return out, err
}

func showStacks(ctx context.Context, v *visit) (*view, error) {
	names, services, err := v.stacks(ctx)
	if err != nil {
		return nil, err
	}
	query := v.FormValue("q")
	var rows []stackRow
	for _, name := range names {
		serviceRows, err := v.rows(ctx, services[name])
		if err != nil {
			return nil, err
		}
		row := stackRow{Name: name}
		for i, s := range services[name] {
			row.Add(s, serviceRows[i].Service)
			if s.UpdatedAt.After(row.Updated) {
				row.Updated = s.UpdatedAt
			}
		}
		if matches(query, row.Name, row.Word) {
			rows = append(rows, row)
		}
	}
	return listView("stacks", "Stacks", query, map[string]any{"Rows": rows, "Total": len(names), "Query": query}), nil
}

// stackView is the page of a stack. Its tabs share it.
type stackView struct {
	Name      string
	Tab       string
	Rows      []serviceRow
	Usage     bool
	Sealed    bool
	Revisions []revisionRow
	Texts     []compose.Text // the files as they were written, if File was made of them
	Resolved  bool           // the user has asked for the resolved form
	Editable  bool           // File is shown in the form, instead of Texts
	File      string
	Number    int  // of the revision that the file is from
	Old       bool // it is not the newest
	// Author is the limited client that has written that revision, or "". Revision is its id.
	Author, Revision string
}

// revisionRow is a revision in the history of a stack.
type revisionRow struct {
	stack.Revision
	Services int
	Newest   bool
}

// Mark returns the condition of the revision's last deploy.
func (r revisionRow) Mark() overview.Mark {
	switch o := r.Deploy.Outcome; {
	case o == cluster.OutcomeFailed:
		return overview.Bad
	case o == cluster.OutcomeServed:
		return overview.Good
	case o.Pending():
		return overview.Busy
	}
	return overview.Off
}

func (h *Handler) stackTab(tab string) page {
	return func(ctx context.Context, v *visit) (*view, error) {
		name := v.PathValue("name")
		_, services, err := v.stacks(ctx)
		if err != nil {
			return nil, err
		}
		shown := &stackView{Name: name, Tab: tab, Editable: true, Sealed: v.isSealed(ctx, name)}
		if tab == "" || tab == "logs" {
			if len(services[name]) == 0 {
				return nil, errs.NotFoundf("nothing found in stack: %s", name)
			}
			if shown.Rows, err = v.rows(ctx, services[name]); err != nil {
				return nil, err
			}
			addLastLines(v.source, shown.Rows)
			for _, r := range shown.Rows {
				shown.Usage = shown.Usage || r.Usage != nil
			}
		} else if err := shown.history(ctx, v, h.stackClient(v)); err != nil {
			return nil, err
		}
		return &view{Title: name, Section: "stacks", Template: "stack", Data: shown, Search: everything}, nil
	}
}

// history fills in the revisions and the file of one of them: of the newest, unless the request
// names another.
func (s *stackView) history(ctx context.Context, v *visit, stacks stack.Client) error {
	all, err := cached(ctx, v.source, "revisions "+s.Name, func(ctx context.Context) ([]stack.Revision, error) {
		return stacks.Revisions(ctx, s.Name)
	})
	if err != nil {
		return err
	}
	wanted, _ := strconv.Atoi(v.FormValue("revision")) // 0 is the newest
	for i, r := range all {
		s.Revisions = append(s.Revisions, revisionRow{r, len(r.Stack.Services), i == 0})
		if r.Number == wanted || wanted == 0 && i == 0 {
			s.File, s.Number, s.Old, s.Author, s.Revision = r.File, r.Number, i > 0, r.Author, r.ID
			s.Texts, s.Resolved = r.Texts, v.FormValue("resolved") != ""
			s.Editable = s.Resolved || len(r.Texts) == 0
			if s.Tab == "file" && !s.Editable && selfContained(ctx, v, stacks, r) {
				s.File, s.Editable = r.Texts[0].Content, true
			}
		}
	}
	return nil
}

// selfContained reports whether the text of a revision can be deployed as it was written.
func selfContained(ctx context.Context, v *visit, stacks stack.Client, r stack.Revision) bool {
	ok, _ := cached(ctx, v.source, "self-contained "+r.ID, func(ctx context.Context) (bool, error) {
		return stacks.SelfContained(ctx, r), nil
	})
	return ok
}

var deployForm = form{Title: "Deploy a stack", Action: "deploy", Inputs: []input{
	{Name: "name", Label: "Name", Required: true}, {Name: "file", Label: "Compose file", Kind: kindEditor, Required: true},
}}

// Form returns the form that deploys the file.
func (s *stackView) Form() form {
	f := form{Action: "stacks/" + url.PathEscape(s.Name) + "/deploy", Inputs: []input{
		{Name: "file", Label: "Compose file", Kind: kindEditor, Value: s.File},
		{Name: "prune", Label: "Remove services that the file does not have", Kind: kindCheckbox, Value: "yes"},
		{Name: "resolve", Label: "Update images whose tags have moved", Kind: kindCheckbox},
	}}
	if s.Author != "" {
		f.Inputs = append(f.Inputs, input{Name: "from", Kind: kindHidden, Value: s.Revision}, input{
			Name: "own", Label: "Deploy with my own rights", Kind: kindCheckbox,
			Hint: s.Author + " wrote this file. Otherwise it gets no more rights than they had.",
		})
	}
	return f
}

func (h *Handler) stackClient(v *visit) stack.Client {
	return stack.Client{API: v.API, Config: h.Registries, Read: h.Compose}
}

func (h *Handler) deployStack(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	if name == "" {
		name = strings.TrimSpace(v.PostFormValue("name"))
	}
	prune := v.PostFormValue("prune") != ""
	file := strings.ReplaceAll(v.PostFormValue("file"), "\r\n", "\n")
	revision := v.PostFormValue("from")
	if v.PostFormValue("own") != "" { // deploy with the user's own rights, not those of the revision's author
		revision = ""
	}
	stacks := h.stackClient(v)
	stacks.KeepImages = v.text("resolve") == ""
	plan, err := stacks.Deploy(ctx, name, file, revision, prune)
	if err != nil {
		return nil, err
	}
	words := []string{"stack", "deploy", "--compose-file", "compose.yaml"}
	if prune {
		words = append(words, "--prune")
	}
	if stacks.KeepImages && plan.Exists {
		words = append(words, "--resolve-image", "changed")
	}
	c := &change{
		Title: "Deploy " + name, Button: "Deploy", Commands: equivalentCommand(append(words, name)...),
		Said: name + " is being deployed", URL: Path + "stacks/" + name,
	}
	if v.PathValue("name") == "" && plan.Exists {
		c.Warning = "The stack " + name + " exists already, and this changes it. For a new stack, choose another name."
		c.Button, c.Danger = "Change the existing stack", true
	}
	return withDeployment(plan, c), nil
}

func (h *Handler) rollbackStack(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	n, err := strconv.Atoi(v.PostFormValue("revision"))
	if err != nil || n < 1 {
		return nil, errs.Invalidf("the form names no revision")
	}
	plan, err := h.stackClient(v).Rollback(ctx, name, n)
	if err != nil {
		return nil, err
	}
	return withDeployment(plan, &change{
		Title: fmt.Sprintf("Roll back %s to revision %d", name, n), Button: "Roll back",
		Commands: equivalentCommand("stack", "rollback", name, strconv.Itoa(n)),
		Said:     name + " is being rolled back", URL: Path + "stacks/" + name,
	}), nil
}

func (h *Handler) removeStack(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	_, services, err := v.stacks(ctx)
	if err != nil {
		return nil, err
	}
	return &change{
		Warning: outageWarning(ctx, v.source, services[name]...),
		Title:   "Remove " + name, Button: "Remove", Danger: true, Commands: equivalentCommand("stack", "rm", name),
		Said: name + " is removed", URL: Path + "stacks",
		Notes: []string{"All its services, networks, secrets and configs go, and so does its history. Volumes stay."},
		apply: func(ctx context.Context) ([]string, error) { return nil, h.stackClient(v).Remove(ctx, name) },
	}, nil
}

// withDeployment fills in what a deployment changes.
func withDeployment(d *stack.Deployment, c *change) *change {
	signs := map[stack.Verb]string{stack.Create: "+", stack.Update: "~", stack.Remove: "−", stack.Keep: ""}
	unchangedCount := 0
	for _, s := range d.Steps {
		if s.Kind == stack.KindRevision {
			continue
		}
		if s.Verb == stack.Keep && s.Warning == "" {
			unchangedCount++
			continue
		}
		note := strings.Join(slices.DeleteFunc([]string{s.Why, s.Warning}, func(s string) bool { return s == "" }), "; ")
		details := d.Stack.Translations[[2]string{string(s.Kind), s.Name}]
		if s.Verb == stack.Create && s.Service != nil {
			details = append(summaryOf(s.Service.Spec), details...)
		}
		c.Steps = append(c.Steps, step{
			Sign: signs[s.Verb], Verb: string(s.Verb), Kind: string(s.Kind), Name: s.Name, Note: note, Details: details, Differences: s.Changes,
		})
	}
	if len(d.Overwritten) > 0 {
		c.Warning = strings.TrimSpace(c.Warning + "\nThis undoes changes that were made outside of the file: " + joinNames(d.Overwritten) + ".")
	}
	c.Notes = append(c.Notes, d.Notes...)
	if unchangedCount > 0 {
		c.Notes = append(c.Notes, fmt.Sprintf("Unchanged parts of the stack: %d", unchangedCount))
	}
	if d.Changes() {
		c.apply = d.Run
	} else {
		c.Notes = []string{"Nothing would change."}
	}
	return c
}

// summaryOf returns the main settings of a new service.
func summaryOf(spec swarm.ServiceSpec) []string {
	withDefaults(&spec)
	lines := []string{"Image: " + overview.ShortImage(spec.TaskTemplate.ContainerSpec.Image)}
	if ports := portLines(spec.EndpointSpec.Ports); len(ports) > 0 {
		lines = append(lines, "Published ports: "+joinNames(ports))
	}
	for _, in := range labelInputs {
		if value := spec.Labels[in.Name]; value != "" {
			lines = append(lines, in.Label+": "+value)
		}
	}
	return lines
}
