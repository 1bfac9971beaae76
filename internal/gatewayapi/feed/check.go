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

// Check is a connection to a public port of another node's gateway.
type Check struct {
	Task   string // the id of that gateway's task
	Addr   netip.AddrPort
	Failed bool `json:",omitempty"`
}
