// Package membership manages the membership of this host in a swarm: creating a swarm, joining,
// leaving, changes of the role, and restarts. It connects the other parts: the session, the agent
// and gossip on every node; the log, the store, the control loops and package control on managers.
// It makes no decisions about services. The daemon creates one Node and runs it.
package membership

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/manager/alerts/notify"
	"github.com/skep-dev/skep/internal/manager/services/follow"
	"github.com/skep-dev/skep/internal/manager/services/hooks"
	"github.com/skep-dev/skep/internal/manager/stacks/gitdeploy"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/volumes/clustervolumes"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/swarm/gossip"
	"github.com/skep-dev/skep/internal/telemetry/counters"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/telemetry/history"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// Agent runs the tasks of the node; see package agent. Run and Leave are never called at the same
// time.
type Agent interface {
	dispatch.Agent
	// Run continues the tasks found on disk and runs until ctx ends.
	Run(ctx context.Context) error
	// Connected tells the agent whether this node has a session with a manager. It must not block.
	Connected(yes bool)
	// Leave removes all tasks and networks of the swarm from the host.
	Leave(ctx context.Context) error
}

// Config configures a Node. Fields are required unless they are marked as optional.
type Config struct {
	// Dir is the directory for the state, <data-root>/swarm.
	Dir string
	// NewAgent creates the agent of the node with this id.
	NewAgent func(nodeID string) Agent
	// Describe describes this host. It is called for each new session.
	Describe func() api.NodeDescription
	// Redescribe signals that the result of Describe has changed, so that it is sent before the next heartbeat. Optional.
	Redescribe <-chan struct{}
	// DataPath returns PortOffset, ESP and WireGuard of this host; see cluster.Node. Optional.
	DataPath func() (portOffset uint16, esp, wireGuard []byte)
	// HostSubnets returns the addresses and routes of this host; see cluster.Node. Optional.
	HostSubnets func() ([]netip.Prefix, error)
	// PublicAddrs returns the public addresses of this host without I/O; see cluster.Node. Optional.
	PublicAddrs func() []netip.Addr
	// Disk returns the state of this host's disk. Optional.
	Disk func() cluster.DiskState
	// Rebooter lets the swarm reboot this host. Optional.
	Rebooter Rebooter
	// Streams handles requests from managers, by kind ("logs"). Optional.
	Streams map[string]dispatch.StreamHandler
	// Accept takes over connections from managers, by kind. Optional.
	Accept map[string]func(net.Conn)
	// AcceptPeer takes over a connection from any other node. Optional.
	AcceptPeer func(conn net.Conn, nodeID string)
	// Plugins calls secret plugins. Optional.
	Plugins dispatch.Plugins
	// WantPlugins is called with the managed plugins that every node has. It must not block. Optional.
	WantPlugins func([]cluster.WantedPlugin)
	// Volumes calls CSI plugins for cluster volumes. Optional.
	Volumes clustervolumes.Plugins
	// Registry is asked for new versions of the images that services follow. Optional.
	Registry follow.Registry
	// SealedRegistry is asked about the new images of sealed stacks. Optional.
	SealedRegistry seal.Registry
	// RunJob runs the jobs of stacks that follow git or expire. It is only needed if there are such.
	RunJob gitdeploy.RunJob
	// ListBranches polls repositories. If it is nil, git.List does.
	ListBranches func(context.Context, cluster.GitAccess) (git.Branches, error)
	// Permit checks what the leader writes for the client of a revision.
	Permit revisions.Permit
	// CopyFiles is that of stacks.Config.
	CopyFiles func(ctx context.Context, ref, stack string) (string, error)
	// Tail reads the logs of commands around updates that have failed. Optional.
	Tail hooks.Tail
	// Lines reads the logs of tasks for messages about sites. Optional.
	Lines notify.Lines
	// Requests searches the failed requests for the same messages. Optional.
	Requests notify.Requests
	// Restic runs restic for the backups of the swarm. Without it, the swarm must have no backup target.
	Restic *restic.Runner
	// Connected is called when a session has begun. It must not block. Optional.
	Connected func()
	// CheckTask returns the errors with which every node would reject a task. Optional.
	CheckTask func(*api.TaskSpec) []error
	// Founded is signalled when this node has created a swarm and its state can be read, before
	// Init returns. Its capacity must be 1. Optional.
	Founded chan<- struct{}
	// DefaultAdvertise is the daemon's option --swarm-default-advertise-addr. Optional.
	DefaultAdvertise string
	// Host, Listen, Dial, DialOther, Gossip and Answers replace the real machine in tests.
	Host      Host
	Listen    func(addr string) (net.Listener, error)
	Dial      clusterport.Dialer
	DialOther func(ctx context.Context, network, addr string) (net.Conn, error) // connects to receivers of alerts
	Gossip    gossip.NewTransport
	Answers   func(ctx context.Context, host netip.AddrPort) bool
	// Underlay sets up this host's WireGuard interface for the underlay, if necessary, and returns
	// its public key. Without it the host cannot be in a swarm with an underlay. Optional.
	Underlay func(addr netip.Addr, port uint16) (key string, err error)
	// Tick is described in raftlog.Config. 0 means its default.
	Tick     time.Duration
	Health   *health.Board
	Measured *counters.Set
	// Usage measures this host and its containers. Optional.
	Usage *history.Recorder
	// Traffic has the requests to services on this host. Optional.
	Traffic *traffic.Node
	Log     *slog.Logger
}

