package stacks

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Unseal removes the seal of a stack, and replaces its tasks as an update does. Its confined clients lose the stack.
func (a *API) Unseal(ctx context.Context, stack string) (skepapi.SealStatus, error) {
	return calls.Ask(ctx, a.calls, "stack.unseal", stack, a.unseal)
}

func (a *API) unseal(ctx context.Context, stack string) (st skepapi.SealStatus, err error) {
	err = a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		if err := checkUnseal(v, stack); err != nil {
			return nil, err
		}

		x := new(*store.Stacks.Get(v, stack))
		st = skepapi.SealStatus{Stack: stack, Seal: *x.Seal}
		for _, g := range store.ConfinedTo(v, stack) {
			st.Confined = append(st.Confined, g.Name)
		}
		slices.Sort(st.Confined)
		for _, d := range x.Seal.Doors {
			if store.DoorService(v, d) != nil {
				st.Warnings = append(st.Warnings, fmt.Sprintf("its tasks no longer reach %s. Add the external network %s to the services that need it",
					d, v.Network(d.NetworkID).Spec.Name))
			}
		}

		x.Seal, x.Images = nil, nil
		changes, replacing := replaceTasks(v, stack, nil, (*cluster.Task).Active, time.Now().UTC())
		st.Replacing = replacing
		changes = append(changes, store.ConfineGrants(v, v.Seals())...)

		return append(changes, store.Stacks.Update(x)), nil
	})

	return st, err
}

// checkUnseal returns an error if the seal of a stack cannot be removed now.
func checkUnseal(v store.View, stack string) error {
	s := store.Stacks.Get(v, stack)
	switch {
	case s == nil || s.Seal == nil:
		return errs.NotFoundf("the stack %.255s is not sealed", stack)
	case s.Preview != nil:
		return errs.Conflictf("the stack %s is a preview, which is always sealed", stack)
	case s.IsClosed():
		return errs.Conflictf("the stack %s is an isolated copy, which is always sealed: deploy another stack, and copy its data there", stack)
	case s.Follow != nil:
		return errs.Conflictf("the stack %s follows git, so everyone who can push would be root: run 'skep stack unfollow %[1]s' first", stack)
	}

	// Without the seal, such a revision could neither go on nor be undone.
	for _, r := range store.History(v, stack) {
		if r.Phase.UnderWay() && r.Order != nil && r.Order.Client.Rights != nil && r.Order.Client.Rights.Confined {
			return errs.Conflictf("%s is deploying the stack %s: wait for that, or run 'skep stack cancel %[2]s'", r.Order.Client.Name, stack)
		}
	}

	return nil
}
