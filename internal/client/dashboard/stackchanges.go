package dashboard

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// showDeploy is the page for a new stack from a Compose file.
func showDeploy(ctx context.Context, v *visit) (*view, error) {
	f := form{Title: "Deploy a Compose file", Action: "deploy", Inputs: []input{
		{Name: "name", Label: "Name", Example: "shop", Required: true, Options: v.can(ctx).Stacks},
		{Name: "file", Label: "Compose file", Kind: kindEditor, Required: true, Example: "services:\n  web:\n    image: nginx"},
	}}
	// Other clients set values only for sealed stacks.
	if seals, _ := read[[]skepapi.SealStatus](ctx, v.source, pathSeals); len(seals) > 0 || v.can(ctx).Administer {
		f.addSiteInputs(cluster.StackValues{})
		f.addValueInputs(false)
	}
	return formPage("stacks", "change", f)(ctx, v)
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
	values, err := editOfValues(ctx, v, name)
	if err != nil {
		return nil, err
	}
	stacks := h.stackClient(v)
	stacks.KeepImages, stacks.Values = v.text("resolve") == "", values.ValuesChange
	d, err := stacks.Deploy(ctx, name, file, revision, prune)
	if err != nil {
		return nil, err
	}
	words := []string{"stack", "deploy", "--compose-file", "compose.yaml"}
	if prune {
		words = append(words, "--prune")
	}
	if stacks.KeepImages && d.Exists {
		words = append(words, "--resolve-image", "changed")
	}
	c := &change{
		Title: "Deploy " + name, Button: "Deploy", Commands: equivalentCommand(append(words, name)...),
		Said: name + " is being deployed", URL: Path + "stacks/" + name,
	}
	if v.PathValue("name") == "" && d.Exists {
		warnOfTakenName(name, c)
	}
	warnOfNextCommit(ctx, v.source, name, c)
	if withDeployment(d, c).CanApply() && len(values.steps) > 0 {
		values.describe(ctx, v.source, c)
		c.Commands = nil // no single command does the same
		c.apply = func(ctx context.Context) ([]string, error) {
			if err := values.store(ctx, v.source); err != nil {
				return nil, err
			}
			return d.Run(ctx)
		}
	}
	return c, nil
}

// warnOfTakenName adds a warning to the form for a new stack.
func warnOfTakenName(name string, c *change) {
	c.warn("The stack " + name + " exists already, and this changes it. For a new stack, choose another name.")
	c.Button, c.Danger = "Change the existing stack", true
}

// rollbackStack returns the change that goes back to the posted revision with some options.
func (h *Handler) rollbackStack(o cluster.OrderOptions) func(context.Context, *visit) (*change, error) {
	return func(ctx context.Context, v *visit) (*change, error) {
		name := v.PathValue("name")
		backTo, err := strconv.Atoi(v.PostFormValue("revision"))
		if err != nil || backTo < 1 {
			return nil, errs.Invalidf("the form names no revision")
		}
		d, err := h.stackClient(v).Rollback(ctx, name, backTo, o)
		if err != nil {
			return nil, err
		}
		git, words := gitStatusOf(ctx, v.source, name), []string{"stack", "rollback"}
		c := withDeployment(d, &change{
			Title: fmt.Sprintf("Roll back %s to revision %d", name, backTo), Button: "Roll back",
			Said: name + " is being rolled back", URL: stackURL(name) + "/releases",
		})
		note := "The data stays as it is, and no migration runs."
		if o.RunJobs {
			c.Title, c.Button = fmt.Sprintf("Deploy revision %d of %s with its migrations", backTo, name), "Deploy"
			c.warn("Its migrations run again. If one of them was the reason to restore the data, it does the same harm again.")
			note, words, c.Danger = "The data was restored to a time before this revision.", append(words, "--run-jobs"), true
		} else if o.Data {
			c.Title, c.Button, c.Danger, c.apply = c.Title+" with its data", "Roll back with data", true, d.Run
			c.Notes = slices.DeleteFunc(c.Notes, func(note string) bool { return note == noChange })
			c.warn("The data returns to how it was just before " + migrationAfter(ctx, v.source, name, backTo) + ".\n" + strings.Join(d.Losses, "\n"))
			note, words = "Remove a harmful migration from the project, or the next deploy runs it again.", append(words, "--data")
		}
		if git.Active() {
			note += " The rollback holds until the next push."
		}
		c.Notes, c.Commands = slices.Insert(c.Notes, 0, note), equivalentCommand(append(words, name, strconv.Itoa(backTo))...)
		return c, nil
	}
}

