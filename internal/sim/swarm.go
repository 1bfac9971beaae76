// Package sim runs a control plane in one process on a fake clock, with the real store and the real
// loops of the leader. The nodes are simulated. Tests start it in a testing/synctest bubble and
// cause failures. After every log entry it checks the rules that always apply. Package hosts does
// the same with whole daemons. No program imports this package.
package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/networks/allocate"
	"github.com/skep-dev/skep/internal/manager/services/cron"
	"github.com/skep-dev/skep/internal/manager/services/gc"
	"github.com/skep-dev/skep/internal/manager/services/hooks"
	"github.com/skep-dev/skep/internal/manager/services/replicas"
	"github.com/skep-dev/skep/internal/manager/services/rollout"
	"github.com/skep-dev/skep/internal/manager/services/schedule"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Swarm is a swarm in the simulation.
type Swarm struct {
	T     testing.TB
	Store *store.Store
	Fleet *Fleet

	log              chan struct{} // a lock for the fields below; waiting for a sync.Mutex would stop the fake clock
	check            func(store.View) error
	checksContainers bool // also check the containers themselves; set before anything runs
	outages          outages
	flaky            int    // percentage of proposals that fail, see Flaky
	index            uint64 // of the last entry
	bytes            int    // of all entries
	term             int    // term of the leader; -1: none

	lastTerm int

	*randomSource // for the test itself
	seed          int64

	ctx       context.Context
	stopLoops context.CancelFunc
	loops     sync.WaitGroup
}

// New creates a swarm with an ingress network, a leader and no nodes. All random numbers depend on
// the seed. The swarm ends with the test. New must be called in a synctest bubble.
func New(t testing.TB, seed int64) *Swarm {
	ctx, cancel := context.WithCancel(context.Background())
	s := &Swarm{
		T: t, Store: store.New(), check: Invariants, outages: outages{}, log: make(chan struct{}, 1),
		randomSource: newRandomSource(seed, "test"), seed: seed, ctx: ctx, checksContainers: true,
	}
	s.Fleet = newFleet(s)
	var fleet sync.WaitGroup
	fleet.Go(func() { s.Fleet.run(ctx) })
	t.Cleanup(func() {
		s.StopLeader()
		cancel()
		fleet.Wait()
	})
	s.term, s.lastTerm = 1, 1
	s.Must(store.PutCluster(&cluster.Cluster{ID: s.NewID(), Spec: &swarm.Spec{}, Format: store.Format, Converted: store.Format}))
	s.Must(store.Networks.Create(&cluster.Network{ID: s.NewID(), Spec: &swarm.NetworkSpec{
		Annotations: swarm.Annotations{Name: "ingress"}, Ingress: true,
	}}))
	s.StartLeader()
	return s
}

// View returns the present state.
func (s *Swarm) View() store.View { return s.Store.View() }

// hold runs f while no entry is written.
func (s *Swarm) hold(f func()) {
	s.log <- struct{}{}
	f()
	<-s.log
}

// LogBytes returns the total size of all entries.
func (s *Swarm) LogBytes() (n int) {
	s.hold(func() { n = s.bytes })
	return n
}

// Check sets the function that is called after every log entry instead of Invariants.
func (s *Swarm) Check(check func(store.View) error) { s.hold(func() { s.check = check }) }

// Flaky sets the percentage of proposals that return an error. Half of them are applied
// nevertheless, as when a leader's answer is lost.
func (s *Swarm) Flaky(percent int) { s.hold(func() { s.flaky = percent }) }

// leader returns the current term, or -1 if there is no leader.
func (s *Swarm) leader() (term int) {
	s.hold(func() { term = s.term })
	return term
}

// propose writes an entry as the leader of a term. As in the Raft log, the entry is encoded, committed after a
// delay, decoded and applied.
func (s *Swarm) propose(ctx context.Context, random *randomSource, term int, changes ...store.Change) error {
	return s.proposeAs(ctx, "", random, term, changes...)
}

