package hosts

import (
	"context"
	"fmt"
	"hash/fnv"
	"log/slog"
	"os"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/sim"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// monitor checks rules that all hosts of a swarm must follow: each term has one leader, all
// managers have the same state after the same entry, no address, port or slot is used twice, and
// nodes only receive tasks that were committed for them.
type monitor struct {
	t testing.TB

	mu       sync.Mutex          // guards the fields below
	leaders  map[int]string      // host names by term
	states   map[uint64]uint64   // hashes by the index of the last entry
	tasks    map[string]string   // the node of each task in the log; short-lived tasks may be missing
	received map[placed]struct{} // tasks that agents have received
	reported map[string]bool     // the messages that report has issued
}

// placed is a task with its node.
type placed struct {
	task, node string
}

func newMonitor(t testing.TB) *monitor {
	return &monitor{
		t: t, leaders: map[int]string{}, states: map[uint64]uint64{}, tasks: map[string]string{}, received: map[placed]struct{}{},
		reported: map[string]bool{},
	}
}

// report fails the test, once for each message and for at most ten messages. mu is held.
func (w *monitor) report(format string, args ...any) {
	if what := fmt.Sprintf(format, args...); !w.reported[what] && len(w.reported) < 10 {
		w.reported[what] = true
		w.t.Error(what)
	}
}

// watch checks a manager's state after each change, until ctx ends.
func (w *monitor) watch(ctx context.Context, n *membership.Node) {
	for ctx.Err() == nil {
		if c, err := n.Control(); err == nil {
			w.follow(ctx, n, c.Store)
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}

// follow checks one store until the node has another one.
func (w *monitor) follow(ctx context.Context, n *membership.Node, st *store.Store) {
	changed, stop := st.Watch()
	defer stop()
	for {
		w.checkState(st.View())
		select {
		case <-changed:
		case <-time.After(5 * time.Second):
			if c, err := n.Control(); err != nil || c.Store != st {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// checkState checks a state against those of other managers at the same index and against the invariants, and records its tasks.
func (w *monitor) checkState(v store.View) {
	w.mu.Lock()
	defer w.mu.Unlock()
	d := digest(v)
	if before, known := w.states[v.Index()]; known {
		if before != d {
			w.report("after entry %d two managers have different states", v.Index())
		}
		return
	}
	w.states[v.Index()] = d
	if err := sim.Invariants(v); err != nil {
		w.report("after entry %d: %v", v.Index(), err)
	}
	for _, t := range v.Tasks() {
		if t.NodeID != "" {
			w.tasks[t.ID] = t.NodeID
		}
	}
}

// digest returns a hash of the objects in a state, with the entries that have changed them last.
func digest(v store.View) uint64 {
	h := fnv.New64a()
	for _, t := range v.Tasks() {
		fmt.Fprintln(h, t.ID, t.DesiredVersion, t.NodeID, t.Desired)
	}
	for _, s := range v.Services() {
		fmt.Fprintln(h, s.ID, s.Version)
	}
	for _, n := range v.Nodes() {
		fmt.Fprintln(h, n.ID, n.Version)
	}
	for _, c := range store.Configs.List(v) {
		fmt.Fprintln(h, c.ID, c.Version)
	}
	return h.Sum64()
}

// checkFinal checks the rules that can only be checked at the end.
func (w *monitor) checkFinal() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.leaders) == 0 || len(w.states) == 0 {
		w.report("nothing was seen: %d leaders, %d states", len(w.leaders), len(w.states))
	}
	for p := range w.received {
		if node, seen := w.tasks[p.task]; seen && node != p.node {
			w.report("node %s was told of task %s, which was committed as that of %s", p.node, p.task, node)
		}
	}
}

// recordingAgent wraps an agent and records the tasks that it receives.
type recordingAgent struct {
	node    string
	monitor *monitor
	membership.Agent
}

// Assign implements dispatch.Agent.
func (a recordingAgent) Assign(ctx context.Context, complete bool, items []nodeapi.Item) error {
	a.monitor.mu.Lock()
	for _, i := range items {
		if i.Task != nil {
			a.monitor.received[placed{i.ID, a.node}] = struct{}{}
		}
	}
	a.monitor.mu.Unlock()
	return a.Agent.Assign(ctx, complete, items)
}

// log returns a host's logger. It also detects elections in Raft's messages.
func (w *monitor) log(host string) *slog.Logger {
	var to slog.Handler = slog.DiscardHandler
	if os.Getenv("SIM_LOG") != "" {
		to = slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}).WithAttrs([]slog.Attr{slog.String("host", host)})
	}
	return slog.New(&electionHandler{to, w, host})
}

// electionHandler is a slog.Handler that records elections.
type electionHandler struct {
	slog.Handler
	w    *monitor
	host string
}

var won = regexp.MustCompile(`election won: term=(\d+)`)

// Enabled implements slog.Handler.
func (e *electionHandler) Enabled(context.Context, slog.Level) bool { return true }

// Handle implements slog.Handler.
func (e *electionHandler) Handle(ctx context.Context, r slog.Record) error {
	if m := won.FindStringSubmatch(r.Message); m != nil {
		term, _ := strconv.Atoi(m[1])
		e.w.mu.Lock()
		if other := e.w.leaders[term]; other != "" && other != e.host {
			e.w.report("%s and %s both lead in term %d", other, e.host, term)
		}
		e.w.leaders[term] = e.host
		e.w.mu.Unlock()
	}
	if !e.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return e.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (e *electionHandler) WithAttrs(as []slog.Attr) slog.Handler {
	return &electionHandler{e.Handler.WithAttrs(as), e.w, e.host}
}

// WithGroup implements slog.Handler.
func (e *electionHandler) WithGroup(name string) slog.Handler {
	return &electionHandler{e.Handler.WithGroup(name), e.w, e.host}
}
