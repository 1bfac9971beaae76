package dispatch

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// ErrNoLeader is returned while the swarm has no leader. The text is Docker's.
var ErrNoLeader = errs.Unavailablef("rpc error: code = Unknown desc = The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online.")

// Members changes the Raft group. Its methods are called on the leader only.
type Members interface {
	// AddVoter makes a node a voter with the address addr, or changes its address. Idempotent.
	// A new member gets its vote only after admit has returned nil.
	AddVoter(ctx context.Context, nodeID, addr string, admit func() error) error
	// RemoveServer removes a node. It returns errdefs.ErrFailedPrecondition if the group would
	// lose its quorum. Idempotent.
	RemoveServer(ctx context.Context, nodeID string) error
}

// Config configures a Server.
type Config struct {
	Store    *store.Store
	Identity *pki.Identity
	Propose  Proposer
	Members  Members
	// Leader returns the node id and the address of the leader. Both are empty while there is
	// none.
	Leader func() (nodeID, addr string)
	// Control handles a call of package control on the leader.
	Control func(ctx context.Context, method string, body []byte) ([]byte, error)
	// Suspects and Probe detect lost hosts early. Both may be nil. Probe reports whether the host
	// of a node answers. It has a timeout of its own, which does not count time in which this host
	// was suspended.
	Suspects Suspects
	Probe    func(ctx context.Context, n *cluster.Node) bool
	// OnReplaced is called when a manager announces that it has replaced this swarm. It must not block, and may
	// be nil.
	OnReplaced func(by Manager)
	// Load is used on the leader. It may be nil.
	Load Load
	// Images answers the question of a node about images. It may be nil.
	Images func(ctx context.Context, caller string, q nodeapi.ImageQuery) (nodeapi.ImageAnswer, error)
	// Plugins reads secrets from plugins. If it is nil, there are no plugins.
	Plugins  Plugins
	Dial     clusterport.Dialer
	Measured *counters.Set
	Log      *slog.Logger
}

// Server implements the manager's side of the cluster port. Run serves calls. Lead runs while this
// manager is the leader.
type Server struct {
	Config
	codec *clusterport.Codec
	lead  atomic.Pointer[lead]
	peers *clusterport.Conns
	bulk  *clusterport.Conns // for Connect, so that its data does not delay other calls
	stop  chan struct{}      // closed when Run ends

	mu      sync.Mutex
	waiting map[string]*waiter // streams that nodes were asked to open
	relays  map[string]int     // open calls of Relay, by node
}

// New returns a Server.
func New(c Config) (*Server, error) {
	cd, err := clusterport.NewCodec()
	if err != nil {
		return nil, err
	}
	return &Server{
		Config: c, codec: cd, stop: make(chan struct{}), waiting: map[string]*waiter{}, relays: map[string]int{},
		peers: clusterport.NewConns(cd, c.Identity, c.Dial), bulk: clusterport.NewConns(cd, c.Identity, c.Dial),
	}, nil
}

// Run serves the calls on p until ctx ends.
func (s *Server) Run(ctx context.Context, p *clusterport.Port) error {
	stop := context.AfterFunc(ctx, func() { close(s.stop) })
	defer stop()
	defer s.peers.Close()
	defer s.bulk.Close()
	return clusterport.NewService(s.table(), s.codec, s.Identity, s.roleOf, s.Log).Run(ctx, p)
}

// roleOf returns the role of a peer according to the replicated state. A manager that does not
// lead may not have received the latest changes of a node. It accepts the role in a certificate
// that is newer than its state, since such a caller only gets the address of the leader.
func (s *Server) roleOf(p pki.Peer) (swarm.NodeRole, error) {
	leads := s.lead.Load() != nil // before the view, so that the view has all entries of earlier leaders
	v := s.Store.View()
	if c := v.Cluster(); c != nil {
		if _, removed := c.RemovedNodes[p.NodeID]; removed {
			return "", errs.Deniedf("node %s was removed from the swarm", p.NodeID)
		}
	}
	n := v.Node(p.NodeID)
	switch {
	case n == nil && leads:
		return "", fmt.Errorf("node %s %w", p.NodeID, clusterport.ErrUnlisted)
	case n == nil || !leads && p.Issued.After(n.UpdatedAt):
		return p.Role, nil
	}
	return CertificateRole(n), nil
}

// leading returns the lead if this manager is the leader, otherwise the address of the leader, or
// ErrNoLeader.
func (s *Server) leading() (*lead, string, error) {
	if l := s.lead.Load(); l != nil {
		return l, "", nil
	}
	id, addr := s.Leader()
	if addr == "" || id == s.Identity.Peer().NodeID {
		return nil, "", ErrNoLeader
	}
	return nil, addr, nil
}

// leadingSoon is leading, but waits up to electionWait for an election to end.
func (s *Server) leadingSoon(ctx context.Context) (*lead, string, error) {
	deadline := time.Now().Add(electionWait)
	for {
		l, addr, err := s.leading()
		if err == nil || time.Now().After(deadline) {
			return l, addr, err
		}
		select {
		case <-time.After(electionPoll):
		case <-ctx.Done():
			return nil, "", err
		case <-s.stop:
			return nil, "", err
		}
	}
}

// GossipKey returns the key that encrypts gossip between nodes: c.GossipKey if it is set, and otherwise a key derived
// from the root CA's key. It returns nil if c is nil or has neither.
func (s *Server) GossipKey(c *cluster.Cluster) []byte {
	if c == nil || len(c.GossipKey) > 0 || len(c.RootCA.Key) == 0 {
		if c == nil {
			return nil
		}
		return c.GossipKey
	}
	k, err := pki.GossipKey(c.RootCA.Key, c.ID)
	if err != nil {
		s.Log.Error("cannot derive the gossip key", "err", err)
	}
	return k
}
