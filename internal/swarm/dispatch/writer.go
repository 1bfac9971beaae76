package dispatch

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// Proposer writes entries to the replicated log. Either all changes are applied or none.
type Proposer interface {
	Propose(ctx context.Context, changes ...store.Change) error
}

// maxEntry limits the changes in one log entry.
const maxEntry = 512

// writer writes task statuses and nodes' records to the log. While an entry is being written,
// later changes are collected for the next one.
type writer struct {
	store   *store.Store
	propose Proposer
	metrics *counters.Set
	log     *slog.Logger
	wake    chan struct{}

	mu       sync.Mutex
	statuses map[string]cluster.Status
	nodes    map[string][]nodeEdit
}

// nodeEdit changes a copy of a node and reports whether anything has changed.
type nodeEdit func(*cluster.Node) bool

func newWriter(s *store.Store, p Proposer, metrics *counters.Set, log *slog.Logger) *writer {
	return &writer{
		store: s, propose: p, metrics: metrics, log: log, wake: make(chan struct{}, 1),
		statuses: map[string]cluster.Status{}, nodes: map[string][]nodeEdit{},
	}
}

func (w *writer) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// status queues the status of a task.
func (w *writer) status(taskID string, st cluster.Status) {
	w.mu.Lock()
	if old, ok := w.statuses[taskID]; !ok || st.State >= old.State {
		w.statuses[taskID] = st
	}
	w.mu.Unlock()
	w.signal()
}

// node queues a change to the record of a node.
func (w *writer) node(id string, edit nodeEdit) {
	w.mu.Lock()
	w.nodes[id] = append(w.nodes[id], edit)
	w.mu.Unlock()
	w.signal()
}

// run writes queued changes until ctx ends or this manager stops leading.
func (w *writer) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-w.wake:
		}
		err := w.flush(ctx)
		switch {
		case errors.Is(err, errs.ErrNotLeader):
			return err
		case err != nil && ctx.Err() == nil:
			w.log.Warn("cannot write statuses of nodes and tasks, will retry", "err", err)
			select {
			case <-time.After(100 * time.Millisecond):
				w.signal()
			case <-ctx.Done():
			}
		}
	}
}

// flush writes all queued changes. Changes that fail are queued again.
func (w *writer) flush(ctx context.Context) error {
	w.mu.Lock()
	statuses, nodes := w.statuses, w.nodes
	w.statuses, w.nodes = map[string]cluster.Status{}, map[string][]nodeEdit{}
	w.mu.Unlock()
	err := errors.Join(w.flushNodes(ctx, nodes), w.flushStatuses(ctx, statuses))
	if err != nil {
		w.mu.Lock()
		for id, st := range statuses {
			if newer, ok := w.statuses[id]; !ok || newer.State < st.State {
				w.statuses[id] = st
			}
		}
		for id, edits := range nodes {
			w.nodes[id] = append(edits, w.nodes[id]...)
		}
		w.mu.Unlock()
	}
	return err
}

// flushStatuses writes statuses and deletes the written ones from the map.
func (w *writer) flushStatuses(ctx context.Context, statuses map[string]cluster.Status) error {
	changes := make([]store.Change, 0, len(statuses))
	for _, id := range slices.Sorted(maps.Keys(statuses)) {
		changes = append(changes, store.SetStatus(id, statuses[id]))
	}
	for len(changes) > 0 {
		n := store.Fit(changes, maxEntry)
		started := w.started(changes[:n])
		if err := w.write(ctx, changes[:n]); err != nil {
			return err
		}
		for _, created := range started {
			w.metrics.Observe(counters.Scheduling, "", created)
		}
		for _, c := range changes[:n] {
			delete(statuses, c.ID)
		}
		changes = changes[n:]
	}
	return nil
}

// started returns the creation times of tasks that change to RUNNING.
func (w *writer) started(changes []store.Change) (created []time.Time) {
	v := w.store.View()
	for _, c := range changes {
		if c.Status.State != cluster.StateRunning {
			continue
		}
		if t := v.Task(c.ID); t != nil && t.Status.State < cluster.StateRunning {
			created = append(created, t.CreatedAt)
		}
	}
	return created
}

// write writes one entry. If the log refuses it as invalid, write bisects the changes and drops the invalid ones, which
// would otherwise block the changes of all nodes.
func (w *writer) write(ctx context.Context, changes []store.Change) error {
	err := w.propose.Propose(ctx, changes...)
	if !errdefs.IsInvalidArgument(err) {
		return err
	}
	if len(changes) == 1 {
		c, node := changes[0], changes[0].ID
		if t := w.store.View().Task(c.ID); t != nil {
			node = t.NodeID
		}
		w.log.Error("invalid status from a node dropped", "node", node, "id", c.ID, "err", err)
		return nil
	}
	half := len(changes) / 2
	if err := w.write(ctx, changes[:half]); err != nil {
		return err
	}
	return w.write(ctx, changes[half:])
}

// flushNodes writes nodes' records and deletes the written ones from the map. If another writer
// has changed one of them, each is read and written by itself.
func (w *writer) flushNodes(ctx context.Context, nodes map[string][]nodeEdit) error {
	ids := slices.Sorted(maps.Keys(nodes))
	for changes := w.edit(ids, nodes); len(changes) > 0; {
		n := store.Fit(changes, maxEntry)
		err := w.write(ctx, changes[:n])
		if errors.Is(err, errs.ErrStale) {
			return w.flushEach(ctx, ids, nodes)
		}
		if err != nil {
			return err
		}
		for _, c := range changes[:n] {
			delete(nodes, c.ID)
		}
		changes = changes[n:]
	}
	clear(nodes) // the rest changed nothing
	return nil
}

// flushEach is flushNodes with one entry for each node. It repeats a write until it is not stale.
func (w *writer) flushEach(ctx context.Context, ids []string, nodes map[string][]nodeEdit) error {
	for _, id := range ids {
		for {
			changes := w.edit([]string{id}, nodes)
			if len(changes) == 0 {
				break
			}
			err := w.write(ctx, changes)
			if err == nil {
				break
			}
			if !errors.Is(err, errs.ErrStale) {
				return err
			}
		}
		delete(nodes, id)
	}
	return nil
}

// edit applies the queued edits to the current records of the nodes in ids, and returns the updates of those that
// change.
func (w *writer) edit(ids []string, nodes map[string][]nodeEdit) []store.Change {
	v := w.store.View()
	var out []store.Change
	for _, id := range ids {
		old := v.Node(id)
		if old == nil {
			continue
		}
		n, changed := *old, false
		for _, edit := range nodes[id] {
			changed = edit(&n) || changed
		}
		if changed {
			out = append(out, store.Nodes.Update(&n))
		}
	}
	return out
}
