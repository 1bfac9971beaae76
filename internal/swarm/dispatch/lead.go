package dispatch

import (
	"bytes"
	"context"
	"encoding/base64"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/assign"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/telemetry/history"
)

// Timeouts and intervals. Those of heartbeats are Docker's.
const (
	defaultPeriod   = cluster.DefaultHeartbeatPeriod
	missedPeriods   = 3 // without a heartbeat, after which a node is down
	gracePeriods    = 6 // replaces missedPeriods after a change of leader, and for new nodes
	registerWindow  = 8 * time.Second
	maxRegistered   = 3                // sessions that a node may open within registerWindow
	holdTime        = 10 * time.Second // how long the stop of a task waits for nodes that do not acknowledge it
	leaveTime       = 3 * time.Second  // the same for a node that leaves
	probeAgain      = time.Second      // between the probes of a suspected node
	messageDown     = "heartbeat failure"
	messageLeft     = cluster.NodeLeft
	messageHalted   = cluster.NodeHalted
	messageLost     = cluster.NodeLost
	planShare       = 4                      // planning takes at most 1/planShare of the time
	firstIdle       = 250 * time.Microsecond // lower bound of lead.idle, unless that is zero
	longestIdle     = 10 * time.Millisecond  // upper bound of lead.idle
	sendPause       = 200 * time.Microsecond // delay of the next pass for each node that was sent something
	longestInterval = time.Hour              // initial deadline of a node that is known to be down
	renewalShare    = 100 * time.Millisecond // for each node, when all nodes renew their certificates
	checkInterval   = time.Second            // a longer gap between checks means that this process was suspended
)

// lead is the state of the leader, for as long as this manager leads. The goroutine of run owns
// all maps. Other goroutines use do.
type lead struct {
	srv    *Server
	writer *writer
	plan   *assign.Planner
	in     chan func()
	done   chan struct{} // closed when the manager stops leading

	shared     *Session // the same for every node, except role and availability
	swarm      *cluster.Cluster
	issuer     []byte        // key that signs certificates, from swarm; see Session
	spread     time.Duration // see Session
	sessions   map[string]*session
	nodes      map[string]*liveness
	holds      map[string]*hold // by task id
	holding    []*hold          // holds that are not released yet
	lastReturn time.Time        // when the last node reconnected after the change of leader
	probes     chan probeResult
	passDue    bool          // assignments must be computed again
	nextPass   time.Time     // earliest time of the next pass
	idle       time.Duration // delay of the next pass; grows while passes change nothing
	checkAt    time.Time     // no deadline is earlier
	raising    bool          // a change of the state's format is being proposed
	usage      *history.Swarm
	reports    health.Reports
}

// liveness is what the leader knows about the connection of a node.
type liveness struct {
	until      time.Time // deadline of the next heartbeat
	heard      time.Time // time of the node's last message
	down       bool
	unknown    bool        // the node has not connected since the change of leader
	registered []time.Time // when it opened sessions, within registerWindow
	probing    bool        // a probe of its host is running
	probeAfter time.Time   // time of the next probe; zero if none is planned
	run        string      // Run of the daemon that has, or last had, the session; see Hello
	former     string      // the run before a restart, which was at restarted
	restarted  time.Time
	rival      string // another run that asks for the session, since rivalSince
	rivalSince time.Time
	rivalSeen  time.Time // last request of a refused host; zero if there is none
	leaves     time.Time // the node announced that it leaves; it gets no session until then
}

type probeResult struct {
	node  string
	since time.Time // when the probe began
	alive bool
}

// Lead serves the sessions until ctx ends or this manager stops leading.
func (s *Server) Lead(ctx context.Context) error {
	l := &lead{
		srv: s, writer: newWriter(s.Store, s.Propose, s.Measured, s.Log), plan: assign.New(s.codec.Encode),
		in: make(chan func()), done: make(chan struct{}), probes: make(chan probeResult),
		sessions: map[string]*session{}, nodes: map[string]*liveness{}, holds: map[string]*hold{}, usage: history.NewSwarm(),
	}
	l.countEnded(time.Now())
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return l.writer.run(ctx) })
	g.Go(func() error { return l.run(ctx, g) })
	return g.Wait()
}