// proposeAs is propose for a loop of the leader.
func (s *Swarm) proposeAs(ctx context.Context, loop string, random *randomSource, term int, changes ...store.Change) error {
	b, err := s.Store.Encode(store.Entry{At: time.Now(), Changes: changes})
	if err != nil {
		return err
	}
	time.Sleep(time.Millisecond + random.Random(2*time.Millisecond))
	select {
	case s.log <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-s.log }()
	if term != s.term {
		return errs.ErrNotLeader
	}
	e, err := s.Store.Decode(b)
	if err != nil {
		return err
	}
	roll := random.Intn(200) // lost entries at the lower end, lost answers at the upper end
	if roll < s.flaky {
		return errEntryLost
	}
	s.index++
	s.bytes += len(b)
	before := s.View()
	if err := s.Store.Apply(s.index, e); err != nil {
		return err
	}
	if err := s.outages.check(before, s.View(), loop == "rollout", e.Changes); err != nil {
		s.T.Errorf("entry %d: %v\n%s%s", s.index, err, describe(changes), s.Dump())
	}
	if s.check != nil {
		if err := s.check(s.View()); err != nil {
			s.T.Errorf("entry %d: %v\n%s", s.index, err, describe(changes))
		}
	}
	if roll >= 200-s.flaky {
		return errAnswerLost
	}
	return nil
}

// The errors of flaky proposals. Loops cannot tell them apart.
var (
	errEntryLost  = errors.New("the entry was lost")
	errAnswerLost = errors.New("the answer was lost")
)

func describe(changes []store.Change) (out string) {
	for _, c := range changes {
		out += fmt.Sprintf("  op %d kind %d %s", c.Op, c.Kind, c.ID)
		if c.Task != nil {
			out += fmt.Sprintf(" task slot %d node %s desired %s version %d", c.Task.Slot, c.Task.NodeID, c.Task.Desired, c.Task.SpecVersion)
		}
		if c.Status != nil {
			out += fmt.Sprintf(" status %s %s", c.Status.State, c.Status.Err)
		}
		out += "\n"
	}
	return out
}

