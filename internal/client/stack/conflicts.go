package stack

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
)

// checkSuperseded returns an error if a deployment or rollback that began after the plan has given one of its services
// another spec. Each writes its revision before it changes services.
func checkSuperseded(ctx context.Context, api client.APIClient, plan *deploy.Plan, was *deploy.State) error {
	configs, err := api.ConfigList(ctx, client.ConfigListOptions{Filters: deploy.OfStack(plan.Stack.Name).Add("label", deploy.LabelRevision)})
	if err != nil {
		return err
	}
	var newest deploy.Revision
	for _, c := range configs.Items {
		if r, err := deploy.ParseRevision(c); err == nil && r.Number > newest.Number {
			newest = r
		}
	}
	if newest.Stack == nil || slices.ContainsFunc(was.Revisions, func(r deploy.Revision) bool { return r.ID == newest.ID }) {
		return nil
	}
	for _, s := range plan.Stack.Services {
		differs := func(o compose.Service) bool {
			return o.Spec.Name == s.Spec.Name && len(deploy.Compare(s.Spec, o.Spec, nil)) > 0
		}
		if slices.ContainsFunc(newest.Stack.Services, differs) {
			return deploy.SupersededError(fmt.Sprintf("another client has changed service %s meanwhile: the stack is at revision %d (%s)",
				s.Spec.Name, newest.Number, newest.Note))
		}
	}
	return nil
}

// Snapshot has the fields that the spec of a service had at one time.
type Snapshot map[string]string

// SnapshotOf returns the fields of a spec.
func SnapshotOf(spec swarm.ServiceSpec) Snapshot { return deploy.Fields(spec, nil) }

// Undone returns an error if a field that an update has changed has its former value again.
func Undone(before, after Snapshot, current swarm.ServiceSpec) error {
	present, names := SnapshotOf(current), maps.Clone(before)
	maps.Copy(names, after)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if before[name] != after[name] && present[name] == before[name] {
			return fmt.Errorf("service %s was changed again meanwhile, and its field %s is as before", current.Name, name)
		}
	}
	return nil
}
