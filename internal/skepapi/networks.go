package skepapi

import "net/netip"

// RenumberRequest asks for another subnet for the ingress network.
type RenumberRequest struct {
	// Subnet is the new IPv4 subnet. If it is zero, the swarm chooses one.
	Subnet netip.Prefix `json:",omitzero"`
	// DryRun only returns what would be done.
	DryRun bool `json:",omitempty"`
}

// Renumbering is the answer to a RenumberRequest.
type Renumbering struct {
	// From and To are the old and the new subnet. They are equal if nothing needs to change.
	From, To netip.Prefix
	// Services has the names of the services with tasks in the ingress network, sorted.
	Services []string
	// Pending has the names of those whose tasks do not all serve in the subnet From, with the reason if one is known.
	Pending map[string]string `json:",omitempty"`
}
