package nodeapi

import (
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// WantedGateway is what a node with a gateway task must know besides routes and certificates.
type WantedGateway struct {
	Ports []swarm.PortConfig
	// StorageVersion is the highest version of a GatewayFile.
	StorageVersion uint64
}

// Route is a service that the gateway needs.
type Route struct {
	Name    string
	Created time.Time
	// Compiled is an encoded route.Service.
	Compiled []byte
	Backends []Backend
	// Lost are the ids of the tasks whose hosts do not answer; see cluster.Node.Lost.
	Lost []string `json:",omitempty"`
	// Counted means that the number of replicas depends on the requests.
	Counted bool
	// Interrupted means that no task serves during an update or rollback.
	Interrupted bool `json:",omitempty"`
	// Stopped means that the service is scaled to 0, and that no request starts it.
	Stopped bool `json:",omitempty"`
	// Maintenance is that of the service's stack.
	Maintenance Maintenance `json:",omitzero"`
}

// Maintenance is what gateways know of a cluster.Maintenance. The zero value means that there is none.
type Maintenance struct {
	On   bool   `json:",omitempty"`
	Page string `json:",omitempty"`
}

// MaintenanceOf returns what gateways know of m, which may be nil.
func MaintenanceOf(m *cluster.Maintenance) Maintenance {
	if m == nil {
		return Maintenance{}
	}

	return Maintenance{On: true, Page: m.Page}
}

// KindMaintenance is the kind of stream on which a node answers a MaintenanceQuery, as soon as its gateways serve what
// that wants. The error is "not implemented" if one of them ignores maintenance.
const KindMaintenance = "maintenance"

// MaintenanceQuery names services by their ids, and the Route.Maintenance that they should have.
type MaintenanceQuery struct {
	Services []string
	Want     Maintenance
}

// Backend is a serving task with its address in the ingress network.
type Backend struct {
	Task string
	Addr netip.Addr
	// Version is the version of the service's spec that the task has.
	Version uint64 `json:",omitempty"`
}

// StorageOp is an operation on the files or locks of the gateways; see feed.Storage.
type StorageOp string

// Operations of a StorageRequest.
const (
	StorageGet    StorageOp = "get"
	StorageList   StorageOp = "list"
	StoragePut    StorageOp = "put"
	StorageDelete StorageOp = "delete"
	StorageLock   StorageOp = "lock"
	StorageUnlock StorageOp = "unlock"
	// StorageCall runs the leader's call GatewayCalls+Key with a GatewayCall. Its answer is the data of one file.
	StorageCall StorageOp = "call"
)

// Reads reports whether the operation changes nothing.
func (op StorageOp) Reads() bool { return op == StorageGet || op == StorageList }

// StorageRequest is a call of a gateway to the leader. The answer is a list of files.
type StorageRequest struct {
	Op     StorageOp
	Key    string // of a file; a prefix for a list; the name of a lock
	Data   []byte `json:",omitempty"`
	After  uint64 `json:",omitempty"` // a list has only files with a higher version
	Holder string `json:",omitempty"`
}

// GatewayCalls begins the names of the leader's calls that gateways may run.
const GatewayCalls = "gateway.call."

// GatewayCall is the request of such a call.
type GatewayCall[T any] struct {
	Node string // id of the gateway's node, from its certificate
	Body T
}
