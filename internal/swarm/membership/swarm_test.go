package membership

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

const (
	worker    = api.NodeRoleWorker
	asManager = api.NodeRoleManager
)

func (h *host) view() store.View {
	h.t.Helper()
	mgr, err := h.manager()
	if err != nil {
		h.t.Fatalf("%s: %v", h.name, err)
	}
	return mgr.store.View()
}

// leads reports whether h leads.
func (h *host) leads() bool {
	mgr, err := h.manager()
	return err == nil && mgr.raft.IsLeader()
}

func leaderOf(t *testing.T, hosts ...*host) *host {
	t.Helper()
	var found *host
	eventually(t, "a leader", func() (bool, any) {
		for _, h := range hosts {
			if h.leads() {
				found = h
				return true, nil
			}
		}
		return false, nil
	})
	return found
}

// write proposes through whichever of the hosts leads.
func write(t *testing.T, hosts []*host, change func(store.View) store.Change) {
	t.Helper()
	eventually(t, "a write", func() (bool, any) {
		h := leaderOf(t, hosts...)
		mgr, err := h.Node.manager()
		if err != nil {
			return false, err
		}
		err = mgr.raft.Propose(t.Context(), change(mgr.store.View()))
		return err == nil || errdefs.IsAlreadyExists(err), err // a leader may be lost between the write and its answer
	})
}

func expectNodes(t *testing.T, h *host, want map[string]string) {
	t.Helper()
	eventually(t, "nodes as "+h.name+" sees them", func() (bool, any) {
		got := h.nodes()
		return maps.Equal(got, want), got
	})
}

// setRole promotes or demotes a node.
func setRole(t *testing.T, hosts []*host, id string, role api.NodeRole) {
	t.Helper()
	write(t, hosts, func(v store.View) store.Change {
		n := *v.Node(id)
		spec := *n.Spec
		spec.Role = role
		n.Spec = &spec
		return store.Nodes.Update(&n)
	})
}

func quick() api.Spec {
	return api.Spec{Dispatcher: api.DispatcherConfig{HeartbeatPeriod: time.Second}}
}

// five is a swarm of three managers and two workers.
type five struct {
	t        *testing.T
	h        [5]*host
	managers []*host
	w1, w2   *host
	service  string
}

func TestSwarmLifecycle(t *testing.T) {
	t.Parallel()
	f := &five{t: t}
	for i := range f.h {
		f.h[i] = newHost(t, "51.0", i+1)
	}
	f.managers, f.w1, f.w2 = f.h[:3], f.h[3], f.h[4]
	for _, step := range []func(){f.made, f.known, f.serviceRuns, f.leaderLost, f.rolesChange, f.daemonRestarts, f.workerLeaves, f.leaderLeaves} {
		step()
	}
}

// sees waits until the leader sees a node as wanted.
func (f *five) sees(name, want string) {
	f.t.Helper()
	eventually(f.t, name+" is "+want, func() (bool, any) {
		got := leaderOf(f.t, f.managers...).nodes()
		return got[name] == want, got
	})
}

// made creates the swarm.
func (f *five) made() {
	m1, m2 := f.h[0], f.h[1]
	start := time.Now()
	m1.init(quick())
	f.t.Logf("init took %v", time.Since(start))
	for _, x := range f.managers[1:] {
		start = time.Now()
		x.join(m1, asManager)
		f.t.Logf("a manager's join took %v", time.Since(start))
	}
	for _, x := range []*host{f.w1, f.w2} {
		start = time.Now()
		x.join(m2, worker) // through a follower
		if n := leaderOf(f.t, f.managers...).view().Node(x.NodeID()); n == nil || n.Description == nil {
			f.t.Errorf("%s has joined, but the leader has no description of it: %v", x.name, n)
		}
		f.t.Logf("a worker's join took %v", time.Since(start))
	}
}

// known checks what the nodes know about the swarm and themselves.
func (f *five) known() {
	m1, m2 := f.h[0], f.h[1]
	expectNodes(f.t, m1, map[string]string{"host1": "manager ready reachable", "host2": "manager ready reachable",
		"host3": "manager ready reachable", "host4": "worker ready", "host5": "worker ready"})
	if _, err := m1.Init(f.t.Context(), api.InitRequest{}); err != errAlready {
		f.t.Errorf("init again: %v", err)
	}
	if _, err := f.w1.Control(); err != errWorker {
		f.t.Errorf("a worker: %v", err)
	}
	if err := f.w1.tryJoin(m1, m1.token(worker)); err != errAlready {
		f.t.Errorf("join again: %v", err)
	}
	eventually(f.t, "info of a manager", func() (bool, any) {
		info := m2.Info(f.t.Context())
		return info.LocalNodeState == api.LocalNodeStateActive && info.ControlAvailable && info.Nodes == 5 && info.Managers == 3 &&
			len(info.RemoteManagers) == 3 && info.NodeAddr == m2.ip && info.Error == "", info
	})
	eventually(f.t, "info of a worker", func() (bool, any) {
		info := f.w1.Info(f.t.Context())
		return !info.ControlAvailable && len(info.RemoteManagers) == 3 && info.Error == "" && info.Nodes == 0, info
	})
}

