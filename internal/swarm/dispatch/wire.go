package dispatch

import (
	"net/netip"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/assign"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/telemetry/history"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

// fromNode is a message from a node in its session. All fields are optional, except Hello in the first
// message. Hello is sent again after a change.
type fromNode struct {
	Hello    *Hello       `cbor:",omitempty"`
	Holds    []byte       `cbor:",omitempty"` // digest of assign.Held, in the first message
	Beat     uint64       `cbor:",omitempty"` // number of a heartbeat, which the manager sends back
	Ack      uint64       `cbor:",omitempty"` // version of the assignments that the node follows
	Statuses []TaskStatus `cbor:",omitempty"`
	// Usage has what the node and its tasks have used. It is sent with a heartbeat.
	Usage []history.Part `cbor:",omitempty"`
	// Traffic is sent when it changes, at the latest before the next Ack.
	Traffic *traffic.Report `cbor:",omitempty"`
}

// Hello describes a node to the leader.
type Hello struct {
	Description *swarm.NodeDescription
	// Addr is the address of the node, and DataAddr the one for overlay traffic. If they are zero,
	// the remote address of the connection is used.
	Addr     netip.Addr
	DataAddr netip.Addr
	// SupportedFormat is the newest format of the replicated state that the node reads as a manager. Zero
	// means the first format.
	SupportedFormat uint32 `json:"Reads"`
	// ESP is described in cluster.Node.
	ESP []byte `cbor:",omitempty"`
	// WireGuard is described in cluster.Node.
	WireGuard []byte `cbor:",omitempty"`
	// PortOffset is described in cluster.Node.
	PortOffset uint16 `cbor:",omitempty"`
	// HostSubnets is described in cluster.Node. The leader selects those in the address pools.
	HostSubnets []netip.Prefix `cbor:",omitempty"`
	// PublicAddrs is described in cluster.Node.
	PublicAddrs []netip.Addr `cbor:",omitempty"`
	// Disk is described in cluster.Node.
	Disk cluster.DiskState `cbor:",omitempty"`
	// Boot is described in cluster.Node.
	Boot cluster.Boot `cbor:",omitempty"`
	// Conditions is the node's health.Report.
	Conditions []health.Condition `cbor:",omitempty"`
	// Tunnel is the node's WireGuard endpoint if the swarm has an underlay.
	Tunnel cluster.Tunnel
	// From is the local address of the connection. If the leader sees another address, the node is
	// behind NAT. It is zero if the address is translated on purpose.
	From netip.Addr
	// Run is a random id of this start of the daemon, and Before has those of its last starts.
	// Refused means that the node received a RefusedError.
	Run     string   `cbor:",omitempty"`
	Before  []string `cbor:",omitempty"`
	Refused bool     `cbor:",omitempty"`
}

// TaskStatus is the status of a task of the node.
type TaskStatus struct {
	ID     string
	Status cluster.Status
}

// toNode is a message from a manager in a node's session.
type toNode struct {
	// Redirect is the address of the leader. The session ends with it.
	Redirect string      `cbor:",omitempty"`
	Refused  string      `cbor:",omitempty"` // see RefusedError; the session ends with it
	Session  *Session    `cbor:",omitempty"`
	Beat     uint64      `cbor:",omitempty"`
	Now      int64       `cbor:",omitempty"` // the manager's clock in ns since 1970, sent with Beat
	Assign   *assignment `cbor:",omitempty"`
	Open     *open       `cbor:",omitempty"`
}

// Session contains information about the swarm for a node.
type Session struct {
	Period    time.Duration // between heartbeats
	Managers  []Manager
	Leader    string // node id of the leader
	GossipKey []byte
	GossipToo [][]byte `cbor:",omitempty"` // other keys that are accepted
	// Role and Issuer are the role and the signing key that the node's certificate should have.
	// When they change, nodes renew their certificates at random times within Spread.
	Role   swarm.NodeRole
	Issuer []byte        `cbor:",omitempty"`
	Spread time.Duration `cbor:",omitempty"`
	// Root is the root certificate of the swarm in PEM.
	Root []byte `cbor:",omitempty"`
	// Availability is the node's, for display.
	Availability swarm.NodeAvailability
	// Sampled has the ids of the services whose number of replicas depends on what their tasks use.
	// If there are more than maxSampled, it has only those with tasks on the node.
	Sampled []string `cbor:",omitempty"`
	// Plugins are the managed plugins that every node has.
	Plugins []cluster.WantedPlugin `cbor:",omitempty"`
	// Reboot is nil unless a node should reboot now.
	Reboot *nodeapi.RebootOrder `cbor:",omitempty"`
	// Format is the newest format of the replicated state that the leader reads. It is zero for a leader that
	// is too old.
	Format uint32 `cbor:",omitempty"`
}

// Manager is the address of a manager.
type Manager struct {
	NodeID string
	Addr   string // host:port
}

// assignment contains a set of items. If Base is 0 the set is complete, otherwise it contains the
// changes since version Base. More means that the next message continues it. If Keeps is set, the
// complete set leaves out items that the node already has; Differ says in which parts it is
// different.
type assignment struct {
	Base    uint64
	Version uint64
	More    bool
	Items   []*assign.Item
	Keeps   bool   `cbor:",omitempty"`
	Differ  []byte `cbor:",omitempty"`
}

// open asks the node to open another stream to the manager, for large transfers.
type open struct {
	Stream string
	Kind   string
	Body   cbor.RawMessage
}

// frame is a message in a stream that was requested with open. Err is the last message if the transfer fails. The other
// fields are for connections; see conn.
type frame struct {
	Stream string              `cbor:",omitempty"` // in the first frame
	Data   []byte              `cbor:",omitempty"`
	Err    *clusterport.Failed `cbor:",omitempty"`
	Ready  bool                `cbor:",omitempty"` // the node has accepted the connection
	End    bool                `cbor:",omitempty"` // no more data follows
	Closed bool                `cbor:",omitempty"` // no more data follows or is read
}

// watchRequest asks the leader to open a stream or a connection to a node for another manager.
type watchRequest struct {
	NodeID string
	Kind   string
	Body   cbor.RawMessage
}

// IssueRequest asks for a certificate. A new node sends a join token. A known node is identified
// by its current certificate, which may have expired.
type IssueRequest struct {
	CSR          []byte
	Token        string
	Availability swarm.NodeAvailability
	// Forwarded is the address at which other hosts reach this one, if it is forwarded and not an
	// address of the host. It needs a swarm with an underlay.
	Forwarded netip.Addr
	// JoinID is a random secret that all requests of one join share. A request that is repeated because its answer was
	// lost then gets the same node. If JoinID is empty, each request creates a node.
	JoinID string `cbor:",omitempty"`
}

// IssueReply contains the certificate, or the address of the leader.
type IssueReply struct {
	Redirect  string `cbor:",omitempty"`
	NodeID    string
	ClusterID string
	Cert      []byte
	Role      swarm.NodeRole
	Underlay  bool // whether the swarm has an underlay
	// Replaced means that the certificate demotes a manager of a swarm that was restored or forced anew.
	Replaced bool `cbor:",omitempty"`
	// Managers lets a new node find the next leader if this one is lost before its first session.
	Managers []Manager `cbor:",omitempty"`
}

// JoinRequest asks the leader to add the caller to the Raft group. The caller has a manager's
// certificate.
type JoinRequest struct {
	Addr            string
	SupportedFormat uint32 `json:"Reads"`      // see Hello
	Run             string `cbor:",omitempty"` // see Hello
}

// leaveRequest announces that the caller leaves the swarm, or that its host shuts down.
type leaveRequest struct {
	Run string `cbor:",omitempty"` // see Hello
}

// AttachRequest asks to connect a container to an attachable network.
type AttachRequest struct {
	Network     string // name or id
	ContainerID string
	Addr        netip.Addr // requested address, or zero
	Names       []string   // DNS names
}

// AttachReply contains the address of the container.
type AttachReply struct {
	Redirect  string `cbor:",omitempty"`
	TaskID    string
	NetworkID string
	Addr      netip.Addr
}

// detachRequest deletes the attachment of a container.
type detachRequest struct{ TaskID string }

// forwardRequest contains a call of package control, from a follower to the leader.
type forwardRequest struct {
	Method string
	Body   []byte
}

type forwardReply struct {
	Redirect string              `cbor:",omitempty"`
	Body     []byte              `cbor:",omitempty"`
	Err      *clusterport.Failed `cbor:",omitempty"`
}

// empty is a reply without a result.
type empty struct {
	Redirect string `cbor:",omitempty"`
}
