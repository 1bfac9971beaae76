package dispatch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/assign"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/pki"
)

const (
	worker  = swarm.NodeRoleWorker
	manager = swarm.NodeRoleManager
	running = cluster.StateRunning
)

func settle(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// oneLeader is a world with a leading manager m1 and worker nodes w1, w2.
func oneLeader(w *world) (*Server, *fakeNode, *fakeNode) {
	w.addNode("m1", manager)
	w.addNode("w1", worker)
	w.addNode("w2", worker)
	m1 := w.manager("m1")
	w.lead(m1)
	n1, n2 := w.node("w1", worker, "m1:2377"), w.node("w2", worker, "m1:2377")
	settle(time.Second)
	return m1, n1, n2
}

// TestClocksAreCompared: the answer to each heartbeat contains the time of the manager.
func TestClocksAreCompared(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		settle(time.Minute)
		n1.mu.Lock()
		defer n1.mu.Unlock()
		if len(n1.clocks) < 5 || slices.ContainsFunc(n1.clocks, func(d time.Duration) bool { return d.Abs() > time.Second }) {
			t.Errorf("clock offsets with a shared clock = %v, want at least 5, all within a second", n1.clocks)
		}
	})
}

// TestPortOffset: a node that shares a network namespace says during its session at which ports
// it receives overlay traffic, and the other nodes are told. An offset that no node can have is
// ignored.
func TestPortOffset(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, n2 := oneLeader(w)
		w.network("net", false)
		w.service("web", "net")
		w.task("a", "web", "w1", "net", 11)
		w.task("b", "web", "w2", "net", 12)
		settle(time.Second)
		for _, says := range []struct{ offset, told uint16 }{{16, 16}, {17, 16}, {40000, 16}, {0, 0}} {
			n2.mu.Lock()
			n2.offset = says.offset
			n2.mu.Unlock()
			settle(time.Minute) // with its next heartbeat
			peer, end := n1.item(nodeapi.ItemPeer, "net/w2").Peer, n1.item(nodeapi.ItemEndpoint, "net/b").Endpoint
			if peer.PortOffset != says.told || end.PortOffset != says.told {
				t.Errorf("w2 reports offset %d, but w1 received %d and %d", says.offset, peer.PortOffset, end.PortOffset)
			}
		}
	})
}

// TestCallsReachTheManagerOfTheSession checks that calls go to the address of the session while the state
// has only an earlier address of the leader.
func TestCallsReachTheManagerOfTheSession(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		m := *w.store.View().Node("m1")
		m.Manager = &cluster.Manager{RaftID: "m1", Addr: "earlier:2377"}
		w.write(store.Nodes.Update(&m))
		settle(time.Second)
		if got := n1.told().Managers; len(got) != 1 || got[0].Addr != "earlier:2377" {
			t.Fatalf("the node knows the managers %v", got)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := n1.client.Detach(ctx, "none"); err != nil {
			t.Error(err)
		}
	})
}

// TestEncryptedNetwork: nodes of an encrypted network get each other's keys. Other nodes do not,
// and no keys are sent for unencrypted networks.
func TestEncryptedNetwork(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		c := *w.store.View().Cluster()
		c.DataKeys = []cluster.DataKey{{ID: 7, Key: make([]byte, 32)}}
		w.write(store.PutCluster(&c))
		w.network("clear", false)
		w.write(store.Networks.Create(&cluster.Network{
			ID: "secret", Subnet: netip.MustParsePrefix("10.0.2.0/24"), VNI: 4097,
			Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: "secret"}, DriverConfiguration: &swarm.Driver{Options: map[string]string{"encrypted": ""}}},
		}))
		for i, net := range []string{"clear", "secret"} {
			w.service(net, net)
			w.task(net+"1", net, "w1", net, byte(10*i+1))
			w.task(net+"2", net, "w2", net, byte(10*i+2))
		}
		settle(time.Second)
		secret, open := n1.item(nodeapi.ItemNetwork, "secret").Network, n1.item(nodeapi.ItemNetwork, "clear").Network
		if !bytes.Equal(secret.ESP, espOf("w1")) || len(secret.HostKeys) != 1 {
			t.Errorf("encrypted: %+v", secret)
		}
		if open.ESP != nil || open.HostKeys != nil {
			t.Errorf("in clear: %+v", open)
		}
		if got := n1.item(nodeapi.ItemPeer, "secret/w2").Peer.ESP; !bytes.Equal(got, espOf("w2")) {
			t.Errorf("w2's key is %q", got)
		}
		if got := n1.item(nodeapi.ItemPeer, "secret/w2").Peer.WireGuard; !bytes.Equal(got, espOf("wg-w2")) {
			t.Errorf("w2's key for WireGuard is %q", got)
		}
		if got := n1.item(nodeapi.ItemPeer, "clear/w2").Peer; got.ESP != nil || got.WireGuard != nil {
			t.Errorf("w2 in an unencrypted network = %+v, want no keys", got)
		}
	})
}

