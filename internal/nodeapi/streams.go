package nodeapi

import (
	"net/netip"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// KindDisk is the kind of stream on which a node answers a DiskQuery with a NodeDisk in JSON.
const KindDisk = "disk"

// DiskQuery asks a node about its disk.
type DiskQuery struct {
	// Details asks for NodeDisk.Details, for which the node reads all directories of its volumes.
	Details bool
	// Paths asks for NodeDisk.Exists.
	Paths []string `cbor:",omitempty"`
}

// KindConnections is the kind of stream on which a node answers a ConnectionQuery with Connections in JSON.
const KindConnections = "connections"

// ConnectionQuery asks a node what the tasks of a stack are connected to, or were in the last two minutes.
type ConnectionQuery struct {
	Stack string
	Tasks []string // their ids
	// The answer has the connections to private addresses and to Nodes, except those to Doors and within the stack.
	Nodes []netip.Addr
	Doors []cluster.Door
}

// Connections has destinations by the id of a task, at most MaxConnections for each.
type Connections map[string][]netip.AddrPort

// MaxConnections limits the destinations of a task in Connections.
const MaxConnections = 64

// KindSiteCheck is the kind of stream on which a node answers a feed.SiteCheck with its gateway's feed.Visit in JSON.
const KindSiteCheck = "sitecheck"

// KindListeners is the kind of stream on which a node answers a ListenerQuery with a list of addresses in JSON.
const KindListeners = "listeners"

// ListenerQuery asks for the addresses at which a container listens on a TCP port.
type ListenerQuery struct {
	Container string
	Port      uint16
}

// MaxListeners is the number of addresses after which a node ends its answer to a ListenerQuery.
const MaxListeners = 16

// KindRequests is the kind of stream on which a node answers a RequestQuery with one skepapi.Requests in JSON.
const KindRequests = "requests"

// RequestQuery asks for the requests that the gateway of a node has kept. Zero fields after Services exclude none.
type RequestQuery struct {
	Services     []string // ids
	ID, Host     string
	Path         string // a masked path or a pattern
	Since, Until time.Time
}

// KindFigures is the kind of stream on which a node answers a FigureQuery with a FigureSeries in JSON for each service.
const KindFigures = "figures"

// FigureQuery asks for the figures of Steps periods, each of Minutes, from the minute From on.
type FigureQuery struct {
	From           int64 // Unix minutes
	Minutes, Steps int
	Services       []string // names; "" is the node itself
}

// KindPlugins is the kind of stream in which a node sends its []PluginState.
const KindPlugins = "plugins"