// migrationAfter names the revision whose restore points have the data of an earlier one.
func migrationAfter(ctx context.Context, s *source, name string, number int) string {
	history, _ := historyOf(ctx, s, name) // after an error, the result is the general phrase below
	migration, err := plan.RestorePointsOf(history.Revisions, number)
	if err != nil {
		return "the next migration"
	}

	return nameOf(migration)
}

// acceptRisks returns the change that lets a blocked revision go on.
func acceptRisks(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	history, err := historyOf(ctx, v.source, name)
	if err != nil {
		return nil, err
	}

	held := history.Revisions.Find(func(r *cluster.Revision) bool { return r.Phase == cluster.Blocked })
	if held.Number == 0 {
		return nil, errs.NotFoundf("the stack %s has nothing to accept", name)
	}

	c := &change{
		Title: fmt.Sprintf("Deploy the blocked revision %d of %s", held.Number, name), Button: "Accept and deploy", Danger: true,
		Said: name + " is being deployed", Commands: equivalentCommand("stack", "accept", name),
		apply: v.request("POST", stackRoute(name, "accept"), nil),
	}
	for _, r := range held.Blocked {
		c.warn("Risk: " + r.Text + ".")
	}

	return c, nil
}

func cancelRevision(_ context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	return &change{
		Title: "Cancel the deploy of " + name, Button: "Cancel the deploy", Said: "The deploy was cancelled",
		Notes:    []string{"If it has changed the stack, that is rolled back. A running migration ends first."},
		Commands: equivalentCommand("stack", "cancel", name), apply: v.request("POST", stackRoute(name, "cancel"), nil),
	}, nil
}

const noChange = "Nothing would change."

// withDeployment fills in what a deployment changes.
func withDeployment(d *stack.Deployment, c *change) *change {
	signs := map[skepapi.Verb]string{skepapi.Create: "+", skepapi.Update: "~", skepapi.Remove: "−", skepapi.Keep: ""}
	unchangedCount := 0
	for _, s := range d.Steps {
		if s.Verb == skepapi.Keep && s.Warning == "" {
			unchangedCount++
			continue
		}
		note := strings.Join(slices.DeleteFunc([]string{s.Why, s.Warning}, func(s string) bool { return s == "" }), "; ")
		c.Steps = append(c.Steps, step{
			Sign: signs[s.Verb], Verb: string(s.Verb), Kind: string(s.Kind), Name: s.Name, Note: explain(note).Text,
			Details: detailsOf(d, s), Differences: s.Changes,
		})
	}
	for _, r := range d.Risks {
		c.warn("Risk: " + r.String() + ".")
		c.Danger = true
	}
	if len(d.Overwritten) > 0 {
		c.warn("This undoes changes that were made outside of the file: " + joinNames(d.Overwritten) + ".")
	}
	for _, note := range d.Notes {
		c.Notes = append(c.Notes, explain(note).Text)
	}
	if unchangedCount > 0 {
		c.Notes = append(c.Notes, fmt.Sprintf("Unchanged parts of the stack: %d", unchangedCount))
	}
	if d.Changes() {
		c.apply = d.Run
	} else {
		c.Notes = []string{noChange}
	}
	return c
}

// detailsOf returns how the files were translated for the object of a step, and the main settings of a new service.
func detailsOf(d *stack.Deployment, s skepapi.PlanStep) []string {
	if d.Want == nil { // a rollback has no files
		return nil
	}

	details := d.Want.Translations[[2]string{string(s.Kind), s.Name}]
	if service := d.Service(s.Name); service != nil && s.Kind == skepapi.KindService && s.Verb == skepapi.Create {
		return append(summaryOf(service.Spec, strings.Join(details, "\n")), details...)
	}

	return details
}

// summaryOf returns the main settings of a new service, without the labels whose values another text has already.
func summaryOf(spec swarm.ServiceSpec, other string) []string {
	withDefaults(&spec)
	lines := []string{"Image: " + overview.ShortImage(spec.TaskTemplate.ContainerSpec.Image)}
	if ports := portLines(spec.EndpointSpec.Ports); len(ports) > 0 {
		lines = append(lines, "Published ports: "+joinNames(ports))
	}
	if at := spec.Labels[labels.PublishAddress]; at != "" {
		lines = append(lines, "Only at: "+at)
	}
	for _, in := range labelInputs {
		if value := spec.Labels[in.Name]; !strings.Contains(other, value) {
			lines = append(lines, in.Label+": "+value)
		}
	}
	return lines
}