// ErrStarting is returned while the manager part is starting.
var ErrStarting = errs.Unavailablef("This node's part in a swarm is starting. Try again in a moment.")

// Docker's texts.
var (
	errNoSwarm      = errs.Unavailablef("This node is not part of a swarm")
	errNotInSwarm   = errs.Unavailablef("This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.")
	errWorker       = errs.Unavailablef("This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.")
	errAlready      = errs.Unavailablef("This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.")
	errLocked       = errs.Unavailablef("Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to unlock it.")
	errLeaveLocked  = errs.Unavailablef("Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.")
	errWrongKey     = errdefs.ErrUnauthenticated.WithMessage("swarm could not be unlocked: invalid key provided")
	errNotLocked    = errs.Conflictf("swarm is not locked")
	errShuttingDown = errs.Unavailablef("the daemon is shutting down")
)

// Node is the membership of this host. Only the goroutine of Run changes it, one change at a time.
// Methods that only read never block.
type Node struct {
	cfg  Config
	ops  chan func(context.Context)
	done chan struct{}
	cur  atomic.Pointer[member] // nil if the host is in no swarm
	// resumed is set after Run has opened the membership on disk, if there is one.
	resumed atomic.Bool
	damage  atomic.Pointer[error] // why the membership on disk cannot be opened
	locked  atomic.Pointer[locked]
}

// New returns a Node. Run must be called next.
func New(cfg Config) *Node {
	if cfg.Host == nil {
		cfg.Host = thisHost{}
	}
	if cfg.Listen == nil {
		cfg.Listen = func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
	}
	if cfg.DialOther == nil {
		cfg.DialOther = new(net.Dialer).DialContext
	}
	if cfg.Dial == nil {
		cfg.Dial = clusterport.DialTCP
	}
	if cfg.Answers == nil {
		cfg.Answers = func(ctx context.Context, host netip.AddrPort) bool {
			return gossip.HostAnswers(ctx, host.Addr(), host.Port())
		}
	}
	if cfg.Underlay == nil {
		cfg.Underlay = func(netip.Addr, uint16) (string, error) {
			return "", errs.NotImplementedf("this host cannot be in a swarm with an underlay")
		}
	}
	if cfg.HostSubnets == nil {
		cfg.HostSubnets = func() ([]netip.Prefix, error) { return nil, nil }
	}
	if cfg.DataPath == nil {
		cfg.DataPath = func() (uint16, []byte, []byte) { return 0, nil, nil }
	}
	return &Node{cfg: cfg, ops: make(chan func(context.Context)), done: make(chan struct{})}
}

const ownMembership = "this host's membership in a swarm"

// Run opens the membership on disk, if there is one, and runs it until ctx ends. Tasks keep
// running afterwards. If the membership is damaged, other methods return the reason, and Leave
// removes it.
func (n *Node) Run(ctx context.Context) error {
	defer close(n.done)
	m, err := n.onDisk(ctx)
	switch {
	case err != nil:
		n.cfg.Health.Set(health.Damaged, ownMembership, "containers keep running: "+err.Error())
		err = withRepairHint(n.cfg.Dir, err)
		n.damage.Store(&err)
	case m != nil:
		n.begin(ctx, m)
	}
	n.resumed.Store(true)
	for {
		select {
		case op := <-n.ops:
			op(ctx)
		case <-ctx.Done():
			if m := n.cur.Load(); m != nil {
				<-m.done
			}
			if l := n.locked.Load(); l != nil {
				<-l.done
			}
			return nil
		}
	}
}

