package stack

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/writer"
	"github.com/skep-dev/skep/internal/cluster"
)

// ErrNotInFile means that an edit cannot be written to the Compose file of its stack.
var ErrNotInFile = errors.New("the change cannot be written to the stack's file")

// Edit changes some fields of a spec, whatever its other fields are.
type Edit func(*swarm.ServiceSpec) error

// On returns an edited copy of a spec.
func (e Edit) On(spec swarm.ServiceSpec) (edited swarm.ServiceSpec, err error) {
	data, _ := json.Marshal(spec) // a spec can always be encoded
	if err = json.Unmarshal(data, &edited); err == nil {
		err = e(&edited)
	}
	return edited, err
}

// Edit plans the update of one service, and a revision whose Compose file has the same edit. Unlike Deploy, it leaves
// alone what else differs between the swarm and the file.
func (c Client) Edit(ctx context.Context, stack, service string, edit Edit) (*Deployment, error) {
	out := &output{client: c}
	return out.deployment(ctx, func(ctx context.Context) (*deploy.Plan, *deploy.State, error) {
		have, err := deploy.Read(ctx, c.API, stack)
		if err != nil {
			return nil, nil, err
		}
		plan, err := c.planEdit(ctx, have, service, edit)
		if err != nil {
			return nil, nil, err
		}
		return plan, have, checkPlan(ctx, plan, out, have, out.run.warn)
	})
}

func (c Client) planEdit(ctx context.Context, have *deploy.State, service string, edit Edit) (*deploy.Plan, error) {
	live, at := have.Service(service), indexInNewest(have, service)
	if live == nil || at < 0 {
		return nil, fmt.Errorf("%w: the newest revision does not have the service", ErrNotInFile)
	}
	last := have.Revisions[len(have.Revisions)-1]
	want := *last.Stack
	want.Services = slices.Clone(want.Services)
	stored := &want.Services[at]
	spec, err := edit.On(live.Spec)
	if err != nil {
		return nil, err
	}
	file, reordered, err := c.editFile(ctx, last, stored.Name, edit)
	if err != nil {
		return nil, fmt.Errorf("%w: %v", ErrNotInFile, err)
	}
	if stored.Spec, err = edit.On(stored.Spec); err != nil {
		return nil, err
	}
	if reordered != nil {
		spec.UpdateConfig, spec.RollbackConfig = reordered.UpdateConfig, reordered.RollbackConfig
		stored.Spec.UpdateConfig, stored.Spec.RollbackConfig = reordered.UpdateConfig, reordered.RollbackConfig
	}
	if image := spec.TaskTemplate.ContainerSpec.Image; !runs(live, image) {
		stored.Built, stored.Source = false, ""
		if err := c.pinImage(ctx, want.Name, image, &spec, &stored.Spec); err != nil {
			return nil, err
		}
	}
	o := cluster.DeployOptions{Edit: &cluster.ServiceEdit{Version: live.Version, Spec: spec}}
	plan := deploy.PlanOrder(&want, have, cluster.DeployOrder{DeployOptions: o})
	plan.KeepSource(file, nil, last.Commit)
	plan.DigestsResolved, plan.Revision.Back, plan.Revision.Unset, plan.Revision.Notes = true, last.Back, last.Unset, last.Notes
	if last.Author != "" {
		plan.Revision.Limit = last.ID // the rest of it is still the work of a limited client
	}
	return plan, nil
}

// indexInNewest returns the index of a service in the newest revision, or -1.
func indexInNewest(s *deploy.State, service string) int {
	if len(s.Revisions) == 0 {
		return -1
	}
	all := s.Revisions[len(s.Revisions)-1].Stack.Services
	return slices.IndexFunc(all, func(x compose.Service) bool { return x.Spec.Name == service })
}

// pinImage gives specs an image with its digest, as a deploy does.
func (c Client) pinImage(ctx context.Context, stack, image string, specs ...*swarm.ServiceSpec) error {
	seal, err := readSeal(ctx, c.API, stack)
	if err != nil {
		return err
	}
	var found resolvedImage
	if out := (&output{client: c}); seal != nil {
		found = resolveSealed(ctx, out, stack, image, false)
	} else {
		found = resolveImage(ctx, c.API, out.ConfigFile(), image)
	}
	for _, s := range specs {
		t := &s.TaskTemplate
		t.Placement = cmp.Or(t.Placement, &swarm.Placement{})
		s.Labels[compose.LabelImage], t.ContainerSpec.Image, t.Placement.Platforms = image, found.image, found.platforms
	}
	return found.refusal
}

// editFile returns the Compose file of a revision with an edit of one service. It reads the result, and returns an error
// unless a deploy would find this edit and no other. If the edit changes the default order of updates, reordered is the
// spec that the deploy finds.
func (c Client) editFile(ctx context.Context, r deploy.Revision, service string, edit Edit) (_ string, reordered *swarm.ServiceSpec, _ error) {
	file := r.File
	if c.SelfContained(ctx, r) {
		file = r.Texts[0].Content
	}
	want, err := c.specsIn(ctx, r.Stack.Name, file)
	if err != nil {
		return "", nil, err
	}
	before, found := want[service]
	if !found {
		return "", nil, errors.New("it does not have the service")
	}
	if want[service], err = edit.On(before); err != nil {
		return "", nil, err
	}
	if file, err = writer.Patch(file, service, before, want[service]); err != nil {
		return "", nil, err
	}
	got, err := c.specsIn(ctx, r.Stack.Name, file)
	if err != nil {
		return "", nil, err
	}
	if edited, found := want[service], got[service]; !reflect.DeepEqual(edited.UpdateConfig, found.UpdateConfig) ||
		!reflect.DeepEqual(edited.RollbackConfig, found.RollbackConfig) {
		edited.UpdateConfig, edited.RollbackConfig = found.UpdateConfig, found.RollbackConfig
		want[service], reordered = edited, &found
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if differ := deploy.Compare(want[name], got[name], nil); len(differ) > 0 {
			return "", nil, fmt.Errorf("with the stack's values, a deploy would set %s of %s to %s", differ[0].Field, name, differ[0].To)
		}
	}
	return file, reordered, nil
}

// specsIn returns the services that Deploy finds in a file, by their names there.
func (c Client) specsIn(ctx context.Context, stack, file string) (map[string]swarm.ServiceSpec, error) {
	src, out := c.pasted(file)
	want, err := src.want(ctx, out, stack)
	if err != nil {
		return nil, err
	}
	specs := map[string]swarm.ServiceSpec{}
	for _, s := range want.Services {
		specs[s.Name] = s.Spec
	}
	return specs, nil
}

// overwritten lists the fields that were changed since the newest revision and that the plan changes again, each as
// "FIELD of SERVICE".
func overwritten(p *deploy.Plan, have *deploy.State) (all []string) {
	for _, s := range p.Steps {
		at := indexInNewest(have, s.Name)
		if s.Kind != deploy.KindService || s.Verb != deploy.Update || at < 0 {
			continue
		}
		deployed := have.Revisions[len(have.Revisions)-1].Stack.Services[at].Spec
		for _, drift := range deploy.Compare(deployed, have.Service(s.Name).Spec, have.NetworkNames) {
			if slices.ContainsFunc(s.Changes, func(c deploy.Change) bool { return c.Field == drift.Field }) {
				all = append(all, drift.Field+" of "+s.Name)
			}
		}
	}
	return all
}
