package skepapi

import (
	"net/netip"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// EntryStatus is the part of the GatewayStatus about records and floating addresses.
type EntryStatus struct {
	Records []RecordStatus `json:",omitempty"`
	Floats  []FloatStatus  `json:",omitempty"`
	// Unlisted has the nodes that are not in the records, each with the reason.
	Unlisted []string `json:",omitempty"`
	// Problems has the failures by their subject, such as a name or an address.
	Problems map[string]string `json:",omitempty"`
	// Pending means that a change has neither succeeded nor failed yet.
	Pending bool `json:",omitempty"`
	// Drill and RestoredAt are those of the Cluster.
	Drill      bool      `json:",omitempty"`
	RestoredAt time.Time `json:",omitzero"`
}

// RecordStatus has the addresses that a name should have. Written means that the provider has them.
type RecordStatus struct {
	Name    string
	Addrs   []netip.Addr
	Written bool
	// Stale are its addresses of a family that no node has. They stay, since no empty set is written.
	Stale []netip.Addr `json:",omitempty"`
}

// FloatStatus has the name of the node that holds a floating address, or "". Verified means that it answers there.
type FloatStatus struct {
	Addr     netip.Addr
	Holder   string
	Verified bool
}

// GatewayStatus is the answer of GET /skep/gateway.
type GatewayStatus struct {
	Enabled      bool
	Settings     cluster.GatewaySettings `json:",omitzero"`
	Nodes        []GatewayNode           // sorted by name
	Services     []RoutedService         // sorted by name; also without a gateway
	Certificates CertificateOverview     `json:",omitzero"`
	Entry        EntryStatus             `json:",omitzero"`
	// PublishedAddrs are the floating addresses, and those at which visitors reach the nodes. A client that is limited to
	// a stack gets none.
	PublishedAddrs []netip.Addr `json:",omitempty"`
	// Addresses is the number of addresses in the ingress network for nodes, virtual IPs and tasks.
	Addresses, UsedAddresses int
	// CountsRequests and CanServeDashboard are always true.
	CountsRequests, CanServeDashboard bool
}

// GatewayNode is the state of the gateway on a node.
type GatewayNode struct {
	ID, Name string
	State    GatewayState
	Message  string `json:",omitempty"` // why it is not running
}

// GatewayState says whether a node has a gateway.
type GatewayState string

// States of a GatewayNode.
const (
	GatewayRunning  GatewayState = "running"
	GatewayStarting GatewayState = "starting" // also while the task that it replaces serves
	GatewayFailed   GatewayState = "failed"
	GatewayAbsent   GatewayState = "absent" // the node is down, too old or excluded by a constraint
)

// RoutedService is a service with labels for the gateway.
type RoutedService struct {
	ID, Name string
	URLs     []RoutedURL
	// Serving is the number of tasks that get requests.
	Serving int
	// Unattached is the number of tasks that must be replaced before the gateway can reach them.
	Unattached int `json:",omitempty"`
	// Idle means that the service has no replicas until the next request.
	Idle bool `json:",omitempty"`
	// Maintenance means that visitors get the maintenance page of its stack.
	Maintenance bool `json:",omitempty"`
	// Problems says what is not served as the labels ask.
	Problems []string `json:",omitempty"`
	// Failing means that requests get an error because of one of the Problems.
	Failing bool `json:",omitempty"`
	// Requests is nil if the service has had none in RequestHistory.
	Requests *ServiceRequests `json:",omitempty"`
}

// RoutedURL is an address of a service.
type RoutedURL struct {
	URL         string
	Certificate *CertificateStatus `json:",omitempty"` // nil for plain HTTP
}

// CertificateStatus describes the certificate for a host name. If Expires is zero, there is none yet.
type CertificateStatus struct {
	Issuer      string    `json:",omitempty"`
	Secret      string    `json:",omitempty"` // name of the secret that has it
	Expires     time.Time `json:",omitzero"`
	Error       string    `json:",omitempty"` // of the last order, if it failed
	NextAttempt time.Time `json:",omitzero"`
}

// CertificateOverview is the part of the GatewayStatus about certificates that belongs to no service.
type CertificateOverview struct {
	Account   string           `json:",omitempty"` // URL at the ACME authority
	Wildcards []WildcardStatus `json:",omitempty"` // sorted
	Dashboard *WildcardStatus  `json:",omitempty"`
	// DashboardURL is where browsers open the dashboard under that name. It is empty while `skep access` is disabled.
	DashboardURL string `json:",omitempty"`
}

// WildcardStatus is a wildcard, or the name of the dashboard, that the gateway orders.
type WildcardStatus struct {
	Name        string
	Certificate CertificateStatus
}

// CertificateImport is the body of POST /skep/gateway/certificates.
type CertificateImport struct {
	Certificates []string // each a chain and its key in PEM
}

// MaxImport is the number of certificates that a CertificateImport can have.
const MaxImport = 16

// ImportedCertificates is the answer to a CertificateImport.
type ImportedCertificates struct {
	Names   []string `json:",omitempty"` // host names and wildcards whose certificates were stored
	Skipped []string `json:",omitempty"` // the others, each with the reason
}

// The periods of ServiceRequests. Each includes the minute that has begun.
const (
	RecentRequests = 5 * time.Minute
	RequestHistory = time.Hour
)

// ServiceRequests describes the requests that all gateways have answered for a service. Only the leader's memory has
// them, so they begin anew with another leader.
type ServiceRequests struct {
	Recent RequestSummary // in RecentRequests
	Hour   RequestSummary // in RequestHistory
}

// RequestSummary describes the requests that have ended in a period.
type RequestSummary struct {
	Count                      uint64
	ClientErrors, ServerErrors uint64 // with a status of 4xx and of 5xx
	// Cut were open when their task or gateway stopped, or when their task's node went down.
	Cut uint64 `json:",omitempty"`
	// Median, P95 and P99 are durations that 50, 95 and 99 % of the requests did not exceed. Each is a bound
	// of the gateway's histogram, or the last bound negated if the requests took longer than that.
	Median, P95, P99 time.Duration
}
