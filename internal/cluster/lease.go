package cluster

import (
	"maps"
	"net/netip"
	"slices"
)

// Leased has the addresses that an IPAM plugin has assigned to a network. Package lease writes it,
// and package allocate assigns only addresses from it.
type Leased struct {
	Subnets Subnets  // IPv4 subnets with their gateways
	Pools   []string // the plugin's ids of the subnets
	// Own are gateways and reserved addresses. They are not assigned.
	Own []netip.Addr `json:",omitempty"`
	// Addrs can be assigned.
	Addrs []netip.Addr `json:",omitempty"`
	// Chosen are addresses that users have requested. The value is the plugin's error if it has
	// refused one.
	Chosen map[netip.Addr]string `json:",omitempty"`
	// Back are addresses that are not assigned any more and will be released to the plugin.
	Back []netip.Addr `json:",omitempty"`
	// Err is the last error of the plugin.
	Err string `json:",omitempty"`
}

// HasSubnets reports whether the plugin has assigned subnets to the network.
func (l *Leased) HasSubnets() bool { return l != nil && len(l.Pools) > 0 }

// Clone returns a copy. For nil it returns an empty Leased.
func (l *Leased) Clone() *Leased {
	if l == nil {
		return &Leased{}
	}
	c := *l
	c.Subnets, c.Pools, c.Own = slices.Clone(l.Subnets), slices.Clone(l.Pools), slices.Clone(l.Own)
	c.Addrs, c.Chosen, c.Back = slices.Clone(l.Addrs), maps.Clone(l.Chosen), slices.Clone(l.Back)
	return &c
}

// Pool returns the plugin's id of the subnet that contains an address.
func (l *Leased) Pool(a netip.Addr) string {
	for i, s := range l.Subnets {
		if s.Prefix.Contains(a) && i < len(l.Pools) {
			return l.Pools[i]
		}
	}
	return ""
}
