package feed

import (
	"net/netip"
	"time"
)

// CallChecks is the call of the Leader that each node with a gateway makes once in CheckInterval. It sends the results of
// its last Checks, and gets the next ones.
const (
	CallChecks    = "checks"
	CheckInterval = 10 * time.Second
)

// A gateway does not count requests with the user agent CheckAgent, and answers those for CheckPath with status 204. If
// it refuses one itself, as for a missing password or in maintenance, it sets RefusedHeader.
const (
	CheckAgent    = "skep-check"
	CheckPath     = "/.well-known/skep/check"
	RefusedHeader = "Skep-Refused"
)

// Check is a test of an address of a gateway, or of a site.
type Check struct {
	// Task is the id of the gateway's task. For a floating address it is that of the holder, and for a site that of its service.
	Task   string
	Addr   netip.AddrPort
	Kind   CheckKind `json:",omitempty"`
	URL    string    `json:",omitempty"` // of CheckSite
	Failed bool      `json:",omitempty"`
	Visit  Visit     `json:",omitzero"` // the result of CheckSite
}

// CheckKind says what a Check does.
type CheckKind string

// The kinds.
const (
	CheckPort      CheckKind = "port"      // connects to the address that other nodes use
	CheckPublished CheckKind = "published" // connects to an address that visitors use
	CheckGateway   CheckKind = "gateway"   // requests CheckPath there, since the address may have another owner
	CheckLink      CheckKind = "link"      // looks whether the node's own interface with the address is down
	CheckSite      CheckKind = "site"      // requests URL there, once
)

// Visit is what a request for a site has found.
type Visit struct {
	End    VisitEnd
	Status int           `json:",omitempty"` // of the last response
	Took   time.Duration `json:",omitempty"`
	// Certified means that the certificate was for the host name, and valid at that time. Its issuer is not checked.
	Certified bool `json:",omitempty"`
	// Guarded means that a SiteCheck has skipped a login or a password, whose headers the task may need.
	Guarded bool `json:",omitempty"`
	// GRPC means that the task of a SiteCheck has given no page, and has answered a call of gRPC. Status is then
	// 200, or 503 if the task says that it does not serve.
	GRPC bool `json:",omitempty"`
	// Crawl is nil unless SiteCheck.Crawl has asked for it. A gateway of 1.4 never sets it.
	Crawl *Crawl `json:",omitempty"`
}

// VisitEnd says how a Visit has ended.
type VisitEnd string

// The ends.
const (
	VisitComplete    VisitEnd = "complete"    // with the end of a body, whatever the status
	VisitUnreachable VisitEnd = "unreachable" // the address accepts no connection
	VisitClosed      VisitEnd = "closed"      // the task of a SiteCheck refuses connections
	VisitRefused     VisitEnd = "refused"     // by the gateway
	VisitLeft        VisitEnd = "left"        // with a redirect to another site
	VisitLoop        VisitEnd = "loop"        // of redirects
	VisitUnanswered  VisitEnd = "unanswered"
	VisitTruncated   VisitEnd = "truncated"
)
