package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
	"github.com/skep-dev/skep/internal/telemetry/history"
)

// world has managers and nodes in one process, on an in-memory network. They share one store, since the
// sessions are under test and not Raft.
type world struct {
	// These are for the nodes that start from now on.
	format       uint32 // Hello.SupportedFormat
	refuseLeader bool   // the opposite of the result of AcceptsLeader

	t     testing.TB
	root  *pki.Root
	store *store.Store
	log   *slog.Logger

	mu     sync.Mutex
	index  uint64
	hosts  map[string]*bufconn.Listener
	cut    map[string]bool // addresses that do not answer
	leader string          // node id
	voters map[string]string
	dead   []string
	deadCh chan struct{}
	answer bool          // result of a probe
	probes time.Duration // duration of a probe
	lag    time.Duration // how long a write takes
	conns  []net.Conn

	written atomic.Int64 // bytes of log

	usage map[string]func() []history.Counters // usage that nodes report if they are started later
}

func newWorld(t testing.TB) *world {
	t.Helper()
	root, err := pki.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	key, err := root.KeyPEM()
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("DISPATCH_LOG") != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	w := &world{format: store.Format, t: t, root: root, store: store.New(), log: log, hosts: map[string]*bufconn.Listener{},
		cut: map[string]bool{}, voters: map[string]string{}, deadCh: make(chan struct{}, 1)}
	w.write(store.PutCluster(&cluster.Cluster{
		ID: "c1", Spec: &swarm.Spec{}, Format: cluster.PreviousFormat,
		RootCA: cluster.RootCA{Cert: root.CertPEM(), Key: key, WorkerToken: pki.NewToken(root), ManagerToken: pki.NewToken(root)},
	}))
	return w
}

func (w *world) Propose(_ context.Context, changes ...store.Change) error {
	b, err := w.store.Encode(store.Entry{At: time.Now(), Changes: changes})
	if err != nil {
		return err // as the log does
	}
	e, err := w.store.Decode(b)
	if err != nil {
		return err
	}
	w.written.Add(int64(len(b)))
	time.Sleep(w.lag)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.index++
	return w.store.Apply(w.index, e)
}

func (w *world) write(changes ...store.Change) {
	w.t.Helper()
	if err := w.Propose(w.t.Context(), changes...); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) AddVoter(_ context.Context, id, addr string, admit func() error) error {
	if err := admit(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.voters[id] = addr
	return nil
}

func (w *world) RemoveServer(_ context.Context, id string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.voters, id)
	return nil
}

// Dead and Watch implement Suspects.
func (w *world) Dead() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.dead)
}

func (w *world) Watch() (<-chan struct{}, func()) { return w.deadCh, func() {} }

func (w *world) suspect(answers bool, ids ...string) {
	w.mu.Lock()
	w.dead, w.answer = ids, answers
	w.mu.Unlock()
	w.deadCh <- struct{}{}
}

func (w *world) dial(ctx context.Context, addr string) (net.Conn, error) {
	w.mu.Lock()
	l, cut := w.hosts[addr], w.cut[addr]
	w.mu.Unlock()
	if l == nil || cut {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("connection refused")}
	}
	c, err := l.DialContext(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.conns = append(w.conns, c)
	return c, err
}

// sever breaks all existing connections. New ones can be made.
func (w *world) sever() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.conns {
		if c != nil {
			c.Close()
		}
	}
	w.conns = nil
}

func (w *world) identity(nodeID string, role swarm.NodeRole, validity time.Duration) *pki.Identity {
	w.t.Helper()
	csr, key, err := pki.NewRequest()
	if err != nil {
		w.t.Fatal(err)
	}
	cert, err := w.root.Issue(csr, pki.Subject{NodeID: nodeID, Role: role, ClusterID: "c1"}, time.Now(), validity)
	if err != nil {
		w.t.Fatal(err)
	}
	id, err := pki.NewIdentity("", w.root, cert, key)
	if err != nil {
		w.t.Fatal(err)
	}
	return id
}

// addNode puts a node in the store as it is after it was admitted.
func (w *world) addNode(id string, role swarm.NodeRole) {
	w.t.Helper()
	n := &cluster.Node{ID: id, Spec: &swarm.NodeSpec{Role: role, Availability: swarm.NodeAvailabilityActive}, Role: role,
		Status: cluster.NodeStatus{State: swarm.NodeStateUnknown}}
	if role == swarm.NodeRoleManager {
		n.Manager = &cluster.Manager{RaftID: id, Addr: id + ":2377"}
	}
	w.write(store.Nodes.Create(n))
}

