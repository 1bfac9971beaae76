package stack

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/client/stack/compose/writer"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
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
// alone what else differs between the swarm and the file. The revision keeps its references to variables.
func (c Client) Edit(ctx context.Context, stack, service string, edit Edit) (*Deployment, error) {
	have, _, err := readState(ctx, c.API, stack, noRevisions)
	if err != nil {
		return nil, err
	}
	live, last := have.Service(service), have.Live()
	if live == nil || last.Stack == nil || last.Service(service) == nil {
		return nil, fmt.Errorf("%w: the live revision does not have the service", ErrNotInFile)
	}

	next := last
	next.Stack, next.Texts = new(*last.Stack), nil
	next.Stack.Services = slices.Clone(last.Stack.Services)
	stored := next.Service(service)

	spec, err := edit.OnRunning(live.Spec)
	if err != nil {
		return nil, err
	}
	if edit, err = edit.withoutAddedHostNames(stored.Spec, live.Spec, spec); err != nil {
		return nil, err
	}

	before, texts := stored.Spec, storedTexts(stored.Spec, live.Spec)
	file, reordered, err := c.editFile(ctx, last, stored.Name, edit, texts)
	if err != nil {
		return nil, fmt.Errorf("%w: %v", ErrNotInFile, err)
	}
	if stored.Spec, err = edit.resolved(before, texts); err != nil {
		return nil, err
	}
	noteOwnVariables(stored, before)

	if reordered != nil {
		spec.UpdateConfig, spec.RollbackConfig = reordered.UpdateConfig, reordered.RollbackConfig
		stored.Spec.UpdateConfig, stored.Spec.RollbackConfig = reordered.UpdateConfig, reordered.RollbackConfig
	}
	if image := spec.TaskTemplate.ContainerSpec.Image; !runs(live, image) {
		stored.Built, stored.Source = false, ""
		if err := c.pinImage(ctx, stack, image, &spec, &stored.Spec); err != nil {
			return nil, err
		}
	}
	next.File = file
	s := skepapi.Submission{OrderOptions: cluster.OrderOptions{Edit: &cluster.ServiceEdit{Version: live.Version, Spec: spec}}}
	if last.Author != "" {
		s.Limit = last.ID // the rest of it is still the work of a limited client
	}
	d, err := planContent(ctx, c.API, next, have, s)
	if err != nil {
		return nil, err
	}
	return d, d.refusal()
}

// pinImage gives specs an image with its digest, as a deploy does.
func (c Client) pinImage(ctx context.Context, stack, image string, specs ...*swarm.ServiceSpec) error {
	seal, err := readSeal(ctx, c.API, stack)
	if err != nil {
		return err
	}
	var found resolvedImage
	if user := c.caller("", io.Discard); seal != nil {
		found = resolveSealed(ctx, user, stack, image, false)
	} else {
		found = resolveImage(ctx, c.API, user.logins, image)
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
func (c Client) editFile(ctx context.Context, r revision.Content, service string, edit Edit, texts variableTexts) (_ string, reordered *swarm.ServiceSpec, _ error) {
	file, err := c.fileToEdit(ctx, r)
	if err != nil {
		return "", nil, err
	}
	in, err := readValues(ctx, c.API, r.Stack.Name, false)
	if err != nil {
		return "", nil, err
	}

	want, err := c.specsIn(ctx, r.Stack.Name, file)
	if err != nil {
		return "", nil, err
	}
	before, found := want[service]
	if !found {
		return "", nil, errors.New("it does not have the service")
	}

	after, err := edit.resolved(before, texts.inFile(in.AllVariables()))
	if err != nil {
		return "", nil, err
	}
	if file, err = writer.Patch(file, service, before, after); err != nil {
		return "", nil, err
	}

	alone := &compose.Stack{Services: []compose.Service{{Spec: after}}}
	want[service] = revision.Bind(alone, cluster.BoundValues{Variables: in.AllVariables()}, &revision.State{}).Services[0].Spec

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
		if differ := specdiff.Compare(want[name], got[name], nil); len(differ) > 0 {
			return "", nil, fmt.Errorf("with the stack's values, a deploy would give %s of %s another value", differ[0].Field, name)
		}
	}
	return file, reordered, nil
}

// fileToEdit returns the file of a revision as it was written, or else its resolved form.
func (c Client) fileToEdit(ctx context.Context, r revision.Content) (string, error) {
	if c.SelfContained(ctx, r) {
		return r.Texts[0].Content, nil
	}

	file, err := c.File(ctx, r)
	return file.Text, err
}

// specsIn returns the services that Deploy finds in a file, by their names there.
func (c Client) specsIn(ctx context.Context, stack, file string) (map[string]swarm.ServiceSpec, error) {
	want, err := c.pasted(file).want(ctx, c.caller(file, io.Discard), stack)
	if err != nil {
		return nil, err
	}
	specs := map[string]swarm.ServiceSpec{}
	for _, s := range want.Services {
		specs[s.Name] = s.Spec
	}
	return specs, nil
}
