package servicelogs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/logmerge"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

var errCut = errs.Unavailablef("warning: incomplete log stream: the lines that were asked for have more than %d MiB, "+
	"and the first of them are missing", logmerge.MaxTailBytes>>20)

// taskID matches what a node may name as the task of a kept log. Clients print it.
var taskID = regexp.MustCompile(`^[a-z0-9]{1,64}$`)

// merge yields the entries of several logs by time, or only that many lines from the end if last is not negative.
// Entries with equal times come in the order of reads.
func merge(ctx context.Context, reads []readFunc, opts engine.LogsOptions, last int, yield func(Entry) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	sources, failures := make([]logmerge.Source[Entry], len(reads)), make([]error, len(reads))
	for i, read := range reads {
		lines := make(chan logmerge.Line[Entry])
		sources[i] = logmerge.Source[Entry]{Key: fmt.Sprintf("%09d", i), Lines: lines}
		all.Go(func() {
			defer close(lines)
			failures[i] = read(ctx, opts, func(e Entry) error {
				select {
				case lines <- logmerge.Line[Entry]{Time: e.Time, More: e.Partial, Size: len(e.Line), Value: e}:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			})
		})
	}
	cut, err := logmerge.Merge(sources, last, yield)
	cancel()
	all.Wait()
	if err == nil && cut {
		err = errCut
	}
	return cmp.Or(err, cmp.Or(failures...))
}

// history yields the existing log entries of a service's tasks, and those that nodes have kept of its former tasks,
// ordered by time. With Follow, tasks whose nodes did not answer are read later.
func (r *reading) history(ctx context.Context, service string, yield func(Entry) error) error {
	tasks, err := r.Control.Tasks(ctx, map[string]map[string]bool{"service": {service: true}})
	if err != nil {
		return err
	}
	nodes, err := r.Control.Nodes(ctx, nil)
	if err != nil {
		return err
	}
	inSwarm := map[string]bool{}
	for _, n := range nodes {
		inSwarm[n.ID] = true
	}
	hadTask := map[string]bool{} // by the id of the node
	for _, t := range tasks {
		hadTask[t.NodeID] = hadTask[t.NodeID] || hasLog(t)
	}
	// The log of a task that has ended on a removed node is gone for good; see Options.mayHaveLines.
	tasks = slices.DeleteFunc(slices.Clone(tasks), func(t swarm.Task) bool { return !hasLog(t) || hasEnded(t) && !inSwarm[t.NodeID] })
	slices.SortFunc(tasks, func(a, b swarm.Task) int { return cmp.Compare(a.ID, b.ID) })
	var (
		reads []readFunc
		mu    sync.Mutex // guards missing, r.until and r.begun
	)
	missing, listed := map[string]bool{}, map[string]bool{}
	for _, t := range tasks {
		listed[t.ID] = true
		reads = append(reads, func(ctx context.Context, _ engine.LogsOptions, yield func(Entry) error) error {
			last, err := r.read(ctx, t, r.request(t), func(e Entry) bool { return yield(e) == nil })
			mu.Lock()
			defer mu.Unlock()
			if r.until[t.ID] = last; err != nil {
				missing[t.NodeID] = true
			} else {
				// The log of a task that has ended is complete, so readAll need not follow it.
				r.begun[t.ID] = hasEnded(t)
			}
			return nil
		})
	}
	for _, n := range nodes {
		if n.Status.State != swarm.NodeStateReady || r.opts.Tail == 0 { // Tail 0 asks for no past lines
			continue
		}
		reads = append(reads, func(ctx context.Context, _ engine.LogsOptions, yield func(Entry) error) error {
			former := swarm.Task{NodeID: n.ID, ServiceID: service} // without an ID: the node's kept logs of the service
			_, err := r.read(ctx, former, r.request(former), func(e Entry) bool {
				e.Former = true
				// Skip the entries of tasks that are read above, and those with a malformed task id.
				return listed[e.TaskID] || !taskID.MatchString(e.TaskID) || yield(e) == nil
			})
			// A node that has just gone may never have had a task of the service.
			if err != nil && (hadTask[n.ID] || !errdefs.IsUnavailable(err)) {
				mu.Lock()
				defer mu.Unlock()
				missing[n.ID] = true
			}
			return nil
		})
	}

	empty := true
	err = merge(ctx, reads, r.opts.LogsOptions, r.opts.Tail, func(e Entry) error {
		empty = false
		return yield(e)
	})
	switch {
	case r.opts.Follow && (err == nil || errors.Is(err, errCut)): // missing lines or nodes do not end a followed log
		return nil
	case err != nil:
		return err
	}

	for id, lostAt := range lostNodes(nodes, r.Control.Removals()) {
		if r.opts.mayHaveLines(lostAt, hadTask[id], empty) {
			missing[id] = true
		}
	}

	return r.incomplete(ctx, missing)
}