func TestNodeGetsAssignmentsAndReports(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, n2 := oneLeader(w)
		n := w.store.View().Node("w1")
		if n.Status.State != swarm.NodeStateReady || n.Description.Hostname != "w1" || n.Status.Addr != "10.9.0.1" || n.DataAddr.String() != "10.9.0.2" {
			t.Fatalf("registered as %+v", n)
		}
		if n1.completes() != 1 || len(n1.keys()) != 0 {
			t.Errorf("an idle node received %v, want one empty set", n1.keys())
		}
		w.network("net", false)
		w.service("web", "net")
		w.task("t1", "web", "w1", "net", 11)
		w.task("t2", "web", "w2", "net", 12)
		synctest.Wait() // no time passes: the first change is sent at once
		settle(10 * time.Millisecond)
		want := []string{"1 t1", "2 net", "3 net/w2", "4 net/t1", "4 net/t2", "5 net/web"}
		if d := cmp.Diff(want, n1.keys()); d != "" {
			t.Errorf("items sent to w1 (-want +got):\n%s", d)
		}
		if n1.completes() != 1 {
			t.Errorf("%d complete sets, want increments", n1.completes())
		}
		task := n1.item(nodeapi.ItemTask, "t1").Task
		if task.Name != "web.11.t1" || task.Spec.ContainerSpec.Image != "busybox:1" || task.Desired != running {
			t.Errorf("task %+v", task)
		}
		n1.observe("t1", cluster.Status{State: cluster.StatePreparing})
		settle(10 * time.Millisecond)
		before := w.entries()
		if st := w.store.View().Task("t1").Status; st.State != cluster.StatePreparing {
			t.Errorf("soft status %v", st.State)
		}
		n1.observe("t1", cluster.Status{State: running, Serving: true, ContainerID: "c"})
		settle(10 * time.Millisecond)
		if st := w.store.View().Task("t1").Status; st.State != running || w.entries() != before+1 {
			t.Errorf("status %v after %d entries", st.State, w.entries()-before)
		}
		if e := n2.item(nodeapi.ItemEndpoint, "net/t1"); e == nil || !e.Endpoint.Serving || e.Endpoint.Addr.String() != "10.0.1.11" {
			t.Errorf("w2 sees %+v", e)
		}
		// A state that goes back is dropped.
		n1.observe("t1", cluster.Status{State: cluster.StateStarting})
		settle(10 * time.Millisecond)
		if st := w.store.View().Task("t1").Status; st.State != running {
			t.Errorf("went back to %v", st.State)
		}
		// When the last task of w1 leaves the network, w1 does too.
		w.write(store.DeleteTask(w.store.View().Task("t1")))
		settle(10 * time.Millisecond)
		if len(n1.keys()) != 0 {
			t.Errorf("left over: %v", n1.keys())
		}
		if d := cmp.Diff([]string{"1 t2", "2 net", "4 net/t2", "5 net/web"}, n2.keys()); d != "" {
			t.Errorf("w2 (-want +got):\n%s", d)
		}
	})
}

