package clustervolumes

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Plugins calls the CSI plugins on this host. Every call has a timeout. Calls must be idempotent.
type Plugins interface {
	Create(ctx context.Context, v *nodeapi.WantedVolume, spec *volume.CreateRequest) (*volume.Info, error)
	Delete(ctx context.Context, v *nodeapi.WantedVolume) error
	Publish(ctx context.Context, v *nodeapi.WantedVolume) (map[string]string, error)
	Unpublish(ctx context.Context, v *nodeapi.WantedVolume) error
}

// Loop manages cluster volumes. The leader runs it.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	Plugins Plugins // nil if there are none
	Log     *slog.Logger
}

const (
	resync = time.Minute
	// Delays before a failed call is repeated. They double each time.
	minBackoff, maxBackoff = time.Second, time.Minute
	// maxCalls limits the concurrent calls to one plugin.
	maxCalls    = 8
	maxErr      = 1 << 10 // bytes of an error that is stored in a volume
	maxAttempts = 20      // of a write that conflicts with others
)

// work is the state of a running loop. Only its goroutine uses it.
type work struct {
	*Loop
	users    users
	changes  reconcile.Changes
	busy     map[string]bool    // volumes with a pending call
	calls    map[string]int     // by driver
	backoffs map[string]backoff // calls that failed, by name
	results  chan result
	wg       sync.WaitGroup
}

type backoff struct {
	until time.Time
	pause time.Duration
}

type result struct {
	of  call
	err error
}

// Run reconciles cluster volumes with the tasks that use them. It returns nil when ctx ends, and
// errs.ErrNotLeader when this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	wake, stop := l.Store.Watch(store.KindVolume, store.KindTask, store.KindNode) // before the first pass, so that no change is missed
	defer stop()
	w := &work{Loop: l, users: users{}, busy: map[string]bool{}, calls: map[string]int{}, backoffs: map[string]backoff{}, results: make(chan result)}
	defer w.wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		next, err := w.pass(ctx, time.Now())
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, errs.ErrNotLeader):
			return err
		case err != nil && !errors.Is(err, errs.ErrStale):
			l.Log.Warn("pass will be retried", "loop", "volumes", "err", err)
		}
		timer := time.NewTimer(next)
		select {
		case <-wake:
		case r := <-w.results:
			w.callDone(r, time.Now())
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// pass writes the results of the plan and starts calls to plugins. It returns the time until the
// next pass if nothing changes.
func (w *work) pass(ctx context.Context, now time.Time) (next time.Duration, err error) {
	v := w.Store.View()
	changed, gone := w.changes.Since(v)
	for _, t := range gone {
		w.users.follow(t, true)
	}
	for _, t := range changed {
		w.users.follow(t, false)
	}
	todo, calls := Plan(v, w.users)
	if err := reconcile.Apply(ctx, w.Propose, todo); err != nil {
		return minBackoff, err
	}
	next = resync
	for _, c := range calls {
		id, driver := c.volume.ID, c.volume.Spec.Driver
		if w.busy[id] || w.calls[driver] >= maxCalls {
			continue // the end of a call starts another pass
		}
		if left := w.backoffs[c.name()].until.Sub(now); left > 0 {
			next = min(next, left)
			continue
		}
		w.busy[id] = true
		w.calls[driver]++
		wanted := v.WantedVolume(c.volume, c.node)
		w.wg.Go(func() {
			err := w.do(ctx, c, wanted)
			select {
			case w.results <- result{c, err}:
			case <-ctx.Done():
			}
		})
	}
	return next, nil
}

func (w *work) callDone(r result, now time.Time) {
	delete(w.busy, r.of.volume.ID)
	driver, name := r.of.volume.Spec.Driver, r.of.name()
	if w.calls[driver]--; w.calls[driver] == 0 {
		delete(w.calls, driver)
	}
	maps.DeleteFunc(w.backoffs, func(_ string, r backoff) bool { return now.Sub(r.until) > maxBackoff }) // calls that are not needed any more
	if r.err == nil {
		delete(w.backoffs, name)
		return
	}
	pause := min(maxBackoff, max(minBackoff, 2*w.backoffs[name].pause))
	w.backoffs[name] = backoff{now.Add(pause), pause}
}

// do makes a call and writes its result.
func (w *work) do(ctx context.Context, c call, wanted *nodeapi.WantedVolume) error {
	var info *volume.Info
	var publishContext map[string]string
	err := error(errs.Unavailablef("this manager has no CSI plugins"))
	if w.Plugins != nil {
		switch c.operation {
		case create:
			info, err = w.Plugins.Create(ctx, wanted, c.volume.Spec)
		case remove:
			err = nil
			if c.volume.Info != nil {
				err = w.Plugins.Delete(ctx, wanted)
			}
		case publish:
			publishContext, err = w.Plugins.Publish(ctx, wanted)
		case unpublish:
			err = w.Plugins.Unpublish(ctx, wanted)
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		w.Log.Info("operation on a cluster volume failed, will retry", "volume", c.volume.Spec.Name, "operation", string(c.operation), "err", err)
		text := err.Error()
		return errors.Join(err, w.write(ctx, c.volume.ID, func(o *cluster.Volume) *cluster.Volume {
			updated := *o
			updated.Err = text[:min(len(text), maxErr)]
			return &updated
		}))
	}
	return w.write(ctx, c.volume.ID, func(o *cluster.Volume) *cluster.Volume { return after(o, c, info, publishContext) })
}

// write changes a volume, or deletes it if change returns nil. It retries after concurrent writes.
func (w *work) write(ctx context.Context, id string, change func(*cluster.Volume) *cluster.Volume) error {
	var err error
	for range maxAttempts {
		o := store.Volumes.Get(w.Store.View(), id)
		if o == nil {
			return nil // removed by force
		}
		write := store.Volumes.Delete(o)
		if updated := change(o); updated != nil {
			if updated.Err == o.Err && updated.Err != "" {
				return nil // nothing has changed
			}
			write = store.Volumes.Update(updated)
		}
		if err = w.Propose(ctx, write); !errors.Is(err, errs.ErrStale) {
			return err
		}
	}
	return err
}
