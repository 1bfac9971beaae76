package reconcile

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Workers run the work of a loop that takes longer than a pass, one goroutine for each key. Only the loop calls its methods.
type Workers struct {
	// Ended is signalled when a goroutine has returned. It is for Loop.Wake.
	Ended   chan struct{}
	running map[string]worker
	wg      sync.WaitGroup
}

type worker struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// NewWorkers returns Workers without work.
func NewWorkers() *Workers {
	return &Workers{Ended: make(chan struct{}, 1), running: map[string]worker{}}
}

// Sync starts the work that does not run, and cancels that which is not listed. Work that has returned and is still
// listed starts again.
func (w *Workers) Sync(ctx context.Context, work map[string]func(context.Context)) {
	for key, r := range w.running {
		select {
		case <-r.done:
			delete(w.running, key)
		default:
			if work[key] == nil {
				r.cancel()
			}
		}
	}
	for key, do := range work {
		if _, runs := w.running[key]; runs {
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		r := worker{cancel, make(chan struct{})}
		w.running[key] = r
		w.wg.Go(func() {
			do(ctx)
			cancel()
			close(r.done)
			select {
			case w.Ended <- struct{}{}:
			default:
			}
		})
	}
}

// Close cancels all work and waits for it.
func (w *Workers) Close() {
	for _, r := range w.running {
		r.cancel()
	}
	w.wg.Wait()
}

// Edit writes the changes that f returns for the current state. It tries again until they are written, f fails, ctx
// ends or this manager stops leading.
func Edit(ctx context.Context, st *store.Store, propose Propose, f func(store.View) ([]store.Change, error)) error {
	for ctx.Err() == nil {
		changes, err := f(st.View())
		if err != nil || len(changes) == 0 {
			return err
		}
		switch err := propose(ctx, changes...); {
		case err == nil, errors.Is(err, errs.ErrNotLeader), errdefs.IsInvalidArgument(err):
			return err
		case errors.Is(err, errs.ErrStale):
			Sleep(ctx, staleRetry)
		default:
			Sleep(ctx, errorRetry)
		}
	}
	return context.Cause(ctx)
}

// Await calls done at once and after each change of the kinds, until it reports true or an error, or ctx ends.
func Await(ctx context.Context, st *store.Store, done func(store.View) (bool, error), kinds ...store.Kind) error {
	wake, stop := st.Watch(kinds...)
	defer stop()
	for {
		if over, err := done(st.View()); over || err != nil {
			return err
		}
		if !sleep(ctx, resync, wake, nil) {
			return context.Cause(ctx)
		}
	}
}

// Sleep waits for d. It returns false if ctx has ended.
func Sleep(ctx context.Context, d time.Duration) bool { return sleep(ctx, d, nil, nil) }
