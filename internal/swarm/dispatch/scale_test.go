package dispatch

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/gctune"
	"github.com/skep-dev/skep/internal/manager/networks/allocate"
	"github.com/skep-dev/skep/internal/manager/services/gc"
	"github.com/skep-dev/skep/internal/manager/services/replicas"
	"github.com/skep-dev/skep/internal/manager/services/rollout"
	"github.com/skep-dev/skep/internal/manager/services/schedule"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

var (
	scaleNodes   = flag.Int("nodes", 20, "how many nodes the scale test has, with 100 tasks on each")
	scaleRunOnly = flag.Bool("run-only", false, "end the scale test when all tasks run")
)

// perNode and perService are how many tasks there are of each.
const (
	perNode    = 100
	perService = 1000
)

// TestScale measures a leader on the real clock: control loops, sessions, store and encoding of
// the log, but without disks and connections. Nodes report at once that a task is running. `make
// bench NAME=scale` reads the printed result of each step.
func TestScale(t *testing.T) {
	s := newScale(t, *scaleNodes)
	tasks := *scaleNodes * perNode
	step := func(name string, do func()) {
		m := s.measure()
		do()
		out, err := json.Marshal(m.taken(name, *scaleNodes))
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("scale %s", out)
	}
	var ids []string
	step("join", func() { s.join() })
	step("run", func() {
		for i := range tasks / perService {
			ids = append(ids, s.create(fmt.Sprint("service", i)))
		}
		s.until("all run", func() bool { return s.running() == tasks })
	})
	if *scaleRunOnly {
		return
	}
	step("lose", func() {
		s.lose(*scaleNodes / 10)
		s.until("they run elsewhere", func() bool { return s.running() == tasks })
	})
	step("update", func() {
		for _, id := range ids[:max(1, len(ids)/10)] {
			s.update(id)
		}
		s.until("all updated", func() bool {
			return s.updated(ids[:max(1, len(ids)/10)]) && s.running() == tasks
		})
	})
	step("snapshot", func() {
		var b bytes.Buffer
		if err := s.store.Snapshot(&b); err != nil {
			t.Fatal(err)
		}
		s.written.Add(int64(b.Len()))
		if err := store.New().Restore(&b); err != nil {
			t.Fatal(err)
		}
	})
}

// scale is a world whose sessions have no connections.
type scale struct {
	*world
	srv   *Server
	nodes []*playedNode
}

func newScale(t *testing.T, nodes int) *scale {
	s := &scale{world: newWorld(t)}
	s.run(gctune.Tune)
	s.srv = s.manager("m1")
	s.lead(s.srv)
	for _, loop := range []func(context.Context) error{
		(&allocate.Loop{Store: s.store, Propose: s.Propose, Log: s.log}).Run,
		(&replicas.Loop{Store: s.store, Propose: s.Propose, NewID: ident.New, Log: s.log}).Run,
		(&schedule.Loop{Store: s.store, Propose: s.Propose, Log: s.log}).Run,
		(&rollout.Loop{Store: s.store, Propose: s.Propose, NewID: ident.New, Log: s.log}).Run,
		(&gc.Loop{Store: s.store, Propose: s.Propose, Log: s.log}).Run,
	} {
		s.run(loop)
	}
	for i := range nodes {
		s.nodes = append(s.nodes, &playedNode{id: fmt.Sprintf("node%05d", i), store: s.store, wake: make(chan struct{}, 1)})
	}
	return s
}

// join makes all nodes open their sessions and send heartbeats.
func (s *scale) join() {
	var cs []store.Change
	for _, n := range s.nodes {
		cs = append(cs, store.Nodes.Create(&cluster.Node{ID: n.id, Role: swarm.NodeRoleWorker,
			Spec: &swarm.NodeSpec{Role: swarm.NodeRoleWorker, Availability: swarm.NodeAvailabilityActive}}))
	}
	s.write(cs...)
	for _, n := range s.nodes {
		s.run(func(ctx context.Context) error {
			ctx, n.off = context.WithCancel(ctx)
			n.ctx = ctx
			caller := clusterport.Caller{Peer: pki.Peer{NodeID: n.id, Role: swarm.NodeRoleWorker, ClusterID: "c1"}, Addr: "10.9.0.1:1"}
			n.say(func(u *fromNode) {
				u.Hello = &Hello{Description: &swarm.NodeDescription{Hostname: n.id, Platform: swarm.Platform{OS: "linux", Architecture: "x86_64"},
					Resources: swarm.Resources{NanoCPUs: 64e9, MemoryBytes: 256 << 30}}, SupportedFormat: store.Format}
			})
			if err := s.srv.serveSession(caller, n); ctx.Err() == nil && !n.lost.Load() {
				return err
			}
			return nil
		})
	}
	s.until("all are ready", func() bool {
		for _, n := range s.store.View().Nodes() {
			if n.Status.State != swarm.NodeStateReady {
				return false
			}
		}
		return true
	})
	s.run(func(ctx context.Context) error {
		for i := 0; ; i = (i + 1) % 100 {
			select {
			case <-time.After(defaultPeriod / 100):
			case <-ctx.Done():
				return nil
			}
			for j := i; j < len(s.nodes); j += 100 {
				s.nodes[j].say(func(u *fromNode) { u.Beat++ })
			}
		}
	})
}

// lose cuts the power of several hosts at once. Their peers notice.
func (s *scale) lose(n int) {
	var ids []string
	for _, node := range s.nodes[:n] {
		node.lost.Store(true)
		ids = append(ids, node.id)
	}
	s.suspect(false, ids...)
	s.until("they are down", func() bool {
		v := s.store.View()
		for _, id := range ids {
			if v.Node(id).Status.State != swarm.NodeStateDown {
				return false
			}
		}
		return true
	})
}

