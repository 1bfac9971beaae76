// Package border writes the rules that limit what a container of a sealed stack reaches. They are in the container's own
// network namespace, where a reload of the host's firewall does not touch them. They hold only against processes without
// CAP_NET_ADMIN and CAP_NET_RAW.
package border

import (
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

const table = "skep-seal"

// Rules say where a container may connect. The internet is always open, and so are replies to incoming connections.
type Rules struct {
	// Overlays has the subnets that are open at each interface in an overlay network. Nothing else leaves by them.
	Overlays map[string][]netip.Prefix
	// Allowed are open although they are private, or belong to a node.
	Allowed []netip.Prefix
	// Refused are closed although they may be public, and so are the addresses in Border.
	Refused []netip.Prefix
	cluster.Border
}

// Write replaces the rules in a namespace, in one transaction.
func (r *Rules) Write(ns netns.NsHandle) error {
	c := nft.On(ns)
	defer c.Close()
	b := c.Batch()
	r.family(b, nft.IP4)
	// Whether the host uses IPv6 does not matter, since a container can enable it for itself.
	if _, err := os.Stat("/proc/sys/net/ipv6"); !os.IsNotExist(err) {
		r.family(b, nft.IP6)
	}
	return b.Commit()
}

// neighbourTypes are the ICMPv6 types of neighbour and multicast listener discovery. Only the kernel can send them.
var neighbourTypes = []byte{131, 132, 135, 136, 143}

// family adds the table of one family. Every packet of an outgoing connection is checked, so that a changed seal also
// ends existing connections.
func (r *Rules) family(b *nft.Batch, f nft.Family) {
	t := b.RecreateTable(f, table)
	b.Rule(b.BaseChain(t, "forward", nft.Forward), nft.Drop())
	refuse := b.Chain(t, "refuse")
	b.Reject(refuse, nil, nft.PortUnreachable)
	out := b.BaseChain(t, "output", nft.Output)
	each := func(networks []netip.Prefix, rest ...nft.Exprs) {
		for _, p := range networks {
			if t.Matches(p.Addr()) {
				b.Rule(out, nft.Within(nft.Dest, p), nft.Rule(rest...))
			}
		}
	}

	b.Rule(out, nft.ReplyDirection(), nft.Accept())
	if f == nft.IP6 {
		for _, kind := range neighbourTypes {
			b.Rule(out, nft.ICMPType(f, kind), nft.Accept())
		}
	}
	// IP_FREEBIND needs no capability. With a forged source, a container could send itself a request from any address,
	// and then reply to it.
	b.Rule(out, nft.NotFromHost(), nft.Drop())
	b.Rule(out, nft.Oif("lo"), nft.Accept())
	for name, subnets := range r.Overlays {
		each(subnets, nft.Oif(name), nft.Accept())
		b.Rule(out, nft.Oif(name), nft.Jump(refuse.Name))
	}
	each(r.Allowed, nft.Accept())
	gateways := addressSet(b, t, "gateways", r.Gateways)
	for _, p := range r.GatewayPorts {
		b.Rule(out, nft.Transport(hostport.Protocols[string(p.Protocol)]), nft.ToPort(uint16(p.PublishedPort)), nft.In(gateways), nft.Accept())
	}
	b.Rule(out, nft.In(addressSet(b, t, "nodes", r.Nodes)), nft.Jump(refuse.Name))
	each(slices.Concat(cluster.NonPublicNetworks(), r.Refused), nft.Jump(refuse.Name))
}

// addressSet adds a set of those destinations that are of the table's family.
func addressSet(b *nft.Batch, t *nft.Table, name string, addrs []netip.Addr) *nft.Set {
	var elements []nft.Element
	for _, a := range addrs {
		if t.Matches(a) {
			elements = append(elements, nft.Element{Key: a.AsSlice()})
		}
	}
	return b.Set(t.Set(name, nft.Dest), elements...)
}