// serviceRuns has every node run a task.
func (f *five) serviceRuns() {
	svc := &cluster.Service{ID: ident.New(), Spec: &api.ServiceSpec{
		Annotations: api.Annotations{Name: "web"}, Mode: api.ServiceMode{Replicated: &api.ReplicatedService{Replicas: new(uint64(5))}},
		TaskTemplate: api.TaskSpec{ContainerSpec: &api.ContainerSpec{Image: "busybox:1"}},
	}}
	f.service = svc.ID
	write(f.t, f.managers, func(store.View) store.Change { return store.Services.Create(svc) })
	eventually(f.t, "one task a node", func() (bool, any) {
		n := [5]int{}
		for i, x := range f.h {
			n[i] = x.running()
		}
		return n == [5]int{1, 1, 1, 1, 1}, n
	})
}

// leaderLost cuts the leader's power and restores it.
func (f *five) leaderLost() {
	lost := leaderOf(f.t, f.managers...)
	var rest []*host
	for _, x := range f.managers {
		if x != lost {
			rest = append(rest, x)
		}
	}
	start := time.Now()
	lost.kill()
	write(f.t, rest, func(v store.View) store.Change {
		s := *v.Service(f.service)
		return store.Services.Update(&s)
	})
	f.t.Logf("a write after the leader was lost: %v", time.Since(start))
	eventually(f.t, "the lost host's task elsewhere", func() (bool, any) {
		n := 0
		for _, x := range f.h {
			if x != lost {
				n += x.running()
			}
		}
		return n == 5, n
	})
	f.t.Logf("its task runs elsewhere: %v", time.Since(start))
	f.managers = rest
	f.sees(lost.name, "manager down unreachable")
	lost.start()
	f.managers = f.h[:3]
	f.sees(lost.name, "manager ready reachable")
}

// rolesChange demotes a manager, which must lose its open Raft connections, and promotes it again.
func (f *five) rolesChange() {
	lead := leaderOf(f.t, f.managers...)
	victim := f.managers[0]
	if victim == lead {
		victim = f.managers[1]
	}
	id := victim.NodeID()
	kept, err := clusterport.DialRaft(f.t.Context(), victim.dial, victim.cur.Load().id, lead.ip+":2377", func(pki.Peer) error { return nil })
	if err != nil {
		f.t.Fatal(err)
	}
	defer kept.Close()
	ended := make(chan error, 1)
	go func() {
		_, err := kept.Read(make([]byte, 1))
		ended <- err
	}()
	setRole(f.t, f.managers, id, worker)
	f.sees(victim.name, "worker ready")
	eventually(f.t, "its connection is cut", func() (bool, any) { return len(ended) == 1, nil })
	eventually(f.t, "the node is no longer a manager", func() (bool, any) {
		_, err := victim.Control()
		return err == errWorker, err
	})
	setRole(f.t, f.managers, id, asManager)
	f.sees(victim.name, "manager ready reachable")
	eventually(f.t, "it is a manager", func() (bool, any) {
		_, err := victim.Control()
		return err == nil, err
	})
}

// TestTheFounderIsDemotedAndComesBack checks that it rejoins its own swarm and does not create a second
// one.
func TestTheFounderIsDemotedAndComesBack(t *testing.T) {
	t.Parallel()
	h := []*host{newHost(t, "60.0", 1), newHost(t, "60.0", 2), newHost(t, "60.0", 3)}
	h[0].init(quick())
	h[1].join(h[0], asManager)
	h[2].join(h[0], asManager)
	all := map[string]string{"host1": "manager ready reachable", "host2": "manager ready reachable", "host3": "manager ready reachable"}
	expectNodes(t, h[1], all)
	id := h[0].NodeID()
	before, err := h[0].Control()
	if err != nil {
		t.Fatal(err)
	}
	setRole(t, h, id, worker)
	eventually(t, "the founder is no longer a manager", func() (bool, any) {
		_, err := h[0].Control()
		return err == errWorker, err
	})
	if _, err := before.Nodes.List(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "not a swarm manager") {
		t.Errorf("a read that began before the demotion: %v", err)
	}
	setRole(t, h[1:], id, asManager)
	for _, x := range h {
		expectNodes(t, x, all)
	}
}