func (s *scale) create(name string) string {
	replicas, monitor := uint64(perService), time.Millisecond
	svc := &cluster.Service{ID: ident.New(), Spec: &swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: name},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "app:1"}},
		Mode:         swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
		UpdateConfig: &swarm.UpdateConfig{Parallelism: perService / 10, Monitor: monitor},
	}}
	s.write(store.Services.Create(svc))
	return svc.ID
}

func (s *scale) update(id string) {
	svc := *s.store.View().Service(id)
	spec := *svc.Spec
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "app:2"}
	svc.Previous, svc.Spec, svc.Update = svc.Spec, &spec, nil
	s.write(store.Services.Update(&svc))
}

func (s *scale) updated(ids []string) bool {
	v := s.store.View()
	for _, id := range ids {
		if up := v.Service(id).Update; up == nil || up.State != swarm.UpdateStateCompleted {
			return false
		}
	}
	return true
}

// running counts the tasks that users see as running, on hosts that have power.
func (s *scale) running() (n int) {
	v := s.store.View()
	for _, node := range s.nodes {
		if node.lost.Load() {
			continue
		}
		for _, t := range v.TasksOn(node.id) {
			if t.Desired == cluster.StateRunning && t.Status.State == cluster.StateRunning {
				n++
			}
		}
	}
	return n
}

// until waits for a condition. Checking it takes at most a hundredth of the time.
func (s *scale) until(what string, ok func() bool) {
	s.t.Helper()
	for {
		began := time.Now()
		if ok() {
			return
		}
		select {
		case <-time.After(max(10*time.Millisecond, 100*time.Since(began))):
		case <-s.t.Context().Done():
			s.t.Fatalf("not yet: %s", what)
		}
	}
}

// playedNode is a simulated node and its end of a session: a grpc.ServerStream without a connection.
// Messages from the manager are applied within the manager's call.
type playedNode struct {
	grpc.ServerStream
	id    string
	store *store.Store
	ctx   context.Context
	off   context.CancelFunc
	lost  atomic.Bool
	wake  chan struct{} // capacity 1: there are messages

	mu   sync.Mutex
	next *fromNode
}

func (n *playedNode) Context() context.Context { return n.ctx }

// say adds to the node's next message.
func (n *playedNode) say(add func(*fromNode)) {
	if n.lost.Load() {
		return
	}
	n.mu.Lock()
	if n.next == nil {
		n.next = &fromNode{}
	}
	add(n.next)
	n.mu.Unlock()
	select {
	case n.wake <- struct{}{}:
	default:
	}
}

// RecvMsg implements grpc.ServerStream. It returns the next message of the node.
func (n *playedNode) RecvMsg(m any) error {
	for {
		n.mu.Lock()
		u := n.next
		n.next = nil
		n.mu.Unlock()
		if u != nil {
			*m.(*fromNode) = *u
			return nil
		}
		select {
		case <-n.wake:
		case <-n.ctx.Done():
			return io.EOF
		}
	}
}

// SendMsg implements grpc.ServerStream. The node applies the message at once.
func (n *playedNode) SendMsg(m any) error {
	a := m.(*toNode).Assign
	if a == nil {
		return nil
	}
	v := n.store.View()
	var said []TaskStatus
	for _, it := range a.Items {
		t := v.Task(it.ID)
		if it.Kind != nodeapi.ItemTask || it.Body == nil || t == nil {
			continue
		}
		st := cluster.Status{State: cluster.StateRunning, At: time.Now(), Message: "started", Serving: true,
			ContainerID: strings.Repeat(it.ID, 3)[:64], PID: 1000 + len(said)}
		switch {
		case t.Desired > cluster.StateRunning && t.Status.State <= cluster.StateRunning:
			st.State, st.Message, st.Serving, st.PID = cluster.StateShutdown, "shutdown", false, 0
		case t.Desired < cluster.StateRunning:
			st.State, st.Message, st.Serving, st.PID = cluster.StateReady, "prepared", false, 0
		case t.Status.State >= cluster.StateRunning:
			continue
		}
		said = append(said, TaskStatus{ID: it.ID, Status: st})
	}
	n.say(func(u *fromNode) { u.Ack, u.Statuses = a.Version, append(u.Statuses, said...) })
	return nil
}

// usage is the use of resources up to a moment.
type usage struct {
	s       *scale
	at      time.Time
	cpu     time.Duration
	written int64
}

func (s *scale) measure() usage {
	runtime.GC()
	debug.FreeOSMemory()
	os.WriteFile("/proc/self/clear_refs", []byte("5"), 0) // resets the peak memory
	return usage{s, time.Now(), cpuTime(s.t), s.written.Load()}
}

// taken is the cost of a step, in seconds and bytes. The memory figures are the live memory at its end and
// the peak of the process, both for the whole swarm.
type taken struct {
	Step              string
	Nodes             int
	Seconds, CPU      float64
	Log, Memory, Peak int64
}

var mostResident = regexp.MustCompile(`VmHWM:\s+(\d+) kB`)

func (u usage) taken(step string, nodes int) taken {
	out := taken{Step: step, Nodes: nodes, Seconds: time.Since(u.at).Seconds(), CPU: (cpuTime(u.s.t) - u.cpu).Seconds(), Log: u.s.written.Load() - u.written}
	if b, err := os.ReadFile("/proc/self/status"); err == nil {
		if m := mostResident.FindSubmatch(b); m != nil {
			kb, _ := strconv.ParseInt(string(m[1]), 10, 64)
			out.Peak = kb << 10
		}
	}
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	out.Memory = int64(m.HeapAlloc)
	return out
}
