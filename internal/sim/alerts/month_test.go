// Package alerts simulates a month of a swarm's troubles, with the loops for conditions and alerts on a fake clock.
package alerts

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/conditions"
	"github.com/skep-dev/skep/internal/manager/alerts/notify"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/alerts/send"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const day = 24 * time.Hour

// world is a swarm with the nodes a and b, the service shop_db on b and the service web on a.
type world struct {
	*volumetest.Swarm
	t       *testing.T
	rand    *rand.Rand
	source  problems.Source
	calls   *calls.Table
	reports health.Reports
	sites   *gateways.API
	// answer is how a receiver answers a message. Unless it returns an error, the receiver has taken the message.
	answer func(ctx context.Context, receiver string) error

	mu       sync.Mutex
	got      map[string][]send.Message // by receiver
	depose   context.CancelFunc        // ends the term of the leader
	lastTerm map[string]int            // the term of the last repetition, by receiver
	term     int
}

func simulate(t *testing.T, seed uint64, play func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Swarm: volumetest.New(t, "a", "b"), t: t, rand: rand.New(rand.NewPCG(seed, 0))}
		w.got, w.lastTerm, w.answer = map[string][]send.Message{}, map[string]int{}, func(context.Context, string) error { return nil }
		for name, node := range map[string]string{"shop_db": "b", "web": "a"} {
			w.AddService(name, 1, nil)
			w.replace(name, cluster.StateShutdown, node)
		}
		w.addReceiver("all")
		w.nodeReports("a")
		w.nodeReports("b")
		log := slog.New(slog.DiscardHandler)
		board := health.New(log)
		w.source = problems.Source{Health: board, Reports: func() (map[string][]health.Condition, bool) { return w.reports.All(), true }}
		w.calls = calls.New(w.Store, leader{swarm: w.Swarm}, nil)
		sites := gateways.New(w.calls, leader{swarm: w.Swarm})
		w.sites, w.source.Gateways = sites, sites.Gaps
		go (&conditions.Loop{
			Store: w.Store, Complete: func() error { return nil }, Health: board, Gateways: sites.Conditions, GatewaysChanged: sites.Changed(),
		}).Run(t.Context())
		sender := &notify.Sender{Send: w.receive, Tail: func(_ context.Context, task string) string { return "  | panic in " + task }}
		go func() {
			for t.Context().Err() == nil {
				ctx, depose := context.WithCancel(t.Context())
				w.mu.Lock()
				w.depose, w.term = depose, w.term+1
				w.mu.Unlock()
				propose := func(_ context.Context, changes ...store.Change) error {
					if err := ctx.Err(); err != nil {
						return err
					}
					return w.Propose(ctx, changes...)
				}
				var loops sync.WaitGroup
				loops.Go(func() {
					_ = (&notify.Loop{Store: w.Store, Propose: propose, NewID: w.NewID, Problems: w.source, Log: log}).Run(ctx)
				})
				loops.Go(func() { _ = (&notify.Deliverer{Store: w.Store, Propose: propose, Sender: sender, Log: log}).Run(ctx) })
				loops.Wait()
			}
		}()
		time.Sleep(time.Hour)
		play(w)
	})
}

func (w *world) addReceiver(name string, stacks ...string) {
	spec := cluster.ReceiverSpec{Name: name, Type: cluster.ReceiverWebhook, Stacks: stacks, Logs: len(stacks) == 0}
	w.Write(store.Receivers.Create(&cluster.Receiver{ID: name, ReceiverSpec: spec}))
}

func (w *world) changeLeader() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.depose()
}

// receive records a message. Each new leader may repeat one.
func (w *world) receive(ctx context.Context, r *cluster.ReceiverSpec, m send.Message) error {
	if err := w.answer(ctx, r.Name); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if m.ID == "" || !slices.ContainsFunc(w.got[r.Name], func(old send.Message) bool { return old.ID == m.ID && old.Event == m.Event && old.Repeat == m.Repeat }) {
		w.got[r.Name] = append(w.got[r.Name], m)
		return nil
	}
	if w.term == 1 || w.lastTerm[r.Name] == w.term {
		w.t.Errorf("leader %d repeats %s %s to %s", w.term, m.Event, m.Title, r.Name)
	}
	w.lastTerm[r.Name] = w.term
	return nil
}

// expect takes the messages of a receiver, which must be "EVENT KIND NAME" in this order.
func (w *world) expect(receiver string, want ...string) []send.Message {
	w.t.Helper()
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	messages, got := w.got[receiver], []string{}
	for _, m := range messages {
		event := string(m.Event)
		if m.Replaced {
			event = "replaced"
		}
		got = append(got, fmt.Sprint(event, " ", m.Kind, " ", m.Name))
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("%s: %s has got %q, want %q", time.Now().UTC(), receiver, got, want)
	}
	delete(w.got, receiver)
	return messages
}

func both(problem string) []string { return []string{"firing " + problem, "resolved " + problem} }

func (w *world) setNode(id string, state swarm.NodeState, why string) {
	n := *w.View().Node(id)
	n.Status = cluster.NodeStatus{State: state, Message: why, Since: time.Now()}
	w.Write(store.Nodes.Update(&n))
}

