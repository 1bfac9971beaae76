package nodeapi

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Border has the addresses of a swarm's nodes, which sealed stacks reach only at the ports of the gateway.
type Border struct {
	Nodes []netip.Addr // sorted
	// Gateways are the addresses of the nodes that run the gateway, sorted.
	Gateways     []netip.Addr       `json:",omitempty"`
	GatewayPorts []swarm.PortConfig `json:",omitempty"`
	// Targets has the services behind the doors of all seals, by Door.Target. A door without one is closed.
	Targets map[string]DoorTarget `json:",omitempty"`
}

// DoorTarget has the addresses of a service in the network of a door.
type DoorTarget struct {
	VIP   netip.Addr   `json:",omitzero"`  // zero for dnsrr
	Tasks []netip.Addr `json:",omitempty"` // of those that have not ended, sorted
}

// Has reports whether an address is the service's or that of one of its tasks.
func (t DoorTarget) Has(a netip.Addr) bool { return a == t.VIP || slices.Contains(t.Tasks, a) }

// IsGateway reports whether the task is a gateway.
func (t *WantedTask) IsGateway() bool {
	return t.ServiceName == cluster.GatewayService && t.ServiceLabels[labels.Gateway] != ""
}

// Host is a host in the underlay.
type Host struct {
	cluster.Tunnel
	Addr netip.Addr // address in the tunnel
	// Relay means that the host forwards traffic between hosts behind NAT.
	Relay bool
}

// WantedVolume is a cluster volume as described to its plugin.
type WantedVolume struct {
	ID       string // id in the swarm
	Name     string
	Labels   map[string]string `json:",omitempty"`
	Driver   string
	PluginID string // id of the plugin
	Access   volume.AccessMode
	Context  map[string]string // from the creation of the volume
	Secrets  map[string]string
	// Node is the plugin's id of the node, and Published has the result of publishing the volume
	// there.
	Node      string
	Published map[string]string
}

// ItemKind says which field of an Item is set.
type ItemKind uint8

// Kinds of items.
const (
	ItemTask     ItemKind = 1 // a task of this node; id: task
	ItemNetwork  ItemKind = 2 // a network of this node; id: network
	ItemPeer     ItemKind = 3 // another node in a network; id: network/node
	ItemEndpoint ItemKind = 4 // an endpoint in a network, on any node; id: network/task
	ItemService  ItemKind = 5 // a service with its name, address and ports in a network; id: network/service
	ItemSecret   ItemKind = 6
	ItemConfig   ItemKind = 7
	// ItemProvided is a secret whose content is in a plugin on the managers. The node requests it
	// for each task (Provided).
	ItemProvided ItemKind = 8
	ItemHost     ItemKind = 9 // a host of the underlay, including this one; id: node
	// ItemGuarded is a service whose ports only answer at some addresses or to some clients
	// (Publishing).
	ItemGuarded ItemKind = 10
	// ItemProxied is a service whose tasks expect the PROXY protocol.
	ItemProxied ItemKind = 11
	ItemVolume  ItemKind = 12 // a cluster volume that is published to this node; id: volume
	// The next kinds are for nodes with a task of the gateway.
	ItemGateway     ItemKind = 13 // id: GatewayService
	ItemRoute       ItemKind = 14 // id: service
	ItemCertificate ItemKind = 15 // a secret with a certificate for the gateway; id: secret
	// The next kinds are for all nodes of a swarm that has a sealed stack.
	ItemSeal   ItemKind = 16 // id: stack
	ItemBorder ItemKind = 17 // id: BorderID
)

// BorderID is the id of the only item of the kind ItemBorder.
const BorderID = "nodes"

// Item is an object for a node. If no field is set, the node deletes it.
type Item struct {
	Kind     ItemKind
	ID       string
	Task     *WantedTask
	Network  *WantedNetwork
	Peer     *Peer
	Endpoint *Endpoint
	Service  *VirtualService
	Secret   *cluster.Secret
	Config   *cluster.Config
	Host     *Host
	Volume   *WantedVolume
	Gateway  *WantedGateway
	Route    *Route
	Seal     *cluster.Seal
	Border   *Border
}

