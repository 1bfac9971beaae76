package cluster

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// NodeDNS is the state of a node in the records that `gateway update --records` keeps.
type NodeDNS struct {
	// Listed means that a record may have an address of the node.
	Listed bool `json:",omitempty"`
	// CachedUntil is when the TTL of the node's last removed record ends.
	CachedUntil time.Time `json:",omitzero"`
	// Failed means that the node failed while it was listed, and must work for a while before it returns.
	Failed bool `json:",omitempty"`
	// Last means that the node should leave, but stays listed because no other serves one of its address families.
	Last bool `json:",omitempty"`
}

// Holds reports whether a floating address is assigned to the node.
func (n *Node) Holds(addr netip.Addr) bool {
	return slices.ContainsFunc(n.Floats, func(f netip.Prefix) bool { return f.Addr() == addr })
}

// PublishedAddrs returns the addresses at which visitors reach a node: those in its label labels.PublicAddress, or else a
// public one of each IP family, or else the advertised one. It skips the floating addresses in floats.
func (n *Node) PublishedAddrs(floats []netip.Prefix) (addrs []netip.Addr) {
	unusable := func(a netip.Addr) bool {
		return !a.IsValid() || slices.ContainsFunc(floats, func(f netip.Prefix) bool { return f.Addr() == a })
	}
	if n.Spec != nil && n.Spec.Labels[labels.PublicAddress] != "" {
		if addrs = labels.Parse(n.Spec.Labels).PublicAddress; len(addrs) > 0 {
			return slices.DeleteFunc(addrs, unusable)
		}
	}
	advertised, _ := netip.ParseAddr(n.Status.Addr) // zero before it has connected
	// A node with a tunnel advertises an address inside the WireGuard underlay.
	if n.Tunnel.Key != "" {
		advertised = n.Tunnel.Endpoint.Addr() // zero behind NAT
	}
	for _, a := range append([]netip.Addr{advertised.Unmap()}, n.PublicAddrs...) {
		if !unusable(a) && IsPublicAddr(a) && !slices.ContainsFunc(addrs, func(b netip.Addr) bool { return a.Is4() == b.Is4() }) {
			addrs = append(addrs, a)
		}
	}
	if len(addrs) == 0 && !unusable(advertised) {
		return []netip.Addr{advertised.Unmap()}
	}
	return addrs
}

// Reached lists the addresses of other nodes' gateways that a node's checks have reached. Only those can fail, since a
// node behind NAT or a firewall may never reach one. A new version of the gateway's spec empties it.
type Reached struct {
	GatewayVersion uint64
	Addrs          []NodeAddr
}

// NodeAddr is a port of a node.
type NodeAddr struct {
	NodeID string
	Addr   netip.AddrPort
}

// EntrySettings are the part of the GatewaySettings that leads clients to the nodes whose gateways work.
type EntrySettings struct {
	// Records are the host names and wildcards whose A and AAAA records the leader keeps.
	Records    []string       `json:",omitempty"`
	RecordsTTL time.Duration  `json:",omitempty"` // see TTL
	Floats     []netip.Prefix `json:",omitempty"`
	// FloatImage assigns a floating address to its holder, with the credentials in the secret FloatSecret.
	FloatImage  string `json:",omitempty"`
	FloatSecret string `json:",omitempty"`
	// ConfirmedRestore is Cluster.RestoredAt of the swarm in which a user last named Records or Floats.
	ConfirmedRestore time.Time `json:",omitzero"`
}

// TTL returns the time to live of the records.
func (s EntrySettings) TTL() time.Duration { return cmp.Or(s.RecordsTTL, time.Minute) }

// HasEntry reports whether there are records or floating addresses.
func (s EntrySettings) HasEntry() bool { return len(s.Records)+len(s.Floats) > 0 }

// OwnsEntry reports whether the swarm may change the records and move the addresses. A restored copy may not until a
// user confirms it, because the original may still serve.
func (c *Cluster) OwnsEntry(s EntrySettings) bool {
	return c != nil && !c.Drill && c.RestoredAt.Equal(s.ConfirmedRestore)
}

func (s EntrySettings) validate(dns DNSSettings) error {
	const maxRecords, maxFloats = 32, 4
	switch ttl := s.TTL(); {
	case len(s.Records) > maxRecords || len(s.Floats) > maxFloats:
		return errs.Invalidf("the gateway takes at most %d names in --records and %d addresses in --float", maxRecords, maxFloats)
	case len(s.Records) > 0 && dns.Provider == "":
		return errs.Invalidf("--records needs a DNS provider (--dns)")
	case len(s.Records) == 0 && s.RecordsTTL != 0:
		return errs.Invalidf("--records-ttl needs --records")
	case ttl < time.Second || ttl > time.Hour || ttl%time.Second != 0 || dns.Provider == DNSCloudflare && ttl < time.Minute:
		return errs.Invalidf("--records-ttl must be whole seconds from 1s to 1h, and at least 1m with Cloudflare")
	case s.FloatImage != "" && len(s.Floats) == 0:
		return errs.Invalidf("--float-image needs --float")
	case s.FloatSecret != "" && s.FloatImage == "":
		return errs.Invalidf("--float-secret needs --float-image")
	}
	for _, name := range s.Records {
		if !labels.ValidHost(strings.TrimPrefix(name, "*.")) || net.ParseIP(name) != nil {
			return errs.Invalidf("--records: %.255q is neither a DNS name nor *.DOMAIN", name)
		}
	}
	for _, f := range s.Floats {
		if _, valid := labels.FloatingIP(f.String()); !valid {
			return errs.Invalidf("--float: %s is not a unicast address", f)
		}
	}
	return nil
}
