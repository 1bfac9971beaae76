package skepapi

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// MaintenanceRequest is the body of POST /skep/stacks/{name}/maintenance.
type MaintenanceRequest struct {
	// Page is HTML in UTF-8, of at most cluster.MaxMaintenancePage bytes. If it is empty, visitors get a plain page.
	Page []byte `json:",omitempty"`
}

// Maintenance describes the maintenance of a stack.
type Maintenance struct {
	Since time.Time
	Who   string
	// OwnPage means that visitors get a page from MaintenanceRequest.
	OwnPage bool `json:",omitempty"`
}

// MaintenanceOf returns the maintenance of a stack. It returns nil if there is none, or if s is nil.
func MaintenanceOf(s *cluster.Stack) *Maintenance {
	if s == nil || s.Maintenance == nil {
		return nil
	}

	return &Maintenance{Since: s.Maintenance.Since, Who: s.Maintenance.Who, OwnPage: s.Maintenance.Page != ""}
}

// MaintenanceStatus is the answer of the routes /skep/stacks/{name}/maintenance.
type MaintenanceStatus struct {
	// Maintenance is nil unless the stack is in maintenance.
	Maintenance *Maintenance `json:",omitempty"`
	// Sites has the names of the stack's services that the gateway serves.
	Sites []string `json:",omitempty"`
	// Ports has the ports that its services publish, as in "8080/tcp (shop_web)". Maintenance does not close them.
	Ports []string `json:",omitempty"`
	// Stopped has the sites that are scaled to 0, and that no request starts.
	Stopped []string `json:",omitempty"`
	// Unconfirmed has the host names of the nodes whose gateways have not confirmed a change in time.
	Unconfirmed []string `json:",omitempty"`
}