// TestNextLeaderSendsOnlyChanges: a node keeps what it has from the last leader.
func TestNextLeaderSendsOnlyChanges(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		for _, m := range []string{"m1", "m2"} {
			w.addNode(m, manager)
		}
		m1, m2 := w.manager("m1"), w.manager("m2")
		end := w.lead(m1)
		w.network("net", false)
		w.service("web", "net")
		for i := range byte(100) {
			node := fmt.Sprintf("w%d", i%10)
			if i < 10 {
				w.addNode(node, worker)
			}
			w.task(fmt.Sprint("t", i), "web", node, "net", i+10)
		}
		n := w.node("w1", worker, "m1:2377", "m2:2377")
		settle(time.Second)
		all := n.last
		end()
		w.write(store.DeleteTask(w.store.View().Task("t2")))
		w.task("new", "web", "w1", "net", 200)
		w.lead(m2)
		settle(10 * time.Second)
		if n.toldIn() != 2 || n.completes() != 1 || n.last == 0 || n.last > all/4 {
			t.Errorf("%d of %d items in session %d, %d complete sets", n.last, all, n.toldIn(), n.completes())
		}
		want := []string{"1 new", "2 net", "4 net/new", "5 net/web"}
		for i := range 100 {
			if i%10 == 1 {
				want = append(want, fmt.Sprint("1 t", i))
			}
			if i != 2 {
				want = append(want, fmt.Sprint("4 net/t", i))
			}
			if i < 10 && i != 1 {
				want = append(want, fmt.Sprint("3 net/w", i))
			}
		}
		slices.Sort(want)
		if d := cmp.Diff(want, n.keys()); d != "" {
			t.Errorf("the node holds (-want +got):\n%s", d)
		}
	})
}

// TestAliasesAreTheServices checks that an alias is another name of the service and resolves like it. A
// task only has its own name.
func TestAliasesAreTheServices(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		w.network("net", false)
		w.service("web", "net")
		s := *w.store.View().Service("web")
		spec := *s.Spec
		spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "net", Aliases: []string{"www"}}}
		s.Spec = &spec
		w.write(store.Services.Update(&s))
		w.task("t1", "web", "w1", "net", 11)
		task := *w.store.View().Task("t1")
		task.Networks = []cluster.Attachment{{NetworkID: "net", Addr: task.Networks[0].Addr, Aliases: []string{"www"}}}
		w.write(store.UpdateTask(&task))
		settle(time.Second)
		if e := n1.item(nodeapi.ItemEndpoint, "net/t1"); e == nil || !slices.Equal(e.Endpoint.Names, []string{"web.11.t1"}) {
			t.Errorf("endpoint item = %+v, want only the task's name", e)
		}
		if s := n1.item(nodeapi.ItemService, "net/web"); s == nil || !slices.Equal(s.Service.Aliases, []string{"www"}) {
			t.Errorf("service item = %+v, want the alias www", s)
		}
	})
}

// twoServe starts a task of a service on each of two nodes.
func twoServe(w *world) (n1, n2 *fakeNode) {
	_, n1, n2 = oneLeader(w)
	w.network("net", false)
	w.service("web", "net")
	w.task("t1", "web", "w1", "net", 11)
	w.task("t2", "web", "w2", "net", 12)
	n1.observe("t1", cluster.Status{State: running, Serving: true})
	n2.observe("t2", cluster.Status{State: running, Serving: true})
	settle(time.Second)
	return n1, n2
}

// stick makes a node stop or resume its acknowledgements.
func (n *fakeNode) stick(stuck bool) {
	n.fakeAgent.mu.Lock()
	defer n.fakeAgent.mu.Unlock()
	n.stuck = stuck
}

func TestStopWaitsForTheBalancers(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		n1, n2 := twoServe(w)

		n2.stick(true) // w2 does not acknowledge
		w.desire("t1", cluster.StateShutdown)
		settle(time.Second)
		if n1.item(nodeapi.ItemEndpoint, "net/t1").Endpoint.Serving || n1.item(nodeapi.ItemTask, "t1").Task.Desired != running {
			t.Error("w1 should have lost the endpoint and kept the task")
		}
		settle(8 * time.Second) // w2 may be busy, and its connections would be refused
		if d := n1.item(nodeapi.ItemTask, "t1").Task.Desired; d != running {
			t.Errorf("desired state after 9 s = %v, want running", d)
		}
		settle(1500 * time.Millisecond)
		if d := n1.item(nodeapi.ItemTask, "t1").Task.Desired; d != cluster.StateShutdown {
			t.Errorf("desired state after 10 s = %v, want shutdown", d)
		}
		w.task("t3", "web", "w1", "net", 13)
		n1.observe("t3", cluster.Status{State: running, Serving: true})
		settle(time.Second)
		w.desire("t3", cluster.StateShutdown)
		settle(time.Second)
		if d := n1.item(nodeapi.ItemTask, "t3").Task.Desired; d != running {
			t.Errorf("desired state = %v, want running until w2 has confirmed", d)
		}
		w.suspect(true, "w2")
		settle(time.Second)
		if d := n1.item(nodeapi.ItemTask, "t3").Task.Desired; d != cluster.StateShutdown {
			t.Errorf("desired state after w2's peers report it lost = %v, want shutdown", d)
		}
	})
}

