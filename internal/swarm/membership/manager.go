package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	api "github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/inbound"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/manager/alerts"
	"github.com/skep-dev/skep/internal/manager/alerts/conditions"
	"github.com/skep-dev/skep/internal/manager/alerts/notify"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/manager/images"
	"github.com/skep-dev/skep/internal/manager/nodes"
	"github.com/skep-dev/skep/internal/manager/plugins"
	"github.com/skep-dev/skep/internal/manager/services/autoscale"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/leader"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/manager/volumes/moves"
	"github.com/skep-dev/skep/internal/manager/volumes/standby"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
)

// demotedGrace is how long a demoted manager keeps its Raft connections.
const demotedGrace = 5 * time.Second

// managerRetry is the delay before a manager that failed to start is started again.
const managerRetry = 2 * time.Second

// boot describes a new swarm, for its first leader.
type boot struct {
	lis     net.Listener // opened before anything was written
	entry   []store.Change
	state   *store.Frozen // state of a restored swarm; replaces the entry
	done    atomic.Bool
	founded chan struct{} // closed when the entry is in the log
}

// manager is the part of a member that only managers have.
type manager struct {
	m *member
	// founding means that this manager creates the swarm. It is not set if the manager was demoted
	// and promoted later.
	founding bool
	store    *store.Store
	raft     *raftlog.Log
	keys     *raftlog.Keys // of Raft
	opened   chan struct{} // closed when raft is set
	port     *clusterport.Port
	server   *dispatch.Server
	control  *control.API
	grants   *grants.API
	gateways *gateways.Checker
	data     *volumes.API
	moves    *moves.Loop
	standbys *standby.Loop
	images   *images.Tracker
	alerts   *alerts.API
	plugins  *plugins.API
	nodes    *nodes.API
	stacks   stackParts
	sender   *notify.Sender
	load     *autoscale.Load
	// noSwarmErr receives the error if a manager that becomes the only one finds no swarm in its log.
	noSwarmErr chan error
	// replacedBy receives the manager that announces to have replaced this swarm; capacity 1.
	replacedBy chan dispatch.Manager
}

