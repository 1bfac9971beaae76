package stacks

import (
	"cmp"
	"context"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// RecordOf returns a copy of the record of a stack, or a new one.
func RecordOf(v store.View, name string) (*cluster.Stack, error) {
	if !cluster.ValidStackName(name) {
		return nil, errs.Invalidf("invalid stack name: %.255q", name)
	}
	return new(*cmp.Or(store.Stacks.Get(v, name), &cluster.Stack{Name: name})), nil
}

// Edit lets f change the result of RecordOf, and writes it.
func Edit(ctx context.Context, t *calls.Table, name string, f func(store.View, *cluster.Stack) error) error {
	return t.Upsert(ctx, func(v store.View) ([]store.Change, error) {
		s, err := RecordOf(v, name)
		if err != nil {
			return nil, err
		}
		if s.Purge.Active() { // its backup would lack the change
			return nil, s.ErrRemoving()
		}
		err = f(v, s)
		return []store.Change{store.PutStack(v, s)}, err
	})
}
