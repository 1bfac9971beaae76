package calls

import (
	"context"
	"errors"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/manager/state/store"
)

var errUnchanged = errors.New("nothing has changed")

// Upsert is Edit for a function that creates an object if there is none, which another write may do first. If f returns
// no changes, nothing is written.
func (t *Table) Upsert(ctx context.Context, f func(store.View) ([]store.Change, error)) error {
	edit := func(v store.View) ([]store.Change, error) {
		changes, err := f(v)
		if err == nil && len(changes) == 0 {
			return nil, errUnchanged
		}

		return changes, err
	}

	err := t.Edit(ctx, edit)
	if errdefs.IsAlreadyExists(err) {
		err = t.Edit(ctx, edit)
	}
	if errors.Is(err, errUnchanged) {
		return nil
	}

	return err
}