// runManager runs the manager part while the certificate of this node has the role of a manager.
func (m *member) runManager(ctx context.Context) error {
	if st, _, _ := m.snapshot(); m.id.Peer().Role != api.NodeRoleManager && st.Joined != "" {
		m.cleanUpAfterDemotion() // in case the daemon stopped during a demotion
	} else if !m.forceNewCluster {
		m.checkDuplicateHost(ctx)
	}
	for ctx.Err() == nil {
		changed := m.id.Changed()
		if m.id.Peer().Role != api.NodeRoleManager {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		err := m.manage(ctx)
		if ctx.Err() != nil {
			return err
		}
		if m.id.Peer().Role != api.NodeRoleManager {
			m.cfg.Log.Info("this node was demoted")
			m.cleanUpAfterDemotion()
			continue
		}
		if m.boot != nil && !m.boot.done.Load() {
			return err // Init returns the error
		}
		if m.handleNewerState(ctx, err) || m.handleDamagedLog(ctx, err) {
			continue
		}
		m.setErr(err)
		m.cfg.Log.Error("manager stopped, will restart it", "err", err)
		select {
		case <-time.After(managerRetry):
		case <-ctx.Done():
		}
	}
	return nil
}

// cleanUpAfterDemotion removes files that only managers may have.
func (m *member) cleanUpAfterDemotion() {
	if err := m.keepLog(); err != nil {
		m.cfg.Log.Error("cannot move the Raft log of the replaced swarm; it stays until the daemon restarts", "err", err)
		return
	}
	m.update(func(s *state) { s.Joined, s.Former = "", nil })
	if err := wipeLog(m.cfg.Dir); err != nil {
		m.cfg.Log.Warn("cannot delete the Raft log of a demoted manager", "err", err)
	}
}

// manage runs the manager part until ctx ends or this node is demoted.
func (m *member) manage(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // ends with ctx
		for {
			changed := m.id.Changed() // before the check, so that no change is missed
			if m.id.Peer().Role != api.NodeRoleManager {
				cancel()
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}()
	mgr, err := m.newManager()
	if err != nil {
		return err
	}
	m.manager.Store(mgr)
	defer m.manager.Store(nil)
	if mgr.founding && !m.forceNewCluster {
		// Wake the watcher of swarm events now, so that the first objects of a new swarm cause events.
		select {
		case m.cfg.Founded <- struct{}{}:
		default: // nothing waits, or it is signalled already
		}
	}
	return mgr.run(ctx)
}

// newManager opens the log and creates the manager part.
func (m *member) newManager() (*manager, error) {
	st, _, _ := m.snapshot()
	lis, err := m.listen(st)
	if err != nil {
		return nil, fmt.Errorf("cluster port: %w", err)
	}
	mgr := &manager{m: m, founding: m.boot != nil && !m.boot.done.Load(), store: store.New(), opened: make(chan struct{}), noSwarmErr: make(chan error)}
	mgr.replacedBy = make(chan dispatch.Manager, 1)
	mgr.load = autoscale.NewLoad(mgr.store)
	mgr.images = &images.Tracker{Store: mgr.store, Ask: mgr.askForImages, Health: m.cfg.Health, Log: m.cfg.Log}
	mgr.port = clusterport.New(lis, m.id, clusterport.Guard{Raft: mgr.allowRaft, Known: mgr.knownAddrFunc()}, m.cfg.Log)
	if err := mgr.openLog(st); err != nil {
		return nil, errors.Join(err, lis.Close())
	}
	mgr.server, err = dispatch.New(dispatch.Config{
		Store: mgr.store, Identity: m.id, Propose: mgr.raft, Members: mgr.raft, Leader: mgr.raft.Leader,
		Control: func(ctx context.Context, name string, body []byte) ([]byte, error) {
			return mgr.control.Calls.Handle(ctx, name, body)
		},
		OnReplaced: func(by dispatch.Manager) { sendLatest(mgr.replacedBy, by) },
		Images:     mgr.images.Answer,
		Suspects:   m.gossip, Probe: m.probe, Load: mgr.load, Plugins: m.cfg.Plugins, Dial: m.cfg.Dial, Measured: m.cfg.Measured, Log: m.cfg.Log,
	})
	if err != nil {
		return nil, errors.Join(err, lis.Close())
	}
	mgr.control = control.New(mgr.store, mgr.raft, mgr, m.cfg.Log)
	mgr.control.Swarm.Identity, mgr.control.Usage.Source = m.id, mgr.server.Usage
	mgr.control.Nodes.DiskErrors = mgr.diskErrors
	mgr.control.Services.Rules.CheckTask = m.cfg.CheckTask
	mgr.control.Services.Registry = m.cfg.SealedRegistry
	mgr.grants = grants.New(mgr.control.Calls)
	mgr.gateways = gateways.NewChecker(gateways.New(mgr.control.Calls, mgr.control.Raft), m.cfg.Health)
	mgr.gateways.Tail = m.cfg.Tail
	mgr.gateways.AskNode = mgr.askNode
	mgr.moves = &moves.Loop{Store: mgr.store, Propose: mgr.raft.Propose, NewID: ident.New, Nodes: mgr.server.Connect, Log: m.cfg.Log}
	mgr.standbys = &standby.Loop{Store: mgr.store, Propose: mgr.raft.Propose, NewID: ident.New, Nodes: mgr.server.Connect, Log: m.cfg.Log}
	mgr.data = volumes.New(mgr.control.Calls, volumes.Config{
		Nodes: mgr.server.Connect, Restic: m.cfg.Restic, Progress: mgr.moves.Progress, Standbys: mgr.standbys,
	})
	mgr.moves.StandbyOf, mgr.standbys.Rules = mgr.standbys.NodeWith, volumes.StandbyRules(mgr.data)
	mgr.sender = &notify.Sender{Manager: m.cfg.Describe().Hostname, Send: mgr.deliver, Tail: m.cfg.Tail, Lines: m.cfg.Lines, Requests: m.cfg.Requests}
	mgr.alerts = alerts.New(mgr.control.Calls, mgr.problems(), mgr.sender)
	mgr.plugins = plugins.New(mgr.control.Calls)
	mgr.nodes = nodes.New(mgr.control.Calls, st.NodeID, mgr.control.Nodes.Get)
	mgr.nodes.Losses = mgr.data.Losses
	mgr.stacks = mgr.newStackParts()
	return mgr, nil
}

// listen returns the listener of the cluster port: the one in boot the first time, if any, and otherwise a new one.
func (m *member) listen(st state) (net.Listener, error) {
	if m.boot != nil && m.boot.lis != nil {
		lis := m.boot.lis
		m.boot.lis = nil
		return lis, nil
	}
	return m.cfg.Listen(st.Listen.String())
}

func (mgr *manager) openLog(st state) error {
	m := mgr.m
	keys, err := openKeys(m.cfg.Dir, m.id.Lock())
	if err != nil {
		return err
	}
	mgr.keys = keys
	// A forced new cluster keeps the unlock key, but resets the version of the cluster object that the key is from:
	// versions may repeat after the log was truncated.
	if key, _ := keys.Lock(); m.forceNewCluster {
		if err := keys.Relock(key, 0); err != nil {
			return err
		}
	}
	mgr.raft, err = raftlog.New(raftlog.Config{
		ID: st.NodeID, Addr: st.Advertise.String(), Dir: filepath.Join(m.cfg.Dir, dirRaft), Keys: keys, Store: mgr.store,
		Listener: mgr.port.Raft(), Admit: seal.NewGate(mgr.store).Admit, Prepare: mgr.migrate,
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return clusterport.DialRaft(ctx, m.cfg.Dial, m.id, addr, mgr.allowRaft)
		},
		Answers: func(ctx context.Context, addr string) bool {
			a, err := netip.ParseAddrPort(addr)
			return err != nil || m.answers(ctx, a) // an address that cannot be probed counts as alive
		},
		Tick: m.cfg.Tick, Health: m.cfg.Health, Measured: m.cfg.Measured, Log: m.cfg.Log, ForceNewCluster: m.forceNewCluster && mgr.founding,
		WasMember: st.Joined != "", Begin: mgr.restoredState(),
	})
	if err != nil {
		return err
	}
	close(mgr.opened)
	if mgr.founding && mgr.raft.Fresh() {
		return mgr.raft.Bootstrap()
	}
	return nil
}

// restoredState returns the initial state of a restored swarm, or nil.
func (mgr *manager) restoredState() *store.Frozen {
	if !mgr.founding {
		return nil
	}
	return mgr.m.boot.state
}

// allowRaft refuses managers that were demoted, because their certificates are still valid for a
// while. A manager that has just started knows only its last snapshot until it hears from the
// leader. It therefore accepts unknown managers and those with a certificate newer than their
// node's record. An expired certificate is accepted from members of the Raft group, since no certificate
// can be renewed without an election.
func (mgr *manager) allowRaft(p pki.Peer) error {
	if mgr.isFormer(p.NodeID) {
		return errs.Deniedf("node %s was a manager before this swarm was restored or forced anew", p.NodeID)
	}
	v := mgr.store.View()
	if c := v.Cluster(); c != nil {
		if _, removed := c.RemovedNodes[p.NodeID]; removed {
			return errs.Deniedf("node %s was removed from the swarm", p.NodeID)
		}
	}
	n := v.Node(p.NodeID)
	if p.Expired && !mgr.inGroup(p.NodeID) {
		return errs.Deniedf("the certificate of node %s has ended, and it is no manager known here", p.NodeID)
	}
	if n != nil && dispatch.CertificateRole(n) != api.NodeRoleManager && !p.Issued.After(n.UpdatedAt) {
		return errs.Deniedf("node %s is not a manager any more", p.NodeID)
	}
	return nil
}

// closeDemoted closes the Raft connections of managers that were demoted or removed. It waits
// demotedGrace after the change, and until the store is complete: while the log is replayed, the
// current leader may appear as a worker.
func (mgr *manager) closeDemoted(ctx context.Context) error {
	changed, stop := mgr.store.Watch(store.KindNode, store.KindCluster)
	defer stop()
	recheckAfterChanges(ctx, changed, mgr.raft.Complete, mgr.port.Recheck)
	return nil
}

// recheckAfterChanges calls recheck after each change. It first waits for demotedGrace, and repeats the wait until
// complete returns nil.
func recheckAfterChanges(ctx context.Context, changed <-chan struct{}, complete func() error, recheck func()) {
	for {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
		for due := false; !due; due = complete() == nil {
			if poll.Sleep(ctx, demotedGrace) != nil {
				return
			}
		}
		recheck()
	}
}

// knownAddrFunc returns a function that reports whether an address is that of any node of the swarm.
func (mgr *manager) knownAddrFunc() func(netip.Addr) bool {
	var (
		mu          sync.Mutex
		cachedNodes []*cluster.Node // the list for which addrs was computed
		addrs       map[netip.Addr]bool
	)
	return func(a netip.Addr) bool {
		mu.Lock()
		defer mu.Unlock()
		// The store returns the same slice until a node changes.
		if nodes := mgr.store.View().Nodes(); len(nodes) != len(cachedNodes) || len(nodes) > 0 && &nodes[0] != &cachedNodes[0] {
			cachedNodes, addrs = nodes, make(map[netip.Addr]bool, len(nodes))
			for _, n := range nodes {
				if a, err := netip.ParseAddr(n.Status.Addr); err == nil {
					addrs[inbound.Host(a)] = true
				}
			}
		}
		return addrs[a]
	}
}

// inGroup reports whether a node is a member of the Raft group according to the log, even before
// there is a leader.
func (mgr *manager) inGroup(nodeID string) bool {
	select {
	case <-mgr.opened:
		return slices.ContainsFunc(mgr.raft.Members(), func(m raftlog.Member) bool { return m.ID == nodeID })
	default:
		return false // Raft is starting and will retry
	}
}

// probe reports whether the host of a node answers.
func (m *member) probe(ctx context.Context, n *cluster.Node) bool {
	a, err := netip.ParseAddr(n.Status.Addr)
	if err != nil || n.Tunnel.Key != "" && !n.Tunnel.Endpoint.IsValid() {
		return true // unknown; a node behind NAT cannot be probed
	}
	return m.answers(ctx, netip.AddrPortFrom(a, cmp.Or(n.Tunnel.Endpoint.Port(), DefaultPort)))
}

// run runs the manager part. The port is closed last, so that the leadership can be transferred.
func (mgr *manager) run(ctx context.Context) error {
	m := mgr.m
	portCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	var serving errgroup.Group
	serving.Go(func() error { return mgr.port.Run(portCtx) })
	serving.Go(func() error { return mgr.server.Run(portCtx, mgr.port) })

	g, ctx := errgroup.WithContext(ctx)
	group := leader.Group{Leadership: mgr.raft.Leadership(), StepDown: mgr.raft.StepDown, Log: m.cfg.Log}
	g.Go(func() error { return mgr.raft.Run(ctx) })
	g.Go(func() error { return group.Run(ctx, mgr.loops()...) })
	g.Go(func() error { return mgr.joinGroup(ctx) })
	g.Go(func() error { return mgr.followSpec(ctx) })
	g.Go(func() error { return mgr.closeDemoted(ctx) })
	g.Go(func() error { return mgr.reportUnreachable(ctx) })
	g.Go(func() error { return mgr.alertLeaderless(ctx) })
	g.Go(func() error { return mgr.reportFormerManagers(ctx) })
	g.Go(func() error { return mgr.reportReplaced(ctx) })
	g.Go(func() error {
		return (&conditions.Loop{
			Store: mgr.store, Complete: mgr.raft.Complete, Health: m.cfg.Health, Gateways: mgr.gateways.Conditions, GatewaysChanged: mgr.gateways.Changed(),
			Standbys: mgr.standbys.Conditions,
		}).Run(ctx)
	})
	g.Go(func() error {
		select {
		case err := <-mgr.noSwarmErr:
			return err
		case <-ctx.Done():
			return nil
		}
	})
	err := g.Wait()
	stop()
	return errors.Join(err, serving.Wait())
}

// newToken returns a join token for a root certificate in PEM that package control has validated.
func newToken(cert []byte) string {
	root, err := pki.ParseRoot(cert, nil)
	if err != nil {
		return ""
	}
	return pki.NewToken(root)
}

// writeFirstEntry writes the first entry of a new swarm, or of a forced new cluster. It is
// a control loop and runs until this manager stops leading.
func (mgr *manager) writeFirstEntry(ctx context.Context) error {
	m := mgr.m
	if !m.boot.done.Load() { // it may have been written in an earlier term
		entry := m.boot.entry
		switch v := mgr.store.View(); {
		case m.forceNewCluster && v.Cluster() == nil:
			select {
			case mgr.noSwarmErr <- &raftlog.DamagedError{Dir: filepath.Join(m.cfg.Dir, dirRaft), Err: errors.New("the swarm's first entry is not in it")}:
			case <-ctx.Done():
			}
			<-ctx.Done()
			return nil
		case m.forceNewCluster:
			st, _, _ := m.snapshot()
			entry = markReplaced(control.ForceNewCluster(v, st.NodeID, st.Advertise.String()))
		case v.Cluster() != nil:
			entry = nil // an earlier attempt succeeded
		}
		if len(entry) > 0 {
			if err := mgr.raft.Propose(ctx, entry...); err != nil {
				return err
			}
		}
		m.boot.state = nil // it is in the log now
		m.boot.done.Store(true)
		close(m.boot.founded)
	}
	<-ctx.Done()
	return nil
}

// joinGroup keeps this manager in the Raft group with its current address.
func (mgr *manager) joinGroup(ctx context.Context) error {
	m := mgr.m
	if mgr.founding {
		m.update(func(s *state) { s.Joined = s.Advertise.String() })
	}
	for failed := false; ; {
		var again <-chan time.Time
		err := mgr.join(ctx, failed)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			m.setErr(err)
			if !failed {
				m.cfg.Log.Warn("cannot join the Raft group, will retry", "err", err)
			}
			again = time.After(managerRetry)
		case failed:
			m.cfg.Log.Info("joined the Raft group")
		}
		failed = err != nil
		select {
		case <-m.sessionChanged:
		case <-again:
		case <-ctx.Done():
			return nil
		}
	}
}

