package assign

import (
	"net/netip"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// The inputs of an item are the values that it is computed from. put compares them with those of the last
// pass to find out whether the item has changed, which is faster than encoding it. An input that is missing
// here delays changes until another input changes.

// objectInputs are the inputs of a service in a network, of a secret, config or volume.
type objectInputs struct{ version uint64 }

// peerInputs are the inputs of a node in a network.
type peerInputs struct {
	dataAddr  netip.Addr
	offset    uint16     // cluster.Node.PortOffset
	addr      netip.Addr // in the network
	esp       string
	wireGuard string
}

// hostInputs are the inputs of a host of the underlay.
type hostInputs nodeapi.Host

// endpointInputs are the inputs of a task in a network.
type endpointInputs struct {
	desired  uint64 // cluster.Task.DesiredVersion
	service  uint64 // version of the service's spec
	dataAddr netip.Addr
	offset   uint16 // cluster.Node.PortOffset
	nodeName string
	serving  bool
	unready  bool
	fallback bool
	lost     bool
	stack    string
}

// networkInputs are the inputs of a network on a node.
type networkInputs struct {
	version   uint64
	port      uint32 // of VXLAN
	addr      netip.Addr
	esp       string
	floats    string
	newestKey uint32
}

// taskInputs are the inputs of a task on its node.
type taskInputs struct {
	desired   uint64 // cluster.Task.DesiredVersion
	service   uint64 // version of the service's spec
	cluster   uint64 // version of the swarm
	auth      string // credentials for the registry
	held      bool   // the node is not told to stop it yet
	resumes   bool   // see slot.MayResume
	overdue   bool   // see slot.Overdue
	takesOver bool   // see planning.takesOver
	exclusive bool   // its data overrides the order start-first
	data      string // nodeapi.WantedData
	seal      string // its sealed stack

	noLinkLocal bool
}

// gatewayInputs are the inputs of the gateway's own item.
type gatewayInputs struct {
	service uint64 // version of its spec
	storage uint64 // nodeapi.WantedGateway.StorageVersion
}

// routeInputs are the inputs of a service for the gateway.
type routeInputs struct {
	service     uint64 // version of the service's spec
	backends    string // ids of the serving tasks, whose addresses never change
	compiled    *route.Service
	interrupted bool // an update has stopped the last serving task
	maintenance nodeapi.Maintenance
}

// sealInputs are the inputs of a seal, which is replaced and never changed.
type sealInputs struct{ seal *cluster.Seal }

// borderInputs are a nodeapi.Border as text.
type borderInputs string