// manager runs a manager's port and server; it leads when lead is called.
func (w *world) manager(id string) *Server {
	w.t.Helper()
	addr := id + ":2377"
	lis := bufconn.Listen(1 << 16)
	w.mu.Lock()
	w.hosts[addr] = lis
	w.mu.Unlock()
	ident := w.identity(id, swarm.NodeRoleManager, 0)
	srv, err := New(Config{
		Store: w.store, Identity: ident, Propose: w, Members: w, Dial: w.dial, Log: w.log, Suspects: w,
		Leader: func() (string, string) {
			w.mu.Lock()
			defer w.mu.Unlock()
			if w.leader == "" {
				return "", ""
			}
			return w.leader, w.leader + ":2377"
		},
		Control: func(_ context.Context, m string, body []byte) ([]byte, error) {
			if m == "fail" {
				return nil, errs.NotFoundf("service %s not found", body)
			}
			return append([]byte(m+":"), body...), nil
		},
		Probe: func(context.Context, *cluster.Node) bool {
			w.mu.Lock()
			answer, takes := w.answer, w.probes
			w.mu.Unlock()
			time.Sleep(takes)
			return answer
		},
	})
	if err != nil {
		w.t.Fatal(err)
	}
	p := clusterport.New(lis, ident, clusterport.Guard{Raft: func(pki.Peer) error { return nil }}, w.log)
	w.run(p.Run)
	w.run(func(ctx context.Context) error { return srv.Run(ctx, p) })
	w.run(func(ctx context.Context) error { // replaces Raft: accepts a handshake and closes the connection
		context.AfterFunc(ctx, func() { p.Raft().Close() })
		for {
			c, err := p.Raft().Accept()
			if err != nil {
				return nil
			}
			c.Close()
		}
	})
	return srv
}

// run runs f until the returned function is called, at the latest at the test's end.
func (w *world) run(f func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- f(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			w.t.Errorf("ended with %v", err)
		}
	})
	w.t.Cleanup(stop)
	return stop
}

// lead makes a manager the leader until the returned function is called.
func (w *world) lead(s *Server) (stop func()) {
	id := s.Identity.Peer().NodeID
	w.mu.Lock()
	w.leader = id
	w.mu.Unlock()
	end := w.run(s.Lead)
	return func() {
		w.mu.Lock()
		if w.leader == id {
			w.leader = ""
		}
		w.mu.Unlock()
		end()
		w.store.ForgetObserved()
	}
}

// fakeAgent applies assignments. The test sets the statuses that it reports.
type fakeAgent struct {
	mu       sync.Mutex
	items    map[string]nodeapi.Item // kind and id
	assigns  int
	complete int
	last     int // how many items the last assignment had
	sessions int // sessions in which it got assignments
	anew     bool
	statuses map[string]cluster.Status
	stuck    bool // Assign does not return
	changed  chan struct{}
}

func itemKey(it nodeapi.Item) string { return string('0'+rune(it.Kind)) + " " + it.ID }

func (a *fakeAgent) Assign(ctx context.Context, complete bool, items []nodeapi.Item) error {
	a.mu.Lock()
	if complete {
		a.items = map[string]nodeapi.Item{}
		a.complete++
	}
	if a.anew {
		a.anew = false
		a.sessions++
	}
	a.assigns, a.last = a.assigns+1, len(items)
	for _, it := range items {
		k := itemKey(it)
		if it.Task == nil && it.Network == nil && it.Peer == nil && it.Endpoint == nil && it.Service == nil && it.Secret == nil && it.Config == nil {
			delete(a.items, k)
		} else {
			a.items[k] = it
		}
	}
	stuck := a.stuck
	a.mu.Unlock()
	if stuck {
		<-ctx.Done()
	}
	return nil
}

func (a *fakeAgent) Statuses() map[string]cluster.Status {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.statuses)
}

func (a *fakeAgent) Changed() <-chan struct{} { return a.changed }

func (a *fakeAgent) observe(task string, st cluster.Status) {
	a.mu.Lock()
	st.At = time.Now()
	a.statuses[task] = st
	a.mu.Unlock()
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

func (a *fakeAgent) keys() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Sorted(maps.Keys(a.items))
}

func (a *fakeAgent) item(kind nodeapi.ItemKind, id string) *nodeapi.Item {
	a.mu.Lock()
	defer a.mu.Unlock()
	it, ok := a.items[itemKey(nodeapi.Item{Kind: kind, ID: id})]
	if !ok {
		return nil
	}
	return &it
}

// fakeNode is a node with its client.
type fakeNode struct {
	*fakeAgent
	client  *Client
	stop    func()
	mu      sync.Mutex
	session Session
	lost    []error
	clocks  []time.Duration // how far the managers' clocks were ahead
	held    time.Duration   // how long its client blocks when it next describes the node
	offset  uint16          // Hello.PortOffset
}

// losses returns why sessions ended.
func (n *fakeNode) losses() []error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.lost)
}

// told returns the last information about the swarm that the node got.
func (n *fakeNode) told() Session {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.session
}

// toldIn returns the number of sessions in which the node got assignments.
func (a *fakeAgent) toldIn() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.sessions
}

func (a *fakeAgent) completes() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.complete
}

// entries returns the length of the log.
func (w *world) entries() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.index
}

func (w *world) votes() map[string]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.voters)
}