func (l *lead) run(ctx context.Context, g *errgroup.Group) error {
	// Configs are not watched: they exist before tasks refer to them, and their content never
	// changes.
	changed, stop := l.srv.Store.Watch(store.KindCluster, store.KindNode, store.KindService, store.KindTask, store.KindNetwork, store.KindSecret,
		store.KindVolume, store.KindLocalVolume, store.KindGatewayFile, store.KindPlugin, store.KindStack)
	defer stop()
	for l.srv.Store.View().Cluster() == nil { // until a new swarm is in the log, it would refuse its first node
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
	suspects, stopSuspects := l.srv.watchSuspects()
	defer stopSuspects()
	l.startGracePeriod(time.Now())
	l.pass()
	l.srv.lead.Store(l)
	defer close(l.done)
	defer l.srv.lead.Store(nil)
	l.probeSuspects(ctx, g, time.Now())
	l.checkAt = time.Now()
	for {
		wake := changed
		if l.passDue {
			wake = nil // a pass is due anyway
		}
		timer := time.NewTimer(l.wait())
		select {
		case <-ctx.Done():
			timer.Stop()
			return nil
		case <-wake:
			l.passDue = true
		case <-suspects:
			l.probeSuspects(ctx, g, time.Now())
			l.releaseHolds(time.Now())
		case f := <-l.in:
			f()
		case p := <-l.probes:
			l.handleProbe(p)
		case <-timer.C:
		}
		timer.Stop()
		if now := time.Now(); !now.Before(l.checkAt) {
			l.extendDeadlines(now.Sub(l.checkAt))
			l.tick(ctx, g, now)
			l.noteRuns(now)
			l.checkAt = l.nextCheck(now)
		}
		if l.passDue && !time.Now().Before(l.nextPass) {
			select {
			case <-changed: // the next pass includes this change
			default:
			}
			l.pass()
		}
	}
}

// do runs f in the goroutine of run and waits for it.
func (l *lead) do(ctx context.Context, f func()) error {
	done := make(chan struct{})
	select {
	case l.in <- func() { defer close(done); f() }:
	case <-l.done:
		return errs.ErrNotLeader
	case <-ctx.Done():
		return ctx.Err()
	}
	<-done
	return nil
}

// startGracePeriod gives every node that is not known to be down time to find the new leader.
// Until then its state is unknown.
func (l *lead) startGracePeriod(now time.Time) {
	for _, n := range l.srv.Store.View().Nodes() {
		li := &liveness{down: true, until: now.Add(longestInterval)}
		l.nodes[n.ID] = li
		if n.Rival != "" {
			li.rivalSeen = now
		}
		if n.Status.State == swarm.NodeStateDown {
			continue
		}
		li.until, li.down, li.unknown = now.Add(gracePeriods*l.period()), false, true
		l.srv.Store.ObserveNode(n.ID, cluster.NodeStatus{
			State: swarm.NodeStateUnknown, Message: "node moved to \"unknown\" state due to leadership change in cluster",
			Addr: n.Status.Addr, Since: now,
		})
	}
}

// period returns the heartbeat period.
func (l *lead) period() time.Duration { return l.srv.Store.View().Cluster().HeartbeatPeriod() }

// pass computes all assignments and queues the changes in the sessions.
func (l *lead) pass() {
	start := time.Now()
	l.passDue = false
	v := l.srv.Store.View()
	if err := l.plan.Plan(v, func(t *cluster.Task) bool { return l.hold(t, start) }); err != nil {
		l.srv.Log.Error("cannot compute the assignments of nodes", "err", err)
	}
	l.removeDeleted(v)
	period, sent := l.period(), 0
	l.shareInfo(v, period)
	for _, n := range v.Nodes() {
		if l.nodes[n.ID] == nil {
			l.nodes[n.ID] = &liveness{until: start.Add(gracePeriods * period)}
			l.checkBy(l.nodes[n.ID].until)
		}
		if sess := l.sessions[n.ID]; sess != nil && l.sendChanges(sess, n) {
			sent++
		}
	}
	l.releaseHolds(start)
	l.delayNextPass(start, sent)
}

// shareInfo updates what is sent to every node about the swarm.
func (l *lead) shareInfo(v store.View, period time.Duration) {
	all := &Session{
		Period: period, Managers: Managers(v), Leader: l.srv.Identity.Peer().NodeID, GossipKey: l.srv.GossipKey(v.Cluster()),
		Format: store.Format,
	}
	if c := v.Cluster(); c != nil {
		for _, key := range [][]byte{c.Gossip.Next, c.Gossip.Last} {
			if key != nil {
				all.GossipToo = append(all.GossipToo, key)
			}
		}
		if c != l.swarm { // parses keys only after a change
			signing, _, _ := c.RootCA.Signing()
			l.swarm, l.issuer, l.spread = c, pki.PublicKey(signing), time.Duration(len(v.Nodes()))*renewalShare
		}
		all.Root, all.Issuer, all.Spread = c.RootCA.Cert, l.issuer, l.spread
	}
	if l.srv.Load != nil {
		all.Sampled = l.srv.Load.Sampled(v)
	}
	for _, p := range store.Plugins.List(v) {
		all.Plugins = append(all.Plugins, p.WantedPlugin)
	}
	for _, n := range v.Nodes() {
		if all.Reboot == nil && n.RebootOrdered() {
			all.Reboot = &nodeapi.RebootOrder{NodeID: n.ID, BootID: n.Reboot.BootID}
		}
	}
	if l.shared == nil || !reflect.DeepEqual(all, l.shared) {
		l.shared = all
	}
}

// sendChanges queues what has changed for a node, and reports whether its assignments have. A new
// node gets nothing until its name is in the log, so that users can see every node that runs
// tasks.
func (l *lead) sendChanges(sess *session, n *cluster.Node) bool {
	if n.Description == nil {
		return false
	}
	role, sampled := CertificateRole(n), l.sampledOn(n.ID)
	// The node gets a new Session message if the shared part or one of its own parts has changed.
	if sess.sentInfo != l.shared || sess.role != role || sess.avail != n.Spec.Availability || !slices.Equal(sess.sampled, sampled) {
		info := *l.shared
		info.Role, info.Availability = role, n.Spec.Availability
		if len(info.Sampled) > maxSampled {
			info.Sampled = sampled
		}
		sess.sentInfo, sess.role, sess.avail, sess.sampled = l.shared, role, n.Spec.Availability, sampled
		sess.put(func() { sess.info = &info })
	}
	if sess.tooOld() {
		return false
	}
	items, complete := l.plan.Next(n.ID, &sess.cur)
	if !complete && len(items) == 0 {
		return false
	}
	if !sess.add(items, complete, l.plan.Pass()) {
		sess.close(errSlow)
	}
	return true
}

// delayNextPass sets the earliest time of the next pass. sent is the number of nodes that this
// pass changed. If passes change nothing, as in a burst of writes that concern no node, they
// become rarer.
func (l *lead) delayNextPass(start time.Time, sent int) {
	now := time.Now()
	// The backoff ends if this pass has changed something, or if it came after a quiet period.
	if sent > 0 || start.Sub(l.nextPass) > longestIdle {
		l.idle = 0
	} else {
		l.idle = min(longestIdle, max(firstIdle, 2*l.idle))
	}
	l.nextPass = now.Add(max(l.idle, (planShare-1)*now.Sub(start)) + time.Duration(sent)*sendPause)
}

// removeDeleted removes the state of nodes and tasks that do not exist any more.
func (l *lead) removeDeleted(v store.View) {
	for id, sess := range l.sessions {
		if v.Node(id) == nil {
			sess.close(errs.Deniedf("node %s was removed from the swarm", id))
			delete(l.sessions, id)
		}
	}
	for id := range l.nodes {
		if v.Node(id) == nil {
			delete(l.nodes, id)
		}
	}
	for id := range l.holds {
		if t := v.Task(id); t == nil || t.Status.State != cluster.StateRunning || t.Desired <= cluster.StateRunning {
			delete(l.holds, id)
		}
	}
}

// CertificateRole returns the role for the certificate of a node. A manager that was demoted keeps
// its role until it has left the Raft group.
func CertificateRole(n *cluster.Node) swarm.NodeRole {
	if n.Spec.Role == swarm.NodeRoleManager || n.Manager != nil {
		return swarm.NodeRoleManager
	}
	return swarm.NodeRoleWorker
}

// Managers returns the members of the Raft group according to a state.
func Managers(v store.View) []Manager {
	var out []Manager
	for _, n := range v.Nodes() {
		if n.Manager != nil {
			out = append(out, Manager{NodeID: n.ID, Addr: n.Manager.Addr})
		}
	}
	return out
}

// register adds the session of a node. It replaces an earlier session.
func (l *lead) register(ctx context.Context, sess *session, hello *Hello) error {
	var err error
	if derr := l.do(ctx, func() { err = l.admit(sess, hello, time.Now()) }); derr != nil {
		return derr
	}
	return err
}

// admit is register in the goroutine of run. It returns an error if the node may not have a session now.
func (l *lead) admit(sess *session, hello *Hello, now time.Time) error {
	n := l.srv.Store.View().Node(sess.node)
	if n == nil {
		return errs.NotFoundf("node %s not found", sess.node)
	}
	sess.supportedFormat = max(hello.SupportedFormat, store.InitialFormat)
	if joins := n.Description == nil; joins && sess.tooOld() {
		return tooOldError(hello.Description.Hostname)
	}
	if err := l.checkTunnel(sess, hello); err != nil {
		return err
	}
	li := l.nodes[sess.node]
	if li == nil {
		li = &liveness{}
		l.nodes[sess.node] = li
	}
	if err := l.claim(sess, n, li, hello, now); err != nil {
		return err
	}
	if now.Before(li.leaves) {
		return errs.Unavailablef("node %s is leaving or shutting down", sess.node)
	}
	li.registered = slices.DeleteFunc(li.registered, func(t time.Time) bool { return now.Sub(t) >= registerWindow })
	if len(li.registered) >= maxRegistered {
		return errs.Unavailablef("attempted registration rate limit exceeded: node %s registered %d times within %v",
			sess.node, len(li.registered), registerWindow)
	}
	li.registered = append(li.registered, now)
	l.checkBy(now.Add(missedPeriods * l.period()))
	if old := l.sessions[sess.node]; old != nil {
		old.close(errs.Conflictf("node %s opened another session", sess.node))
	}
	if li.unknown {
		l.lastReturn = now
	}
	l.sessions[sess.node] = sess
	l.markAlive(sess.node)
	// The zero status removes the state "unknown" that startGracePeriod has set.
	l.srv.Store.ObserveNode(sess.node, cluster.NodeStatus{})
	l.writer.node(sess.node, l.registration(sess, hello, now))
	l.noteRun(n, now)
	l.sendChanges(sess, n) // sends the last pass; the next one tells other nodes about this one
	l.passDue = true
	return nil
}

// checkTunnel refuses a node without a valid WireGuard key of its own if the swarm has an underlay, since other nodes
// could not reach it. It also changes hello: with an underlay it sets the node's addresses, and without one it clears
// Tunnel.
func (l *lead) checkTunnel(sess *session, hello *Hello) error {
	v := l.srv.Store.View()
	c := v.Cluster()
	if c == nil {
		return ErrNoLeader
	}
	if on, err := cluster.Underlay(c.Spec); !on || err != nil {
		hello.Tunnel = cluster.Tunnel{}
		return err
	}
	key, err := base64.StdEncoding.DecodeString(hello.Tunnel.Key)
	if err != nil || len(key) != 32 || len(hello.Tunnel.Key) != base64.StdEncoding.EncodedLen(32) { // DecodeString ignores line breaks
		return errdefs.ErrFailedPrecondition.WithMessage(
			"the hosts of this swarm talk through WireGuard, and this one has no end of it: its log says why")
	}
	for _, n := range v.Nodes() {
		if n.ID != sess.node && n.Tunnel.Key == hello.Tunnel.Key { // WireGuard would send the traffic of that node here
			return errdefs.ErrPermissionDenied.WithMessage("this host shows the WireGuard key of another one")
		}
	}
	hello.DataAddr = cluster.TunnelAddr(c.ID, sess.node)
	if seen := parseHost(sess.addr); hello.From.IsValid() && hello.From != seen { // the node is behind NAT
		hello.Addr, hello.Tunnel.Endpoint = seen, netip.AddrPort{}
	}
	return nil
}

// registration returns the change to the record of a node when it connects or sends a new Hello. It also stores a valid
// PortOffset in sess, and the node's conditions.
func (l *lead) registration(sess *session, hello *Hello, now time.Time) nodeEdit {
	l.reports.Put(sess.node, hello.Conditions, now)
	subnets := l.srv.Store.View().Cluster().InPools(hello.HostSubnets)
	public := cluster.PublicAddrs(hello.PublicAddrs)
	if cluster.ValidPortOffset(hello.PortOffset) {
		sess.offset.Store(uint32(hello.PortOffset))
	}
	return func(n *cluster.Node) bool {
		old := *n
		addr := hello.Addr
		if !addr.IsValid() {
			addr = parseHost(sess.addr)
		}
		n.Role, n.Description, n.DataAddr, n.ESP = sess.peer.Role, hello.Description, hello.DataAddr, validKey(hello.ESP)
		n.Replaced = n.Replaced && n.Role != n.Spec.Role // cleared when its certificate has the role of its spec
		certChanged := noteCertificate(n, sess)
		n.SupportedFormat = sess.supportedFormat
		n.PortOffset, n.HostSubnets, n.Disk = uint16(sess.offset.Load()), subnets, fitDisk(hello.Disk)
		n.WireGuard, n.PublicAddrs = validKey(hello.WireGuard), public
		if n.Boot = hello.Boot; n.Boot.Outdated && (!old.Boot.Outdated || n.Boot.ID != old.Boot.ID) {
			n.OutdatedSince = now.UTC()
		}
		if n.Boot.Started != old.Boot.Started && old.Description != nil { // not a boot before it joined
			n.BootedAt = bootTime(n.Boot.Start, old.BootedAt, now)
		}
		n.Boot.ID, n.Boot.Err = printable(n.Boot.ID), printable(n.Boot.Err)
		if !n.DataAddr.IsValid() {
			n.DataAddr = addr
		}
		n.Tunnel = hello.Tunnel
		if n.Status.State != swarm.NodeStateReady || n.Status.Addr != addr.String() {
			n.Status = cluster.NodeStatus{State: swarm.NodeStateReady, Addr: addr.String(), Since: now}
		}
		return certChanged || n.Replaced != old.Replaced || n.Role != old.Role || n.DataAddr != old.DataAddr || n.SupportedFormat != old.SupportedFormat ||
			n.PortOffset != old.PortOffset || n.Tunnel != old.Tunnel || n.Status != old.Status || n.Disk != old.Disk || n.Boot != old.Boot ||
			!bytes.Equal(n.ESP, old.ESP) || !bytes.Equal(n.WireGuard, old.WireGuard) || !slices.Equal(n.PublicAddrs, old.PublicAddrs) ||
			!slices.Equal(n.HostSubnets, old.HostSubnets) || !reflect.DeepEqual(n.Description, old.Description)
	}
}

// validKey returns key if it has the length of an X25519 key, and otherwise nil.
func validKey(key []byte) []byte {
	if len(key) != 32 {
		return nil
	}
	return key
}

// parseHost returns the IP address in HOST:PORT, or zero if that is invalid.
func parseHost(hostport string) netip.Addr {
	ap, err := netip.ParseAddrPort(hostport)
	if err != nil {
		return netip.Addr{}
	}
	return ap.Addr().Unmap()
}

// unregister removes a session that has ended. The node is not down until its heartbeat is
// overdue.
func (l *lead) unregister(sess *session) {
	_ = l.do(context.Background(), func() { // an error means that this manager does not lead any more
		if l.sessions[sess.node] == sess {
			delete(l.sessions, sess.node)
			l.releaseHolds(time.Now())
		}
	})
}

// markAlive extends the heartbeat deadline of a node.
func (l *lead) markAlive(node string) {
	if li := l.nodes[node]; li != nil && l.sessions[node] != nil {
		now := time.Now()
		li.heard, li.until = now, now.Add(missedPeriods*l.period())
		li.down, li.unknown = false, false
	}
}

// checkBy makes sure that the next check is not after t.
func (l *lead) checkBy(t time.Time) {
	if t.Before(l.checkAt) {
		l.checkAt = t
	}
}

// wait returns the time until the next pass or check.
func (l *lead) wait() time.Duration {
	until := l.checkAt
	if l.passDue && l.nextPass.Before(until) {
		until = l.nextPass
	}
	return max(0, time.Until(until))
}

// nextCheck returns the earliest deadline. Later heartbeats move deadlines away, which makes a
// check too early at worst. Whatever sets an earlier deadline calls checkBy.
func (l *lead) nextCheck(now time.Time) time.Time {
	next := now.Add(checkInterval)
	earlier := func(t time.Time) {
		if t.Before(next) {
			next = t
		}
	}
	for _, li := range l.nodes {
		if li.down {
			continue
		}
		earlier(li.until)
		if !li.probeAfter.IsZero() && !li.probing {
			earlier(li.probeAfter)
		}
	}
	for _, h := range l.holding {
		earlier(h.until)
	}
	return next
}

// bootTime returns the time at which a node says that it has booted. It returns now instead if that time is not between
// lastBoot and now or is more than a day ago, since the node's clock is then probably wrong.
func bootTime(s cluster.Start, lastBoot, now time.Time) time.Time {
	if at := time.Unix(s.Started, 0); at.After(lastBoot) && at.Before(now) && now.Sub(at) < 24*time.Hour {
		return at.UTC()
	}
	return now.UTC()
}
