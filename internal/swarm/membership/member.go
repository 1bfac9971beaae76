package membership

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	api "github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/pki/unlockkey"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/swarm/gossip"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Timeouts and intervals of a member.
const (
	gossipRetry = 5 * time.Second  // after gossip failed to start
	renewWait   = 30 * time.Second // for all attempts to renew the certificate
	renewTry    = 2 * time.Second  // for one attempt
)

// member is the membership of this host in a swarm, from a join or a restart until the host leaves
// or the daemon stops.
type member struct {
	cfg             *Config
	id              *pki.Identity
	agent           *deadHostFilter
	subnets         subnetCache
	rebooter        rebooter
	client          *dispatch.Client
	gossip          *gossip.Gossip
	boot            *boot // for the first manager of a new swarm, or one that becomes the only manager
	forceNewCluster bool  // this manager becomes the only one and ignores the others in the log

	wanted         chan pki.Wanted // requested certificate; capacity 1
	keys           chan [][]byte   // keys for gossip, the current one first; capacity 1
	sessionChanged chan struct{}   // signals the manager part that session has changed; capacity 1
	cancel         context.CancelFunc
	done           chan struct{}
	saving         keylock.Mutex // held while the state is written

	logKept    chan struct{} // signals that keepLog has moved the log; capacity 1
	sessionErr chan error    // nil when a session has begun, otherwise why it has ended or failed; capacity 1

	refused chan struct{} // closed when another host has this node's identity; see duplicate.go

	manager atomic.Pointer[manager] // set while the manager part is running
	failure atomic.Pointer[error]   // why the manager part is not running
	removed atomic.Bool             // set when this manager has learnt of its removal; see removed.go

	mu      sync.Mutex
	state   state
	session dispatch.Session
	err     error
}

// newMember creates the parts of a membership without starting them.
func (n *Node) newMember(st *state, id *pki.Identity) (*member, error) {
	if len(st.Runs) == 0 { // a new node, or a state of a version without Runs
		st.Runs = []string{ident.New()}
	}
	run, _ := st.run()
	m := &member{
		cfg: &n.cfg, id: id, state: *st, rebooter: rebooter{cfg: &n.cfg, orders: make(chan *nodeapi.RebootOrder, 1)},
		wanted: make(chan pki.Wanted, 1), keys: make(chan [][]byte, 1), sessionChanged: make(chan struct{}, 1), done: make(chan struct{}),
		saving: keylock.NewMutex(), refused: make(chan struct{}), sessionErr: make(chan error, 1), logKept: make(chan struct{}, 1),
	}
	at := st.Advertise.Addr()
	if st.Tunnel.IsValid() {
		at = st.Tunnel
	}
	m.gossip = gossip.New(gossip.Config{
		NodeID: st.NodeID, Addr: at, TLS: m.acceptPeer, Transport: n.cfg.Gossip, Log: n.cfg.Log,
		Peers: func() []netip.Addr { return m.agent.withDeadHost(m.managerAddrs()) },
	})
	m.agent = newDeadHostFilter(n.cfg.NewAgent(st.NodeID), m.gossip, m.cfg)
	accept := map[string]func(net.Conn){dispatch.KindPeer: m.acceptPeer}
	maps.Copy(accept, n.cfg.Accept)
	streams := map[string]dispatch.StreamHandler{kindAlert: m.serveAlert}
	maps.Copy(streams, n.cfg.Streams)
	var err error
	m.client, err = dispatch.NewClient(dispatch.ClientConfig{
		Identity: id, Agent: m.agent, Run: run, Hello: m.hello, Streams: streams, Accept: accept, Managers: st.Managers,
		OnReplaced: m.keepIdentity, Redescribe: n.cfg.Redescribe,
		OnSession: m.handleInfo, AcceptsLeader: m.acceptsLeader, OnConnect: m.handleConnection, OnClock: n.cfg.Health.SetClockSkew, Usage: n.cfg.Usage,
		Traffic: n.cfg.Traffic, Dial: m.dial, Log: n.cfg.Log,
	})
	return m, err
}

// resume opens the membership on disk. It returns unlockkey.ErrLocked if key does not open its
// files.
func (n *Node) resume(st *state, key unlockkey.Key) (*member, error) {
	id, damage, err := pki.Load(filepath.Join(n.cfg.Dir, dirCerts), key)
	n.logRepair(damage)
	if err != nil {
		return nil, fmt.Errorf("swarm: %w", err)
	}
	if p := id.Peer(); p.NodeID != st.NodeID {
		return nil, fmt.Errorf("swarm: the certificate is node %s's, the state node %s's", p.NodeID, st.NodeID)
	}
	if id.Peer().Role == api.NodeRoleManager {
		if _, err := openKeys(n.cfg.Dir, key); errors.Is(err, unlockkey.ErrLocked) {
			return nil, err // the manager part handles other errors
		}
	}
	if err := st.start(n.cfg.Dir); err != nil {
		n.cfg.Log.Warn("cannot write the state of the swarm membership", "err", err)
	}
	addrs := n.chooser(false).refresh(st.addresses)
	if addrs != st.addresses {
		n.cfg.Log.Info("address of this node has changed", "addr", addrs.Advertise)
	}
	st.move(addrs) // also without a change: the list of managers may be older
	if err := id.Settle(); err != nil {
		n.cfg.Log.Warn("cannot rewrite the key of this node", "err", err)
	}
	return n.newMember(st, id)
}

