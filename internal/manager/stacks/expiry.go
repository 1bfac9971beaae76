package stacks

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

const maxExpiry = 366 * 24 * time.Hour

// SetExpiry sets or removes the time at which a stack is removed with its volumes, and returns it.
func (a *API) SetExpiry(ctx context.Context, c cluster.StackCall[skepapi.ExpiryRequest]) (time.Time, error) {
	return calls.Ask(ctx, a.calls, "stack.expiry", c, a.setExpiry)
}

func (a *API) setExpiry(ctx context.Context, c cluster.StackCall[skepapi.ExpiryRequest]) (at time.Time, err error) {
	if c.Body.After != 0 {
		at = time.Now().UTC().Add(c.Body.After)
	}
	set := func(v store.View, s *cluster.Stack) error {
		switch err := s.CheckClient(c.Rights, "change its expiry"); {
		case err != nil:
			return err
		case s.Removing:
			return s.ErrRemoving()
		case c.Body.After == 0:
		case c.Body.After < time.Second || c.Body.After > maxExpiry:
			return errs.Invalidf("a stack can expire in a second at the earliest, and in a year at the latest")
		case s.Follow != nil || s.Preview != nil:
			return errs.Conflictf("the stack %s follows git, and cannot expire", s.Name)
		case (s.Expires.IsZero() || s.Revision == 0) && store.Occupied(v, s.Name):
			return errs.Conflictf("only a new stack can expire, because its volumes are then deleted, and %s has services, "+
				"networks or volumes: choose another name", s.Name)
		}
		s.Expires = at
		return nil
	}
	if !c.Body.DryRun {
		return at, Edit(ctx, a.calls, c.Stack, set)
	}
	s, err := RecordOf(a.calls.Store.View(), c.Stack)
	if err != nil {
		return at, err
	}
	return at, set(a.calls.Store.View(), s)
}