// WantedTask contains everything that a node needs to run a task.
type WantedTask struct {
	ID            string
	Name          string // Task.Name
	ServiceID     string
	ServiceName   string
	ServiceLabels map[string]string
	Slot          int
	NodeID        string
	Desired       cluster.State
	Spec          *swarm.TaskSpec
	HostPorts     []swarm.PortConfig  // in host mode
	Publishing    *cluster.Publishing // addresses of HostPorts; nil means all
	TCPPorts      []uint32            // target ports of all published TCP ports, and those of routes
	Networks      []cluster.Attachment
	Generic       []swarm.GenericResource // assigned generic resources
	Volumes       []string                // Task.Volumes
	LogDriver     *swarm.Driver           // default of the swarm if the spec has none
	SecretEnv     []labels.SecretVar      // secrets that are also environment variables
	Links         []labels.FileLink       `json:",omitempty"` // of the label skep.link
	Author        *cluster.Author         `json:",omitempty"` // of Spec; nil if it had all rights
	Seal          string                  `json:",omitempty"` // its stack, if that is sealed
	NoLinkLocal   bool                    `json:",omitempty"` // link-local addresses are closed to it, except for DNS
	Offline       bool                    `json:",omitempty"` // it can open connections only within its overlay networks
	// RegistryAuth has the credentials for the image, in the format of the API's header. It may be
	// empty.
	RegistryAuth string

	// Stopping means that the task should stop, but that Desired stays RUNNING until it has left the load balancers.
	Stopping       bool `json:",omitempty"`
	ServiceRemoved bool `json:",omitempty"`
	StartsFirst    bool `json:",omitempty"` // its service lets it run beside its predecessor
	// Overdue means that the task has outlived the deadline of its label skep.fence, and must be killed.
	Overdue bool `json:",omitempty"`

	Data WantedData `json:",omitzero"`
	// TakesOver means that the task has routes, and starts while its predecessor serves.
	TakesOver bool `json:",omitempty"`
}

// WantedData tells a node how to treat the data of a task.
type WantedData struct {
	// Volumes are the kept volumes of the task, and those of its replica.
	Volumes []WantedLocalVolume `json:",omitempty"`
	// Anonymous and Directories make the node create a volume with a ReplicaMount for each anonymous volume, and for each
	// writable directory on its disk. Directories is set for the tasks whose data is kept.
	Anonymous   bool `json:",omitempty"`
	Directories bool `json:",omitempty"`
	// Databases makes it do so only for the anonymous volumes in which it finds a database.
	Databases bool `json:",omitempty"`
	// Predecessor is the id of the replica's last container, if that is on this node. Its anonymous volumes are taken over.
	Predecessor string `json:",omitempty"`
}

// Kept reports whether the task's service keeps its data.
func (d WantedData) Kept() bool { return d.Directories }

// WantedLocalVolume is a LocalVolume of a task.
type WantedLocalVolume struct {
	Name string
	// Copy is the VolumeCopy.ID without which the task must not start. If it is empty, a missing volume is created.
	Copy string `json:",omitempty"`
	// Target is ReplicaMount.Target. It is empty for a named volume.
	Target string `json:",omitempty"`
}

// Provided is the content of a secret from a plugin.
type Provided struct {
	Data []byte
	Once bool // only for the task for which it was requested
}

// ApplySeals returns the seals after the changes among items. It does not change all.
func ApplySeals(all cluster.Seals, items []Item) cluster.Seals {
	shared := true
	for _, it := range items {
		if it.Kind != ItemSeal {
			continue
		}
		if shared {
			own := cluster.Seals{}
			maps.Copy(own, all)
			all, shared = own, false
		}
		if all[it.ID] = it.Seal; it.Seal == nil {
			delete(all, it.ID)
		}
	}
	return all
}