// work runs the parts of the membership.
func (m *member) work(ctx context.Context) error {
	defer m.cfg.Health.Replace(health.UpgradeUnfinished, nil)

	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		select {
		case <-m.refused:
			return errRefused
		case <-ctx.Done():
			return nil
		}
	})
	renewer := pki.Renewer{Identity: m.id, Request: m.renew, Wanted: m.wanted, Log: m.cfg.Log}
	g.Go(func() error { return m.agent.Run(ctx) })
	g.Go(func() error { return m.client.Run(ctx) })
	g.Go(func() error { return renewer.Run(ctx) })
	g.Go(func() error { return m.runGossip(ctx) })
	g.Go(func() error { return m.watchLeader(ctx) })
	g.Go(func() error { return m.reportNoLeader(ctx) })
	g.Go(func() error { return m.reportKeptLogs(ctx) })
	g.Go(func() error { return m.rebooter.run(ctx, m.id.Peer().NodeID, m.client.Check) })
	g.Go(func() error { return m.runManager(ctx) })
	return g.Wait()
}

// dial connects to a manager. It uses the listening address for this manager itself, since its
// advertised port may only be forwarded from outside. If it listens on all addresses, dial uses the advertised address if
// an interface of this host has it (st.Interface), and otherwise loopback.
func (m *member) dial(ctx context.Context, addr string) (net.Conn, error) {
	st, _, _ := m.snapshot()
	if addr == st.Advertise.String() && st.Listen.IsValid() && m.id.Peer().Role == api.NodeRoleManager {
		at := st.Listen.Addr()
		switch {
		case at.IsUnspecified() && st.Interface != "":
			at = st.Advertise.Addr()
		case at == netip.IPv6Unspecified():
			at = netip.IPv6Loopback()
		case at.IsUnspecified(): // the advertised address may only be forwarded from outside
			at = netip.AddrFrom4([4]byte{127, 0, 0, 1})
		}
		addr = netip.AddrPortFrom(at, st.Listen.Port()).String()
	}
	return m.cfg.Dial(ctx, addr)
}

// hello describes this node for the leader.
func (m *member) hello(from netip.Addr) dispatch.Hello {
	d := m.cfg.Describe()
	st, _, _ := m.snapshot()
	issuer := m.id.Issuer()
	d.TLSInfo = api.TLSInfo{
		TrustRoot:           string(m.id.Root().CertPEM()),
		CertIssuerSubject:   issuer.RawSubject,
		CertIssuerPublicKey: issuer.RawSubjectPublicKeyInfo,
	}
	tunnel, err := m.openTunnel()
	if err == nil {
		m.cfg.Health.Clear(health.DataPath, ownTunnel)
	} else {
		m.cfg.Health.Set(health.DataPath, ownTunnel, err.Error())
	}
	run, before := st.run()
	h := dispatch.Hello{Run: run, Before: before, Refused: st.Refused != "", Description: &d, Addr: st.Advertise.Addr(),
		DataAddr: st.dataAddr(), SupportedFormat: store.Format, Tunnel: tunnel, Boot: m.rebooter.boot()}
	h.PortOffset, h.ESP, h.WireGuard = m.cfg.DataPath()
	h.HostSubnets, h.Conditions = m.subnets.get(m.cfg), health.Report(m.cfg.Health.List())
	if m.cfg.PublicAddrs != nil {
		h.PublicAddrs = m.cfg.PublicAddrs()
	}
	if m.cfg.Disk != nil {
		h.Disk = m.cfg.Disk()
	}
	if st.Interface != "" { // otherwise the address is forwarded to this host
		h.From = from
	}
	return h
}

// handleInfo handles information about the swarm from the leader.
func (m *member) handleInfo(s dispatch.Session) {
	s.Managers = m.withoutFormer(s)
	m.mu.Lock()
	m.session = s
	changed := len(s.Managers) > 0 && !slices.Equal(s.Managers, m.state.Managers)
	if changed {
		m.state.Managers = s.Managers
	}
	m.mu.Unlock()
	if changed {
		m.saveState()
	}
	if m.cfg.WantPlugins != nil {
		m.cfg.WantPlugins(s.Plugins)
	}
	sendLatest(m.rebooter.orders, s.Reboot)
	sendLatest(m.sessionChanged, struct{}{})
	sendLatest(m.wanted, pki.Wanted{Role: s.Role, Issuer: s.Issuer, Spread: s.Spread})
	if len(s.Root) > 0 {
		switch changed, err := m.id.Trust(s.Root); {
		case err != nil:
			m.cfg.Log.Warn("cannot switch to the new root CA of the swarm", "err", err)
		case changed:
			m.cfg.Log.Info("this node trusts the new root CA of the swarm")
			m.client.Check() // get the state of the rotation at once
		}
	}
	if len(s.GossipKey) > 0 {
		sendLatest(m.keys, append([][]byte{s.GossipKey}, s.GossipToo...))
	}
}

