package calls

import (
	"context"
	"errors"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// proposeWait limits how long a write may take.
const proposeWait = 15 * time.Second

// Propose writes changes. Its errors have Docker's texts.
func (t *Table) Propose(ctx context.Context, changes ...store.Change) error {
	ctx, cancel := context.WithTimeout(ctx, proposeWait)
	defer cancel()
	return DockerError(t.raft.Propose(ctx, changes...))
}

// maxEditRetries limits how often Edit retries.
const maxEditRetries = 20

// Edit writes the changes that f returns, and calls f again if the state has changed meanwhile. It
// is for writes that do not depend on the exact version of an object.
func (t *Table) Edit(ctx context.Context, f func(v store.View) ([]store.Change, error)) error {
	ctx, cancel := context.WithTimeout(ctx, proposeWait)
	defer cancel()
	for i := 0; ; i++ {
		changes, err := f(t.Store.View())
		if err != nil {
			return err
		}
		err = t.raft.Propose(ctx, changes...)
		if !errors.Is(err, errs.ErrStale) || i == maxEditRetries {
			return DockerError(err)
		}
	}
}

// DockerError returns the error of a proposal with Docker's text.
func DockerError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, errs.ErrStale):
		return errors.New("rpc error: code = Unknown desc = update out of sequence")
	case errors.Is(err, raftlog.ErrLost):
		// Clients must not simply retry, because the write may have succeeded.
		return errs.Unavailablef("rpc error: code = Unavailable desc = %v", err)
	case errors.Is(err, context.DeadlineExceeded):
		return errs.Unavailablef("rpc error: code = DeadlineExceeded desc = the managers did not confirm the write in time; it may have been made")
	case errdefs.IsAlreadyExists(err):
		return errdefs.ErrAlreadyExists.WithMessage("rpc error: code = AlreadyExists desc = " + err.Error())
	}
	return err
}
