package gitdeploy

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	removalRetry = time.Minute
	// previewsTime is how long a purge waits for the removal of its previews before it reports them.
	previewsTime = 5 * time.Minute
)

// remove makes an attempt to remove a stack with its volumes. The record of a preview, an isolated copy or a purged stack goes
// too, and that of an expired stack stays.
func (l *Loop) remove(ctx context.Context, stack string) {
	l.awaitNodes(ctx)
	s := store.Stacks.Get(l.Store.View(), stack)
	if s == nil || !s.Removing {
		return
	}

	failure := ""
	if err := l.removeObjects(ctx, s); err != nil {
		failure = cleanLine(sanitize.WithoutRPC(err.Error()), 500)
	}

	l.edit(ctx, stack, func(v store.View, next *cluster.Stack) []store.Change {
		switch next.RemovalErr = failure; {
		case failure != "":
		case s.IsDisposable(), s.Purge.Active():
			return deleteStack(v, next)
		default:
			next.Expires, next.Removing = time.Time{}, false
		}
		return []store.Change{store.Stacks.Update(next)}
	})
	if failure != "" {
		reconcile.Sleep(ctx, removalRetry)
		return
	}

	l.Log.Info("removed a stack with its volumes", "stack", stack)
	if s.Preview != nil {
		l.pollNow(s.Preview.Of) // its branch may be back
	}
}

// removeObjects runs the job of a removal. If the record is to go too, it waits until nothing is left that the next stack of
// this name would find.
func (l *Loop) removeObjects(ctx context.Context, s *cluster.Stack) error {
	job := cluster.StackJob{Stack: s.Name, Sealed: s.Seal != nil, Remove: true}
	if s.Purge.Active() {
		job.Sealed, job.KeptVolumes = false, s.Purge.KeptVolumes // an admin has asked for it
	}

	report, err := l.runJob(ctx, job, io.Discard, func(cluster.JobReport) {})
	if err != nil {
		return err
	}
	if report.Err != "" {
		return errors.New(report.Err)
	}

	if s.IsDisposable() && !s.Purge.Active() {
		return l.await(ctx, requestTime, "a volume or a network is left", func(v store.View) bool { return !store.Occupied(v, s.Name) })
	}
	if !s.Purge.Active() {
		return nil
	}

	// Nodes report the removals a moment later. A volume that the job has spared for another stack is no error.
	_ = l.await(ctx, requestTime, "a volume is left", func(v store.View) bool { return !hasVolumes(v, s) })

	return l.await(ctx, previewsTime, "a preview, a service or a network is left", func(v store.View) bool {
		hasPreviews := slices.Contains(slices.Collect(maps.Values(store.Previews(v).Of)), s.Name)
		return !hasPreviews && !store.HasServicesOrNetworks(v, s.Name)
	})
}

// await waits until done holds for the state. If that takes longer than limit, the error has the text failure.
func (l *Loop) await(ctx context.Context, limit time.Duration, failure string, done func(store.View) bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errors.New(failure))
	defer cancel()

	return reconcile.Await(ctx, l.Store, func(v store.View) (bool, error) { return done(v), nil },
		store.KindLocalVolume, store.KindNetwork, store.KindService, store.KindStack)
}

// hasVolumes reports whether the disk of a node has a volume that the purge of a stack removes.
func hasVolumes(v store.View, s *cluster.Stack) bool {
	own := func(c cluster.VolumeCopy) bool { return c.Labels[cluster.LabelStack] == s.Name && !c.External }

	return slices.ContainsFunc(store.LocalVolumes.List(v), func(o *cluster.LocalVolume) bool {
		return slices.ContainsFunc(o.Copies, own) && !slices.Contains(s.Purge.KeptVolumes, o.Name)
	})
}

// deleteStack returns the writes that delete the record of a stack with its revisions.
func deleteStack(v store.View, s *cluster.Stack) (changes []store.Change) {
	for _, r := range store.History(v, s.Name) {
		changes = append(changes, store.Revisions.Delete(r))
	}

	return append(changes, store.Stacks.Delete(s))
}