// handleConnection handles the start of a session if err is nil, and otherwise its end or failure.
func (m *member) handleConnection(err error) {
	if refusal := new(dispatch.RefusedError); errors.As(err, &refusal) {
		m.refuse(refusal.Text)
	}
	m.noteRemoval(err)
	m.setErr(err)
	sendLatest(m.sessionErr, err)
	m.agent.Connected(err == nil)
	if err == nil && m.cfg.Connected != nil {
		m.cfg.Connected()
	}
}

// sendLatest sends v on a channel of capacity 1, replacing an unread value. It never blocks.
func sendLatest[T any](ch chan T, v T) {
	select {
	case <-ch:
	default:
	}
	select {
	case ch <- v:
	default:
	}
}

// update changes the state and writes it to disk.
func (m *member) update(f func(*state)) {
	m.mu.Lock()
	f(&m.state)
	m.mu.Unlock()
	m.saveState()
}

func (m *member) saveState() {
	m.saving.Lock() // one write at a time, each with the latest state
	defer m.saving.Unlock()
	st, _, _ := m.snapshot()
	if m.boot != nil && !m.boot.done.Load() {
		return // a swarm that is not created yet leaves no state
	}
	if err := st.save(m.cfg.Dir); err != nil {
		m.cfg.Log.Error("cannot write the state of the swarm membership", "err", err)
	}
}

// snapshot returns the state, the last session, and the last error that setErr has recorded. It cannot fail itself.
func (m *member) snapshot() (state, dispatch.Session, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state, m.session, m.err
}

func (m *member) setErr(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.err = err
}

// managerAddrs returns the addresses of the managers, for gossip.
func (m *member) managerAddrs() []netip.Addr {
	st, _, _ := m.snapshot()
	var out []netip.Addr
	for _, mgr := range st.Managers {
		if a := m.gossipAddr(mgr); a.IsValid() {
			out = append(out, a)
		}
	}
	return out
}

// renew requests a new certificate: from this manager if it is the leader, otherwise from the
// leader.
func (m *member) renew(ctx context.Context, csr []byte) ([]byte, error) {
	for deadline := time.Now().Add(renewWait); ; {
		if mgr := m.manager.Load(); mgr != nil {
			if cert, err := mgr.server.Renew(ctx, csr); err == nil {
				return cert, nil
			}
		}
		// A short timeout, since this manager may become the leader meanwhile.
		attemptCtx, cancel := context.WithTimeout(ctx, renewTry)
		cert, err := m.client.Renew(attemptCtx, csr)
		cancel()
		retry := errdefs.IsUnavailable(err) || errors.Is(err, context.DeadlineExceeded)
		if !retry || ctx.Err() != nil || time.Now().After(deadline) {
			return cert, err
		}
	}
}

// runGossip runs gossip with the keys from the leader.
func (m *member) runGossip(ctx context.Context) error {
	ended := make(chan error, 1)
	var again <-chan time.Time // after gossip failed to start
	lastErr := ""              // its error
	for running := false; ; {
		select {
		case keys := <-m.keys:
			if err := m.gossip.Use(keys[0], keys[1:]...); err != nil {
				m.cfg.Log.Warn("cannot change the gossip key", "err", err)
				continue
			}
			if running {
				continue
			}
		case err := <-ended:
			if ctx.Err() != nil {
				return nil
			}
			if text := fmt.Sprint(err); text != lastErr { // log once: another node at the same address may hold the port for long
				m.cfg.Log.Warn("gossip failed, will retry; until then the loss of other nodes is detected late", "err", err)
				lastErr = text
			}
			running, again = false, time.After(gossipRetry)
			continue
		case <-again:
		case <-ctx.Done():
			if running {
				<-ended
			}
			return nil
		}
		running, again = true, nil
		go func() { ended <- m.gossipOnce(ctx) }()
	}
}

// watchLeader checks the session when gossip considers the leader dead. The node then finds the
// next leader without waiting for its timeout.
func (m *member) watchLeader(ctx context.Context) error {
	changed, stop := m.gossip.Watch()
	defer stop()
	for {
		select {
		case <-changed:
			if _, s, _ := m.snapshot(); slices.Contains(m.gossip.Dead(), s.Leader) {
				m.client.Check()
			}
		case <-ctx.Done():
			return nil
		}
	}
}