// TestLeavingWaitsForTheBalancers: a node that leaves ends its tasks once it is answered.
func TestLeavingWaitsForTheBalancers(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		n1, n2 := twoServe(w)
		n1.stick(true) // w1 is busy
		start := time.Now()
		if err := n2.client.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took < 2*time.Second || took > 4*time.Second {
			t.Errorf("w2's call returned after %v, want 2s to 4s while w1 may still send it connections", took)
		}
		if s := w.state("w2"); s != swarm.NodeStateDown {
			t.Errorf("w2 has left and is %v", s)
		}
		n1.stick(false)
		settle(time.Second)
		start = time.Now()
		if err := n1.client.Halt(t.Context()); err != nil || time.Since(start) > time.Second {
			t.Errorf("Halt of the last node returned after %v: %v; want no wait", time.Since(start), err)
		}
		if s := w.store.View().Node("w1").Status; s.State != swarm.NodeStateDown || s.Message != "the host shuts down" {
			t.Errorf("w1 is %v: %s", s.State, s.Message)
		}
		settle(10 * time.Second)
		if s := w.state("w1"); s != swarm.NodeStateReady {
			t.Errorf("w1 has started again and is %v", s)
		}
	})
}

func TestStopIsSent(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, n2 := oneLeader(w)
		w.network("net", false)
		w.service("web", "net")
		w.task("t1", "web", "w1", "net", 11)
		w.task("t2", "web", "w2", "net", 12)
		n1.observe("t1", cluster.Status{State: running, Serving: true})
		settle(time.Second)
		w.desire("t1", cluster.StateRemove)
		settle(100 * time.Millisecond)
		if d := n1.item(nodeapi.ItemTask, "t1").Task.Desired; d != cluster.StateRemove {
			t.Errorf("wanted %v", d)
		}
		if n2.item(nodeapi.ItemEndpoint, "net/t1").Endpoint.Serving {
			t.Error("w2 still sends connections")
		}
		// The stop of a task that never served is not delayed.
		w.desire("t2", cluster.StateShutdown)
		settle(time.Millisecond)
		if d := n2.item(nodeapi.ItemTask, "t2").Task.Desired; d != cluster.StateShutdown {
			t.Errorf("wanted %v", d)
		}
	})
}

func TestNodeDownAndBack(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, n2 := oneLeader(w)
		w.network("net", false)
		w.service("web", "net")
		w.task("t1", "web", "w1", "net", 11)
		w.task("t2", "web", "w2", "net", 12)
		n1.observe("t1", cluster.Status{State: running, Serving: true})
		settle(time.Minute)
		if w.state("w1") != swarm.NodeStateReady {
			t.Fatal("a live node was marked down")
		}
		entries := w.entries()
		settle(time.Minute)
		if w.entries() != entries {
			t.Errorf("a quiet minute cost %d log entries", w.entries()-entries)
		}
		n1.stop()
		settle(9 * time.Second)
		if w.state("w1") != swarm.NodeStateReady {
			t.Error("down too early")
		}
		settle(7 * time.Second)
		if n := w.store.View().Node("w1"); n.Status.State != swarm.NodeStateDown || n.Status.Message != "heartbeat failure" {
			t.Errorf("%+v", n.Status)
		}
		if n2.item(nodeapi.ItemEndpoint, "net/t1").Endpoint.Serving {
			t.Error("a task of a lost node serves")
		}
		w.node("w1", worker, "m1:2377")
		settle(time.Second)
		if n := w.store.View().Node("w1"); n.Status.State != swarm.NodeStateReady || n.Status.Message != "" {
			t.Errorf("%+v", n.Status)
		}
	})
}

