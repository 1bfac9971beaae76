package stacks

import (
	"cmp"
	"context"
	"regexp"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

var validName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9_.-]{0,60}[a-zA-Z0-9])?$`)

// RecordOf returns a copy of the record of a stack, or a new one.
func RecordOf(v store.View, name string) (*cluster.Stack, error) {
	if !validName.MatchString(name) {
		return nil, errs.Invalidf("invalid stack name: %.255q", name)
	}
	return new(*cmp.Or(store.Stacks.Get(v, name), &cluster.Stack{Name: name})), nil
}

// Edit lets f change the result of RecordOf, and writes it.
func Edit(ctx context.Context, t *calls.Table, name string, f func(store.View, *cluster.Stack) error) error {
	return editRecord(ctx, t, func(v store.View) ([]store.Change, error) {
		s, err := RecordOf(v, name)
		if err != nil {
			return nil, err
		}
		if s.Purge.Active() { // its backup would lack the change
			return nil, errRemoving(s)
		}
		err = f(v, s)
		return []store.Change{putRecord(v, s)}, err
	})
}

// editRecord is calls.Edit for a function that creates a stack's record if there is none. Another write may be first.
func editRecord(ctx context.Context, t *calls.Table, f func(store.View) ([]store.Change, error)) error {
	if err := t.Edit(ctx, f); !errdefs.IsAlreadyExists(err) {
		return err
	}
	return t.Edit(ctx, f)
}

// checkClient returns an error if a client may not change a setting of a stack. Without a seal, the setting would take
// effect with an admin's rights.
func checkClient(rights *cluster.ClientRights, s *cluster.Stack, action string) error {
	if !rights.HasStack(s.Name) {
		return errs.Deniedf("the stack %s is outside of your part of the swarm", s.Name)
	} else if rights != nil && s.Seal == nil {
		return errs.Deniedf("the stack %s is not sealed, so only an admin can %s. An admin can seal it: skep stack seal %[1]s", s.Name, action)
	}
	return nil
}

// putRecord returns the write that creates or updates the record of a stack.
func putRecord(v store.View, s *cluster.Stack) store.Change {
	if store.Stacks.Get(v, s.Name) == nil {
		return store.Stacks.Create(s)
	}

	return store.Stacks.Update(s)
}
