package nodeapi

import (
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// NetworkError means that a network could not be set up on a host. Other networks still work.
type NetworkError struct {
	ID  string
	Err error
}

func (e *NetworkError) Error() string { return e.Err.Error() }

func (e *NetworkError) Unwrap() error { return e.Err }

// Concerning returns the parts of err that affect one of the networks. It leaves out NetworkErrors
// of other networks.
func Concerning(err error, networks ...string) error {
	switch e := err.(type) {
	case nil:
		return nil
	case *NetworkError:
		if !slices.Contains(networks, e.ID) {
			return nil
		}
	case interface{ Unwrap() []error }:
		var parts []error
		for _, part := range e.Unwrap() {
			parts = append(parts, Concerning(part, networks...))
		}
		return errors.Join(parts...)
	}
	return err
}

// Subnets returns the subnets of the network.
func (n *WantedNetwork) Subnets() cluster.Subnets {
	return cluster.JoinSubnets(n.Subnet, n.Gateway, n.More)
}

// WantedNetwork contains everything that a node needs to set up a network.
type WantedNetwork struct {
	ID         string
	Name       string
	Driver     string // "overlay", or the name of the host's own network ("host", "bridge")
	Subnet     netip.Prefix
	Gateway    netip.Addr
	More       []cluster.Subnet // see Subnets
	VNI        uint32
	Port       uint32 // UDP port for overlay traffic
	MTU        int    // 0 means that it is derived from the path
	Ingress    bool
	Internal   bool
	Attachable bool
	Encrypted  bool
	// HostKeys are keys that all encrypted networks share, the oldest first. The keys between two kernels are
	// derived from them and from the keys of the hosts. Nodes accept all of them and send with the one before
	// the newest, which all nodes have had for a long time.
	HostKeys []cluster.DataKey
	// ESP is this node's public key for IPsec, as other nodes get it in Peer.ESP.
	ESP []byte
	// Removed means that users have removed the network. It only exists for its last tasks and
	// cannot be found by name.
	Removed bool
	Options map[string]string
	Labels  map[string]string
	// ConfigFrom is the config-only network of the node from which it creates this one, or
	// FromNothing. It is empty for networks of the swarm and for predefined ones.
	ConfigFrom string
	// NodeAddr is the address of this node in the ingress network.
	NodeAddr netip.Addr
	// Floats are the floating IPs of this node. They are only set for the ingress network.
	Floats []netip.Prefix
}

// FromNothing is the value of WantedNetwork.ConfigFrom for a network that hosts create without a config-only network. It
// is not a valid name.
const FromNothing = "/"

// Peer is another node in a network.
type Peer struct {
	NetworkID string
	NodeID    string
	DataAddr  netip.Addr // its VTEP
	NodeAddr  netip.Addr // its address in the ingress network, or zero
	ESP       []byte     // Node.ESP, for encrypted networks
	// WireGuard is Node.WireGuard, for encrypted networks.
	WireGuard []byte `json:",omitempty"`
	// PortOffset is Node.PortOffset.
	PortOffset uint16 `json:",omitempty"`
}

// Endpoint is the endpoint of a task or of an attached container in a network. It may be on any
// node, including this one.
type Endpoint struct {
	NetworkID string
	TaskID    string
	NodeID    string
	DataAddr  netip.Addr // VTEP of its node
	Addr      netip.Addr
	ServiceID string   // empty for a container outside of services
	Names     []string // DNS names: task name, container name, and aliases of a container outside of services
	// Serving means that load balancers send new connections to it.
	Serving bool
	// Unready means that the task should serve but does not. The names of its service lead the task to itself.
	Unready bool `json:",omitempty"`
	// Fallback means that the task has started but is not healthy yet, and gets the connections to its service while no task
	// serves. It is only set for services of stacks, and not in the ingress network.
	Fallback bool `json:",omitempty"`
	// Lost means that the task's host does not answer. Other nodes reset their connections to the task.
	Lost bool `json:",omitempty"`
	// Hostname is a DNS name of the task, unless it is another name in the network.
	Hostname string `json:",omitempty"`
	// Stack is the stack of the task's service or, for a hook or one-off command, of the service that it is for. It is
	// empty where the task has no DNS names.
	Stack string `json:",omitempty"`
	// PortOffset is that of its node.
	PortOffset uint16 `json:",omitempty"`
	// RoutedPorts are the TCP ports to which the gateway sends requests. They are only set in the ingress network.
	RoutedPorts []uint32 `json:",omitempty"`
}

// VirtualService is a service in one network. Its backends are the serving endpoints of the
// service there.
type VirtualService struct {
	NetworkID string
	ServiceID string
	Name      string
	Aliases   []string
	Stack     string             `json:",omitempty"` // its tasks prefer the service's names; empty in the ingress network
	VIP       netip.Addr         // zero for dnsrr
	Ports     []swarm.PortConfig // published ports, in the ingress network
	// Publishing limits the addresses at which Ports answer, and the clients. If it is nil, there
	// are no limits.
	Publishing *cluster.Publishing
	// Share is the share that this service takes of another one's connections. It may be nil.
	Share *labels.Share
	// BySource sends all connections of a client to the same task.
	BySource bool
	// Idle is the IdleTime of the service. If it is set, connections to published TCP ports wait for a task.
	Idle time.Duration `json:",omitempty"`
}

// ServiceKind returns the kind of item that describes a service with such ports to nodes.
func ServiceKind(p *cluster.Publishing) ItemKind {
	switch {
	case p == nil:
		return ItemService
	case p.Proxy != 0:
		return ItemProxied
	}
	return ItemGuarded
}
