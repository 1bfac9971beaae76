package cluster

import "time"

// MaxMaintenancePage limits the bytes of Maintenance.Page.
const MaxMaintenancePage = 64 << 10

// Maintenance keeps visitors from the sites of a stack. It is replaced and never changed.
type Maintenance struct {
	Since time.Time
	// Who is the client that has begun it, as in Revision.Who.
	Who string
	// Page is the HTML that visitors get. If it is empty, they get the gateway's own page.
	Page string `json:",omitempty"`
}
