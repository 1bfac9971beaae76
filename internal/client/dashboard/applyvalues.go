package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// setValues stores the values of a form, and applies them if it asks for that.
func setValues(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	e, err := editOfValues(ctx, v, name)
	if err != nil {
		return nil, err
	}
	if len(e.steps) == 0 {
		return nil, errs.Invalidf("nothing was changed in the form")
	}

	c := &change{Title: "Change the values of " + name, Button: "Save", Said: "The values were saved", URL: stackURL(name) + "/values"}
	switch {
	case e.Previews:
		c.Notes = []string{"Each preview gets them with its next deploy. Everyone who can push a branch can read them."}
		c.URL += "?previews=1"
	case v.text("newest") != "":
		c.Notes, c.URL = []string{"The newest commit is then deployed with them."}, stackURL(name)+"/releases"
		c.Button, c.apply = "Save and deploy", v.request("POST", stackRoute(name, "redeploy"), nil)
	case !e.old.Deployed:
		c.Notes = []string{"They apply from the next deploy."}
	case v.text("now") == "":
		c.Notes = []string{"They are pending until you apply them, or until the next deploy."}
	default:
		stacks := stack.Client{API: v.API, Values: e.ValuesChange}
		deferred, err := stacks.DeferredValues(ctx, name, e.old.StackValues)
		if err != nil {
			return nil, err
		}
		if err := planValues(ctx, v, stacks, deferred, c); err != nil {
			return nil, err
		}
		c.Button = "Save and apply"
	}
	if e.old.Deployed && e.hostName() != "" && e.hostName() != e.old.Site.HostName {
		c.Notes = append(c.Notes, "If the stack has a site, that gets the new host name at once, and keeps the former one until the next deploy.")
	}
	e.describe(ctx, v.source, c)

	afterSave := c.apply
	c.apply = func(ctx context.Context) ([]string, error) {
		if err := e.store(ctx, v.source); err != nil || afterSave == nil {
			return nil, err
		}

		notes, err := afterSave(ctx)
		if err != nil {
			return nil, fmt.Errorf("the values were saved, but are still pending: %w", err)
		}

		return notes, nil
	}

	return c, nil
}

// applyValues gives a stack its pending values.
func applyValues(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	var in skepapi.DeployInput
	if err := v.get(ctx, stackRoute(name, "values"), nil, &in); err != nil {
		return nil, err
	}

	var deferred []string
	for _, p := range in.Pending {
		if p.Reason == skepapi.NeedsDeploy {
			deferred = append(deferred, cmp.Or(p.Name, string(p.Kind)))
		}
	}

	c := &change{
		Title: "Apply the pending values of " + name, Button: "Apply", Said: "The values are being applied",
		Commands: equivalentCommand("stack", "set", name, "--apply"),
	}

	return c, planValues(ctx, v, stack.Client{API: v.API}, deferred, c)
}

// planValues completes c as the change that gives the stack of a form its values. deferred names those that need a
// deploy. Only for their sake is a commit deployed again.
func planValues(ctx context.Context, v *visit, stacks stack.Client, deferred []string, c *change) error {
	name := v.PathValue("name")
	c.URL = stackURL(name) + "/releases"

	if git := gitStatusOf(ctx, v.source, name); len(deferred) > 0 && git.Active() && git.Wanted != "" {
		commit := strings.TrimSuffix(fmt.Sprintf("Commit %.7s is then deployed with them: %s", git.Wanted, git.subjectOf(git.Wanted)), ": ")
		c.Notes = []string{"The files or a build need these values: " + joinNames(deferred) + ".", commit}
		c.apply = v.request("POST", stackRoute(name, "commit"), skepapi.CommitRequest{}) // unlike redeploy, it keeps a rollback
		if c.Commands != nil {
			c.Commands = equivalentCommand("stack", "redeploy", "--current", name)
		}

		return nil
	}

	d, err := stacks.ApplyValues(ctx, name)
	if err != nil {
		return err
	}

	withDeployment(d, c)
	if !d.Changes() { // the leader still has to note that the values are live
		c.Notes, c.URL, c.apply = []string{"No service changes."}, stackURL(name)+"/values", d.Run
	}
	if len(deferred) > 0 {
		note := "These stay pending until the next deploy, since the files or a build need them: " + joinNames(deferred) + "."
		c.Notes = slices.Insert(c.Notes, 0, note)
	}

	return nil
}
