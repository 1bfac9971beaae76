package cluster

import (
	"crypto/sha256"
	"net/netip"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// UnderlayWireGuard is the value of the label skep.underlay of nodes in a swarm with an underlay.
const UnderlayWireGuard = "wireguard"

// Underlay reports whether the hosts of a swarm use WireGuard for all traffic between them, except that to the
// cluster port. It is set when the swarm is created and never changes.
func Underlay(s *swarm.Spec) (bool, error) {
	if s == nil {
		return false, nil
	}
	o := labels.Parse(s.Labels)
	return o.Underlay, o.Err(labels.Underlay)
}

// Tunnel is the WireGuard endpoint of a host.
type Tunnel struct {
	Key string // public key in WireGuard's format, with 44 characters
	// Endpoint is the UDP address of the host. Hosts behind NAT have none. Others learn it from
	// received packets.
	Endpoint netip.AddrPort
}

// TunnelAddr returns the address of a node in the underlay. It is derived from the ids of the
// swarm and the node, so it needs no assignment and is unique.
func TunnelAddr(clusterID, nodeID string) netip.Addr {
	swarm, node := sha256.Sum256([]byte("skep underlay "+clusterID)), sha256.Sum256([]byte(nodeID))
	a := [16]byte{0: 0xfd} // RFC 4193
	copy(a[1:8], swarm[:])
	copy(a[8:], node[:])
	return netip.AddrFrom16(a)
}

// TunnelNet returns the network of all tunnel addresses in the swarm of a.
func TunnelNet(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, 64).Masked() }