// replace ends the task of a service in a state, and runs another on a node. Without a node, that waits.
func (w *world) replace(service string, end cluster.State, node string) {
	var changes []store.Change
	for i, old := range slices.Backward(w.View().TasksOf(service)) {
		if t := *old; t.Desired == cluster.StateRunning {
			t.Desired = cluster.StateShutdown
			changes = append(changes, store.UpdateTask(&t), store.SetStatus(t.ID, cluster.Status{State: end, Err: "exit 3", At: time.Now()}))
		} else if i < len(w.View().TasksOf(service))-5 {
			changes = append(changes, store.DeleteTask(old))
		}
	}
	id := fmt.Sprintf("t%09d", w.View().Index())
	status := cluster.Status{State: cluster.StateRunning, At: time.Now()}
	if node == "" {
		status.State, status.Err = cluster.StatePending, "no suitable node"
	}
	w.Write(append(changes, store.CreateTask(&cluster.Task{
		ID: id, ServiceID: service, SpecVersion: w.View().Service(service).SpecVersion, Slot: 1, NodeID: node, Desired: cluster.StateRunning,
	}), store.SetStatus(id, status))...)
}

// outage takes node b away, and with it shop_db, which needs a while after its return.
func (w *world) outage(why string, d time.Duration) {
	w.setNode("b", swarm.NodeStateDown, why)
	w.replace("shop_db", cluster.StateShutdown, "")
	time.Sleep(d)
	w.setNode("b", swarm.NodeStateReady, "")
	time.Sleep(20 * time.Second)
	w.replace("shop_db", cluster.StateShutdown, "b")
}

func (w *world) crashLoop(service string, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(25 * time.Second) {
		w.replace(service, cluster.StateFailed, "a")
	}
}

func (w *world) between(least, most time.Duration) time.Duration {
	return least + time.Duration(w.rand.Int64N(int64(most-least)))
}

// trouble lets something last, and returns what the receivers of the swarm and of the stack shop are to get.
func (w *world) trouble() (all, shop []string) {
	long := w.between(15*time.Minute, 2*time.Hour)
	switch w.rand.IntN(4) {
	case 0:
		w.outage("the host does not answer", long)
		return both("node b"), both("replicas shop_db")
	case 1:
		w.outage(cluster.NodeHalted, long)
		return both("node b"), both("replicas shop_db")
	case 2:
		for end := time.Now().Add(long); time.Now().Before(end); time.Sleep(w.between(10*time.Second, time.Minute)) {
			w.setNode("a", swarm.NodeStateDown, "heartbeat failure")
			time.Sleep(w.between(5*time.Second, 40*time.Second))
			w.setNode("a", swarm.NodeStateReady, "")
		}
		return both("node a"), nil
	}
	w.crashLoop("web", long)
	return both("replicas web"), nil
}

// routine does what happens in a quiet week.
func (w *world) routine() {
	switch w.rand.IntN(4) {
	case 0:
		w.outage(cluster.NodeHalted, w.between(time.Minute, 8*time.Minute))
	case 1:
		w.outage("heartbeat failure", w.between(5*time.Second, 80*time.Second))
	case 2:
		w.replace("web", cluster.StateShutdown, "a")
	case 3:
		w.replace("web", cluster.StateFailed, "a")
	}
}

func TestAMonthReportsWhatLastsAndNothingElse(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.addReceiver("shop", "shop")
		w.addReceiver("flaky", "shop")
		var mu sync.Mutex
		dice := rand.New(rand.NewPCG(2, 0))
		roll := func(n int) int { mu.Lock(); defer mu.Unlock(); return dice.IntN(n) }
		w.answer = func(_ context.Context, receiver string) error {
			if receiver == "flaky" && roll(2) == 0 && w.View().Index()%4 != 0 {
				return errors.New("503")
			}
			if roll(4) == 0 { // the leader is lost before it has recorded the delivery
				w.changeLeader()
			}
			return nil
		}
		go func() {
			for w.t.Context().Err() == nil {
				select {
				case <-time.After(time.Duration(roll(3*3600)) * time.Second):
					w.changeLeader()
				case <-w.t.Context().Done():
				}
			}
		}()
		for start := time.Now(); time.Since(start) < 30*day; {
			var all, shop []string
			if quiet := time.Since(start)/(7*day) == 2; quiet || w.rand.IntN(3) == 0 {
				w.routine()
			} else {
				all, shop = w.trouble()
			}
			time.Sleep(w.between(2*time.Hour, 8*time.Hour))
			w.mu.Lock()
			w.got["all"] = slices.DeleteFunc(w.got["all"], func(m send.Message) bool { return m.Kind == "receiver" })
			w.mu.Unlock()
			got := w.expect("all", all...)
			if shop != nil && (len(got[0].Affected) != 1 || !strings.Contains(got[0].Affected[0], "shop_db")) {
				w.t.Errorf("the message of the node names %q", got[0].Affected)
			}
			w.expect("shop", shop...)
			w.expect("flaky", shop...)
		}
		time.Sleep(8 * day)
		if left := store.Alerts.List(w.View()); len(left) > 0 {
			w.t.Errorf("%d alerts are kept", len(left))
		}
	})
}