func TestShorterPeriod(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		oneLeader(w)
		settle(time.Minute)
		c := *w.store.View().Cluster()
		c.Spec = &swarm.Spec{Dispatcher: swarm.DispatcherConfig{HeartbeatPeriod: 500 * time.Millisecond}}
		w.write(store.PutCluster(&c))
		for range 100 {
			settle(100 * time.Millisecond)
			if w.state("w1") != swarm.NodeStateReady {
				t.Fatal("a live node was marked down")
			}
		}
		w.addNode("w8", worker) // a node that only knows the short period
		n := w.node("w8", worker, "m1:2377")
		settle(10 * time.Second)
		if w.state("w8") != swarm.NodeStateReady || n.completes() != 1 {
			t.Errorf("%v after %d sessions", w.state("w8"), n.completes())
		}
	})
}

func TestGossipAndProbe(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		n1.stop()
		w.suspect(true, "w1") // the host answers: only the daemon is gone
		settle(5 * time.Second)
		if w.state("w1") != swarm.NodeStateReady {
			t.Error("a node whose daemon restarts was marked down")
		}
		w.suspect(false, "w1")
		settle(2 * time.Second)
		if n := w.store.View().Node("w1"); n.Status.State != swarm.NodeStateDown {
			t.Errorf("a lost host is %v", n.Status.State)
		}
	})
}

func TestChangeOfLeader(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		for _, id := range []string{"m1", "m2"} {
			w.addNode(id, manager)
		}
		for _, id := range []string{"w1", "w2", "w3"} {
			w.addNode(id, worker)
		}
		m1, m2 := w.manager("m1"), w.manager("m2")
		stop := w.lead(m1)
		n1, n2 := w.node("w1", worker, "m2:2377"), w.node("w2", worker, "m1:2377")
		n3 := w.node("w3", worker, "m1:2377")
		settle(time.Second)
		if w.state("w1") != swarm.NodeStateReady {
			t.Fatal("w1 was not redirected to the leader")
		}
		n3.stop()
		settle(20 * time.Second)
		w.service("web", "")
		w.task("t1", "web", "w1", "", 1)
		n1.observe("t1", cluster.Status{State: cluster.StatePreparing})
		settle(time.Second)
		n2.stop()
		stop()
		w.mu.Lock()
		w.cut["m1:2377"] = true
		w.mu.Unlock()
		w.lead(m2)
		synctest.Wait()
		if w.state("w1") != swarm.NodeStateUnknown || w.state("w3") != swarm.NodeStateDown {
			t.Errorf("w1 %v, w3 %v", w.state("w1"), w.state("w3"))
		}
		settle(4 * time.Second)
		if w.state("w1") != swarm.NodeStateReady || w.state("w2") != swarm.NodeStateUnknown {
			t.Errorf("w1 %v, w2 %v", w.state("w1"), w.state("w2"))
		}
		if st := w.store.View().Task("t1").Status.State; st != cluster.StatePreparing {
			t.Errorf("the soft status was not reported again: %v", st)
		}
		if n1.told().Leader != "m2" || len(n1.told().Managers) != 2 || len(n1.told().GossipKey) != 32 {
			t.Errorf("session sent to w1 = %+v, want leader m2, two managers and a gossip key", n1.session)
		}
		settle(20 * time.Second)
		if w.state("w2") != swarm.NodeStateUnknown {
			t.Errorf("w2 %v before the grace was over", w.state("w2"))
		}
		settle(10 * time.Second)
		if w.state("w2") != swarm.NodeStateDown {
			t.Errorf("w2 %v after the grace", w.state("w2"))
		}
	})
}

func TestNewNodeGetsAssignmentsOnceItHasAName(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		oneLeader(w)
		w.addNode("w9", worker)
		w.lag = time.Second
		n := w.node("w9", worker, "m1:2377")
		settle(900 * time.Millisecond)
		if n.told().Leader != "" {
			t.Error("the node got its session before its description was stored")
		}
		settle(time.Second)
		if n.told().Leader == "" || w.store.View().Node("w9").Description == nil {
			t.Errorf("session after the description was stored = %+v, want a leader", n.told())
		}
	})
}

