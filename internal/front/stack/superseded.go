package stack

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/front/stack/compose"
)

// supersededError is returned if another client has changed or removed what a deployment waits for.
type supersededError struct{ error }

// checkSuperseded returns an error if a deployment or rollback that began after the plan has given one of its services
// another spec. Each writes its revision before it changes services.
func checkSuperseded(ctx context.Context, api client.APIClient, plan *Plan, was *State) error {
	configs, err := api.ConfigList(ctx, client.ConfigListOptions{Filters: ofStack(plan.Stack.Name).Add("label", labelRevision)})
	if err != nil {
		return err
	}
	var newest Revision
	for _, c := range configs.Items {
		if r, err := revision(c); err == nil && r.Number > newest.Number {
			newest = r
		}
	}
	if newest.Stack == nil || slices.ContainsFunc(was.Revisions, func(r Revision) bool { return r.ID == newest.ID }) {
		return nil
	}
	for _, s := range plan.Stack.Services {
		differs := func(o compose.Service) bool {
			return o.Spec.Name == s.Spec.Name && len(Compare(s.Spec, o.Spec, nil)) > 0
		}
		if slices.ContainsFunc(newest.Stack.Services, differs) {
			return supersededError{fmt.Errorf("another client has changed service %s meanwhile: the stack is at revision %d (%s)",
				s.Spec.Name, newest.Number, newest.Note)}
		}
	}
	return nil
}