// do runs f in the goroutine of Run, and passes it the context of Run, which callers name run. It waits for f even if
// ctx ends, so that no change is left incomplete.
func (n *Node) do(ctx context.Context, f func(context.Context) error) error {
	result := make(chan error, 1)
	select {
	case n.ops <- func(runCtx context.Context) { result <- f(runCtx) }:
	case <-n.done:
		return errShuttingDown
	case <-ctx.Done():
		return ctx.Err()
	}
	return <-result
}

// begin starts a membership.
func (n *Node) begin(ctx context.Context, m *member) {
	ctx, m.cancel = context.WithCancel(ctx)
	n.cur.Store(m)
	go func() {
		defer close(m.done)
		if err := m.run(ctx); err != nil && ctx.Err() == nil {
			m.setErr(err)
			n.cfg.Log.Error("the swarm membership has failed", "err", err)
		}
	}()
}

// end stops the membership and waits for its end.
func (n *Node) end(m *member) {
	m.cancel()
	<-m.done
}

// resuming reports whether Run has not opened the membership on disk yet.
func (n *Node) resuming() bool { return !n.resumed.Load() && hasState(n.cfg.Dir) }

// manager returns the manager part, or an error that says why there is none.
func (n *Node) manager() (*manager, error) {
	resuming, m := n.resuming(), n.cur.Load()
	if err := n.unusableError(); err != nil {
		return nil, err
	}
	switch {
	case m == nil && n.locked.Load() != nil:
		return nil, errLocked
	case m == nil && resuming:
		return nil, ErrStarting
	case m == nil:
		return nil, errNotInSwarm
	}
	if mgr := m.manager.Load(); mgr != nil {
		return mgr, nil
	}
	if m.id.Peer().Role != api.NodeRoleManager {
		return nil, errWorker
	}
	if _, _, err := m.snapshot(); err != nil {
		return nil, errs.Unavailablef("%v It did not start before: %v", ErrStarting, err)
	}
	return nil, ErrStarting
}

// NodeID returns the id of this node, or an empty string.
func (n *Node) NodeID() string {
	if m := n.cur.Load(); m != nil {
		return m.id.Peer().NodeID
	}
	if l := n.locked.Load(); l != nil {
		return l.state.NodeID
	}
	return ""
}

// Certificate returns the expiry of this node's certificate, or zero.
func (n *Node) Certificate() time.Time {
	if m := n.cur.Load(); m != nil {
		return m.id.Leaf().NotAfter
	}
	return time.Time{}
}

// DataAddr returns the address of this node for overlay traffic, or zero.
func (n *Node) DataAddr() netip.Addr {
	m := n.cur.Load()
	if m == nil {
		if l := n.locked.Load(); l != nil {
			return l.state.dataAddr()
		}
		return netip.Addr{}
	}
	st, _, _ := m.snapshot()
	return st.dataAddr()
}

// Open sends a request to a node and returns the data that it sends; see dispatch.Server.Open. It
// works on every manager.
func (n *Node) Open(ctx context.Context, nodeID, kind string, req any) (dispatch.Frames, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.server.Open(ctx, nodeID, kind, req)
}

// Connect connects to the handler kind on a node; see dispatch.Server.Connect. It works on every manager.
func (n *Node) Connect(ctx context.Context, nodeID, kind string) (net.Conn, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.server.Connect(ctx, nodeID, kind)
}

// Attach connects a container that is not part of a service to an attachable network.
func (n *Node) Attach(ctx context.Context, req dispatch.AttachRequest) (dispatch.AttachReply, error) {
	m := n.cur.Load()
	if m == nil && n.locked.Load() != nil {
		return dispatch.AttachReply{}, errLocked
	}
	if m == nil {
		return dispatch.AttachReply{}, errs.NotFoundf("network %s not found", req.Network)
	}
	return m.client.Attach(ctx, req)
}

// Provided returns the content of a secret with a driver, for a task of this node.
func (n *Node) Provided(ctx context.Context, task, secret string) (nodeapi.Provided, error) {
	m := n.cur.Load()
	if m == nil {
		return nodeapi.Provided{}, errNoSwarm
	}
	return m.client.Provided(ctx, task, secret)
}

// Storage reads or writes the files and locks of the gateway, if this node runs one.
func (n *Node) Storage(ctx context.Context, req nodeapi.StorageRequest) ([]cluster.GatewayFile, error) {
	m := n.cur.Load()
	if m == nil {
		return nil, errNoSwarm
	}
	return m.client.Storage(ctx, req)
}

// Detach releases the address of a container that Attach has connected. Idempotent.
func (n *Node) Detach(ctx context.Context, taskID string) error {
	m := n.cur.Load()
	if m == nil {
		return nil
	}
	return m.client.Detach(ctx, taskID)
}