func TestRegistrationsAreLimited(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		oneLeader(w)
		w.addNode("w9", worker)
		for range 4 {
			n := w.node("w9", worker, "m1:2377")
			settle(300 * time.Millisecond)
			n.stop()
			settle(300 * time.Millisecond)
		}
		n := w.node("w9", worker, "m1:2377")
		settle(time.Second)
		if len(n.losses()) == 0 || !strings.Contains(n.losses()[0].Error(), "rate limit") {
			t.Errorf("the node was not rate limited: %v", n.losses())
		}
		settle(15 * time.Second)
		if n.completes() == 0 {
			t.Error("the node was never admitted again")
		}
	})
}

func TestStatusOfAnotherNodesTask(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		w.service("web", "")
		w.task("t2", "web", "w2", "", 1)
		n1.observe("t2", cluster.Status{State: running})
		settle(time.Second)
		if len(n1.losses()) == 0 || !errors.Is(n1.losses()[0], errdefs.ErrPermissionDenied) {
			t.Errorf("%v", n1.losses())
		}
		if st := w.store.View().Task("t2").Status.State; st != cluster.StateAssigned {
			t.Errorf("state %v", st)
		}
	})
}

func TestHostileStatus(t *testing.T) {
	for _, st := range []cluster.State{0, 1, cluster.StateRemove, cluster.StateOrphaned, 9999} {
		if err := checkStatus(&cluster.Status{State: st}); err == nil {
			t.Errorf("invalid state %d was accepted", st)
		}
	}
	st := cluster.Status{State: cluster.StateFailed, Err: strings.Repeat("x", 1<<20), Serving: true}
	if err := checkStatus(&st); err != nil || len(st.Err) > maxText || st.Serving {
		t.Errorf("%v, %d, %v", err, len(st.Err), st.Serving)
	}
}

func TestRemovedNode(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		c := *w.store.View().Cluster()
		c.RemovedNodes = map[string]time.Time{"w1": time.Now().Add(time.Hour)}
		w.write(store.Nodes.Delete(w.store.View().Node("w1")), store.PutCluster(&c))
		settle(10 * time.Second)
		if len(n1.losses()) < 2 || !errors.Is(n1.losses()[len(n1.losses())-1], errdefs.ErrPermissionDenied) {
			t.Errorf("%v", n1.losses())
		}
		csr, _, _ := pki.NewRequest()
		if _, err := n1.client.Renew(t.Context(), csr); !errors.Is(err, errdefs.ErrPermissionDenied) {
			t.Errorf("its certificate was renewed: %v", err)
		}
	})
}

func TestCompletePlusChangesIsComplete(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, n2 := oneLeader(w)
		w.network("a", false)
		w.network("b", false)
		w.service("s1", "a")
		w.service("s2", "b")
		step := 0
		for _, net := range []string{"a", "b", "a", "b", "b", "a"} {
			for _, node := range []string{"w1", "w2"} {
				step++
				id := "t" + string(rune('a'+step))
				w.task(id, map[string]string{"a": "s1", "b": "s2"}[net], node, net, byte(10+step))
				if step%3 == 0 {
					first := w.store.View().Tasks()[0]
					w.write(store.DeleteTask(first))
				}
				if step%4 == 0 {
					settle(time.Millisecond)
				}
			}
		}
		for len(w.store.View().TasksOn("w1")) > 1 {
			w.write(store.DeleteTask(w.store.View().TasksOn("w1")[0]))
			settle(time.Millisecond)
		}
		settle(time.Second)
		for id, n := range map[string]*fakeNode{"w1": n1, "w2": n2} {
			p := assign.New(n.client.codec.Encode)
			if err := p.Plan(w.store.View(), func(*cluster.Task) bool { return false }); err != nil {
				t.Fatal(err)
			}
			all, complete := p.Next(id, &assign.Cursor{})
			var want []string
			for _, it := range all {
				want = append(want, itemKey(nodeapi.Item{Kind: it.Kind, ID: it.ID}))
			}
			slices.Sort(want)
			if d := cmp.Diff(want, n.keys()); d != "" || !complete || n.completes() != 1 {
				t.Errorf("%s after %d complete sets (-want +got):\n%s", id, n.completes(), d)
			}
		}
	})
}