func (w *world) node(id string, role swarm.NodeRole, addrs ...string) *fakeNode {
	w.t.Helper()
	return w.nodeAs(w.identity(id, role, 0), addrs...)
}

func (w *world) nodeAs(ident *pki.Identity, addrs ...string) *fakeNode {
	w.t.Helper()
	return w.daemon(ident, "", nil, addrs...)
}

// daemon is one start of a node's daemon: its name and those of earlier starts.
func (w *world) daemon(ident *pki.Identity, run string, before []string, addrs ...string) *fakeNode {
	w.t.Helper()
	id := ident.Peer().NodeID
	n := &fakeNode{fakeAgent: &fakeAgent{items: map[string]nodeapi.Item{}, statuses: map[string]cluster.Status{}, changed: make(chan struct{}, 1)}}
	var managers []Manager
	for _, a := range addrs {
		managers = append(managers, Manager{Addr: a})
	}
	var measures *history.Recorder
	if read := w.usage[id]; read != nil {
		measures = history.NewRecorder(read)
		w.run(measures.Run)
	}
	format, refuseLeader := w.format, w.refuseLeader
	var err error
	n.client, err = NewClient(ClientConfig{
		AcceptsLeader: func(Session) bool { return !refuseLeader },
		Usage:         measures, Identity: ident, Agent: n.fakeAgent, Managers: managers, Dial: w.dial, Log: w.log.With("node", id),
		Hello: func(netip.Addr) Hello {
			n.mu.Lock()
			held := n.held
			n.held = 0
			offset := n.offset
			n.mu.Unlock()
			time.Sleep(held)
			return Hello{Description: &swarm.NodeDescription{Hostname: id}, Addr: netip.MustParseAddr("10.9.0.1"),
				DataAddr: netip.MustParseAddr("10.9.0.2"), ESP: espOf(id), WireGuard: espOf("wg-" + id), PortOffset: offset,
				SupportedFormat: format, Run: run, Before: before, Refused: slices.ContainsFunc(n.losses(), func(err error) bool { return errors.As(err, new(*RefusedError)) })}
		},
		OnSession: func(s Session) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.session = s
		},
		OnClock: func(ahead time.Duration) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.clocks = append(n.clocks, ahead)
		},
		OnConnect: func(err error) {
			n.fakeAgent.mu.Lock()
			n.anew = err == nil
			n.fakeAgent.mu.Unlock()
			n.mu.Lock()
			defer n.mu.Unlock()
			if err != nil {
				n.lost = append(n.lost, err)
			}
		},
		Accept: map[string]func(net.Conn){},
		Streams: map[string]StreamHandler{"echo": func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
			var words []string
			if err := decode(&words); err != nil {
				return err
			}
			for _, word := range words {
				switch word {
				case "fail":
					return errs.NotFoundf("No such container: x")
				case "wait":
					<-ctx.Done()
					return nil
				}
				if err := send([]byte(word)); err != nil {
					return err
				}
			}
			return nil
		}},
	})
	if err != nil {
		w.t.Fatal(err)
	}
	n.stop = w.run(n.client.Run)
	return n
}

// service puts a service in the store, with a virtual address in a network.
func (w *world) service(id, network string) {
	w.t.Helper()
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: id}}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "busybox:1"}
	s := &cluster.Service{ID: id, Spec: spec}
	if network != "" {
		s.VIPs = []cluster.VIP{{NetworkID: network, Addr: netip.MustParseAddr("10.0.1.2")}}
	}
	w.write(store.Services.Create(s))
}

// espOf returns the IPsec key that a node reports.
func espOf(node string) []byte { return []byte(fmt.Sprintf("%-32s", node)) }

func (w *world) network(id string, ingress bool) {
	w.t.Helper()
	w.write(store.Networks.Create(&cluster.Network{
		ID: id, Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: id}, Ingress: ingress, Attachable: !ingress},
		Subnet: netip.MustParsePrefix("10.0.1.0/24"), VNI: 4096,
	}))
}

// task assigns a task of a service to a node.
func (w *world) task(id, service, node, network string, addr byte) {
	w.t.Helper()
	t := &cluster.Task{ID: id, ServiceID: service, SpecVersion: w.store.View().Service(service).SpecVersion, Slot: int(addr),
		NodeID: node, Desired: cluster.StateRunning, Status: cluster.Status{State: cluster.StateAssigned}}
	if network != "" {
		t.Networks = []cluster.Attachment{{NetworkID: network, Addr: netip.AddrFrom4([4]byte{10, 0, 1, addr})}}
	}
	w.write(store.CreateTask(t))
}

func (w *world) desire(task string, s cluster.State) {
	w.t.Helper()
	t := *w.store.View().Task(task)
	t.Desired = s
	w.write(store.UpdateTask(&t))
}

func (w *world) state(node string) swarm.NodeState { return w.store.View().Node(node).Status.State }

// bubble runs a test on a fake clock.
func bubble(t *testing.T, f func(t *testing.T, w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, newWorld(t)) })
}