// daemonRestarts checks that a restart of the daemon changes nothing for others.
func (f *five) daemonRestarts() {
	before := f.w1.running()
	f.w1.stop()
	f.w1.start()
	eventually(f.t, "w1 resumes", func() (bool, any) {
		info := f.w1.Info(f.t.Context())
		return info.LocalNodeState == api.LocalNodeStateActive && info.Error == "", info
	})
	f.sees("host4", "worker ready")
	if f.w1.running() != before {
		f.t.Errorf("after the restart %d tasks run, before %d", f.w1.running(), before)
	}
}

func (f *five) workerLeaves() {
	if err := f.w2.Leave(f.t.Context(), false); err != nil {
		f.t.Fatal(err)
	}
	if err := f.w2.Leave(f.t.Context(), false); err != errNoSwarm {
		f.t.Errorf("leave again: %v", err)
	}
	f.sees("host5", "worker down")
	if n := f.w2.running(); n != 0 {
		f.t.Errorf("%d tasks run on a host that has left", n)
	}
}

// leaderLeaves makes the leader leave, which needs force, and join again.
func (f *five) leaderLeaves() {
	lead := leaderOf(f.t, f.managers...)
	err := lead.Leave(f.t.Context(), false)
	if err == nil || !strings.Contains(err.Error(), "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message.") {
		f.t.Errorf("a manager leaves: %v", err)
	}
	if err := lead.Leave(f.t.Context(), true); err != nil {
		f.t.Fatal(err)
	}
	f.managers = nil
	for _, x := range f.h[:3] {
		if x != lead {
			f.managers = append(f.managers, x)
		}
	}
	f.sees(lead.name, "worker down")
	lead.join(leaderOf(f.t, f.managers...), asManager)
}

// TestAdvertisedElsewhere checks that a manager behind a forwarded port reaches itself at its listen
// address, and so gets tasks, also after a restart.
func TestAdvertisedElsewhere(t *testing.T) {
	h := newHost(t, "78.1", 1)
	req := api.InitRequest{ListenAddr: h.ip + ":2477", AdvertiseAddr: h.ip + ":2377", Spec: quick()}
	if _, err := h.Init(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	for _, when := range []string{"at first", "after a restart"} {
		eventually(t, "a session "+when, func() (bool, any) {
			m := h.cur.Load()
			if m == nil {
				return false, "no membership"
			}
			_, session, err := m.snapshot()
			return len(session.Managers) == 1, err
		})
		h.stop()
		h.start()
	}
}

// TestManagerChangesAddress changes a host's address while it is off. The manager and the others find each
// other, and the swarm can lose one of them.
func TestManagerChangesAddress(t *testing.T) {
	t.Parallel()
	h := []*host{newHost(t, "79.0", 1), newHost(t, "79.0", 2), newHost(t, "79.0", 3)}
	h[0].init(quick())
	h[1].join(h[0], asManager)
	h[2].join(h[0], asManager)
	all := map[string]string{"host1": "manager ready reachable", "host2": "manager ready reachable", "host3": "manager ready reachable"}
	expectNodes(t, h[1], all)
	h[0].stop()
	h[0].ip = "127.79.0.9"
	h[0].start()
	for _, x := range h {
		eventually(t, x.name+" knows the new address", func() (bool, any) {
			info := x.Info(t.Context())
			return slices.ContainsFunc(info.RemoteManagers, func(p api.Peer) bool {
				return p.NodeID == h[0].NodeID() && p.Addr == "127.79.0.9:2377"
			}), info
		})
		expectNodes(t, x, all)
	}
	h[2].kill()
	write(t, h[:2], func(store.View) store.Change {
		return store.Configs.Create(&cluster.Config{ID: ident.New(), Spec: &api.ConfigSpec{Annotations: api.Annotations{Name: "c"}}})
	})
}

// TestOnlyManagerChangesAddress: a swarm of one manager follows its host's address.
func TestOnlyManagerChangesAddress(t *testing.T) {
	t.Parallel()
	h := newHost(t, "79.2", 1)
	h.init(quick())
	h.stop()
	h.ip = "127.79.2.9"
	h.start()
	eventually(t, "it is ready under the new address", func() (bool, any) {
		info := h.Info(t.Context())
		return info.NodeAddr == h.ip && len(info.RemoteManagers) == 1 && info.RemoteManagers[0].Addr == h.ip+":2377" &&
			h.nodes()["host1"] == "manager ready reachable", info
	})
}