// join asks the leader to add this manager to the Raft group, unless it is a member with this
// address. The leader's information counts, not the local one: the manager may have been demoted
// and promoted again, or a copy of it at another address may have been the manager. After
// a failed attempt it asks in any case, because the leader lists a manager before it has a vote.
func (mgr *manager) join(ctx context.Context, failed bool) error {
	m := mgr.m
	st, session, _ := m.snapshot()
	addr := st.Advertise.String()
	listed := session.Role != api.NodeRoleManager || // also true before the leader has said that this node is a manager
		slices.Contains(session.Managers, dispatch.Manager{NodeID: st.NodeID, Addr: addr})
	if st.Joined == addr && listed && !failed {
		return nil
	}
	if err := m.client.JoinRaft(ctx, addr); err != nil {
		return fmt.Errorf("joining the managers: %w", err)
	}
	m.update(func(s *state) { s.Joined = addr })
	return nil
}

// followSpec applies the settings of the swarm for snapshots and for autolock.
func (mgr *manager) followSpec(ctx context.Context) error {
	changed, stop := mgr.store.Watch(store.KindCluster)
	defer stop()
	var applied raftlog.Limits
	loggedErr := ""
	for {
		var again <-chan time.Time
		if c := mgr.store.View().Cluster(); c != nil && c.Spec != nil {
			if limits := limitsOf(c.Spec); limits != applied {
				applied = limits
				if err := mgr.raft.SetLimits(limits); err != nil {
					mgr.m.cfg.Log.Warn("cannot change the limits of the Raft log", "err", err)
				}
			}
			done, err := mgr.followLock(c)
			if err != nil && err.Error() != loggedErr {
				loggedErr = err.Error()
				mgr.m.cfg.Log.Warn("cannot encrypt all files of this manager with the unlock key, will retry", "err", err)
			}
			if !done {
				again = time.After(managerRetry)
			}
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
			return nil
		}
	}
}

func limitsOf(s *api.Spec) raftlog.Limits {
	to := raftlog.Limits{SnapshotEvery: s.Raft.SnapshotInterval, Trailing: s.Raft.LogEntriesForSlowFollowers}
	if k := s.Raft.KeepOldSnapshots; k != nil {
		to.KeepOld = *k
	}
	return to
}