// write writes changes of users and nodes. It waits for a leader, and after a conflict it computes
// the changes again.
func (s *Swarm) write(ctx context.Context, changes func(store.View) []store.Change) error {
	for {
		cs := changes(s.View())
		if len(cs) == 0 {
			return nil
		}
		// Without a leader the term is -1, which propose would accept as current; with 1 it returns ErrNotLeader.
		err := s.propose(ctx, s.randomSource, max(s.leader(), 1), cs...)
		if errors.Is(err, errAnswerLost) {
			return nil // a user would find out that the change was applied
		}
		if !errors.Is(err, errs.ErrNotLeader) && !errors.Is(err, errs.ErrStale) && !errors.Is(err, errEntryLost) {
			return err
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Must writes changes and fails the test if they are refused.
func (s *Swarm) Must(changes ...store.Change) {
	s.T.Helper()
	if err := s.write(s.ctx, func(store.View) []store.Change { return changes }); err != nil {
		s.T.Fatal(err)
	}
}

// StartLeader begins a new term and starts the leader's loops, which only know the store. No leader may be
// running.
func (s *Swarm) StartLeader() {
	ctx, cancel := context.WithCancel(s.ctx)
	s.lastTerm++
	term := s.lastTerm
	s.stopLoops = cancel
	s.hold(func() { s.term = term })
	newRandom := func(loop string) *randomSource { return newRandomSource(s.seed, fmt.Sprint(loop, term)) }
	propose := func(loop string) func(context.Context, ...store.Change) error {
		random := newRandom("propose " + loop)
		return func(ctx context.Context, changes ...store.Change) error {
			return s.proposeAs(ctx, loop, random, term, changes...)
		}
	}
	log := slog.New(slog.NewTextHandler(testWriter{s.T}, &slog.HandlerOptions{Level: slog.LevelWarn}))
	for _, run := range []func(context.Context) error{
		(&allocate.Loop{Store: s.Store, Propose: propose("allocate"), Log: log}).Run,
		(&replicas.Loop{Store: s.Store, Propose: propose("services"), NewID: newRandom("services").NewID, Log: log}).Run,
		(&schedule.Loop{Store: s.Store, Propose: propose("schedule"), NewID: newRandom("schedule").NewID, Log: log}).Run,
		(&rollout.Loop{Store: s.Store, Propose: propose("rollout"), NewID: newRandom("rollout").NewID, Log: log}).Run,
		admission(s.Store, propose("admission"), log).Run,
		(&cron.Loop{Store: s.Store, Propose: propose("cron"), Log: log}).Run,
		(&hooks.Loop{Store: s.Store, Propose: propose("hooks"), NewID: newRandom("hooks").NewID, Log: log}).Run,
		(&gc.Loop{Store: s.Store, Propose: propose("reap"), Log: log}).Run,
	} {
		s.loops.Go(func() {
			if err := run(ctx); err != nil && !errors.Is(err, errs.ErrNotLeader) {
				s.T.Errorf("a loop ended: %v", err)
			}
		})
	}
}

// StopLeader ends a term. Observations that are not in the log are lost.
func (s *Swarm) StopLeader() {
	if s.stopLoops == nil {
		return
	}
	s.hold(func() { s.term = -1 })
	s.stopLoops()
	s.loops.Wait()
	s.stopLoops = nil
	s.Store.ForgetObserved()
}

// LoseLeader ends the term and begins the next one a second later, with a store that was restored
// from a snapshot. Nodes are in the state unknown until they have registered with the new leader.
func (s *Swarm) LoseLeader() {
	s.T.Helper()
	s.StopLeader()
	time.Sleep(time.Second)
	var snapshot bytes.Buffer
	if err := s.Store.Snapshot(&snapshot); err != nil {
		s.T.Fatal(err)
	}
	if err := s.Store.Restore(&snapshot); err != nil {
		s.T.Fatal(err)
	}
	for _, n := range s.View().Nodes() {
		if !n.Down() {
			s.Store.ObserveNode(n.ID, cluster.NodeStatus{State: swarm.NodeStateUnknown, Since: time.Now()})
		}
	}
	s.StartLeader()
	s.Fleet.register()
}

// Until waits until cond is true, and fails the test after d.
func (s *Swarm) Until(d time.Duration, what string, cond func(store.View) bool) {
	s.T.Helper()
	for end := time.Now().Add(d); ; time.Sleep(50 * time.Millisecond) {
		synctest.Wait()
		if cond(s.View()) {
			return
		}
		if time.Now().After(end) {
			s.T.Fatalf("not within %v: %s\n%s", d, what, s.Dump())
		}
	}
}

// Stays fails the test if cond becomes false within d.
func (s *Swarm) Stays(d time.Duration, what string, cond func(store.View) bool) {
	s.T.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(max(50*time.Millisecond, d/10_000)) {
		synctest.Wait()
		if !cond(s.View()) {
			s.T.Fatalf("no longer so: %s\n%s", what, s.Dump())
		}
	}
}

// Dump describes the state of the swarm.
func (s *Swarm) Dump() (out string) {
	v := s.View()
	for _, n := range v.Nodes() {
		out += fmt.Sprintf("node %s %s %s\n", n.Description.Hostname, n.Status.State, n.Spec.Availability)
	}
	for _, svc := range v.Services() {
		out += fmt.Sprintf("service %s version %d allocated %d %q", svc.Spec.Name, svc.SpecVersion, svc.Allocated, svc.AllocErr)
		if svc.Update != nil {
			out += fmt.Sprintf(" %s %q", svc.Update.State, svc.Update.Message)
		}
		out += "\n"
		for _, t := range v.TasksOf(svc.ID) {
			out += "  " + s.line(t) + "\n"
		}
	}
	return out
}

// line describes a task in one line.
func (s *Swarm) line(t *cluster.Task) string {
	host := "-"
	if n := s.View().Node(t.NodeID); n != nil {
		host = n.Description.Hostname
	}
	return fmt.Sprintf("%d.%s v%d on %s: wanted %s, %s (serving %t) %q", t.Slot, t.ID[:6], t.SpecVersion, host,
		t.Desired, t.Status.State, t.Status.Serving, t.Status.Err)
}

type testWriter struct{ t testing.TB }

func (w testWriter) Write(b []byte) (int, error) {
	w.t.Logf("%s", b)
	return len(b), nil
}
