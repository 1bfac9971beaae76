package servicelogs

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/logmerge"
)

// history yields the existing log entries of a service's tasks, ordered by time. With Follow, tasks whose
// nodes did not answer are read later.
func (r *reading) history(ctx context.Context, sel map[string]map[string]bool, yield func(Entry) error) error {
	tasks, err := r.Control.Tasks(ctx, sel)
	if err != nil {
		return err
	}
	tasks = slices.DeleteFunc(slices.Clone(tasks), func(t swarm.Task) bool { return !hasLog(t) })
	ctx, cancel := context.WithCancel(ctx)
	var reads sync.WaitGroup
	sources := make([]logmerge.Source[Entry], len(tasks))
	last, failures := make([]time.Time, len(tasks)), make([]error, len(tasks))
	for i, t := range tasks {
		lines := make(chan logmerge.Line[Entry])
		sources[i] = logmerge.Source[Entry]{Key: t.ID, Lines: lines}
		reads.Go(func() {
			defer close(lines)
			last[i], failures[i] = r.read(ctx, t, r.request(t), func(e Entry) bool {
				select {
				case lines <- logmerge.Line[Entry]{Time: e.Time, More: e.Partial, Size: len(e.Line), Value: e}:
					return true
				case <-ctx.Done():
					return false
				}
			})
		})
	}
	cut, err := logmerge.Merge(sources, r.opts.Tail, yield)
	cancel()
	reads.Wait()
	if err != nil {
		return err
	}
	missing := map[string]bool{}
	for i, t := range tasks {
		r.until[t.ID] = last[i]
		if failures[i] != nil {
			missing[t.NodeID] = true
			continue
		}
		r.begun[t.ID] = t.Status.State != swarm.TaskStateRunning && t.Status.State != swarm.TaskStateStarting // its log is complete
	}
	switch {
	case r.opts.Follow:
		return nil
	case cut:
		return errs.Unavailablef("warning: incomplete log stream: the lines that were asked for have more than %d MiB, and the first of them are missing", logmerge.MaxTailBytes>>20)
	}
	return incomplete(missing)
}
