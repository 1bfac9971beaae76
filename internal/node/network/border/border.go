// Package border writes the rules that limit what a container reaches, above all in a sealed stack. They are in its own
// network namespace, where a reload of the host's firewall does not touch them. They hold only against processes without
// CAP_NET_ADMIN and CAP_NET_RAW.
package border

import (
	"encoding/binary"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/nodeapi"
)

const table = "skep-seal"

// Rules say where a container may connect. The internet is always open, and so are replies to incoming connections.
type Rules struct {
	// Overlays has the subnets that are open at each interface in an overlay network. Nothing else leaves by them.
	Overlays map[string][]netip.Prefix
	// Guest has what is open at each interface in a network of another stack. No connection comes in by them.
	Guest map[string][]netip.AddrPort
	// Doors are open like Allowed, but only at one port.
	Doors []netip.AddrPort
	// Allowed are open although they are private, or belong to a node.
	Allowed []netip.Prefix
	// Refused are closed although they may be public, and so are the addresses in Border.
	Refused []netip.Prefix
	nodeapi.Border
}

// Write replaces the rules in a namespace, in one transaction.
func (r *Rules) Write(ns netns.NsHandle) error {
	c := nft.On(ns)
	defer c.Close()
	b := c.Batch()
	for _, f := range families() {
		r.family(b, f)
	}
	return b.Commit()
}

// families returns the address families that the kernel supports. Whether the host uses IPv6 does not matter, since a
// container can enable it for itself.
func families() []nft.Family {
	if _, err := os.Stat("/proc/sys/net/ipv6"); os.IsNotExist(err) {
		return []nft.Family{nft.IP4}
	}
	return []nft.Family{nft.IP4, nft.IP6}
}

// refusedSet returns the set in which the rules record destinations. While it is full, they refuse without a record.
func refusedSet(t *nft.Table) *nft.Set {
	const maxElements = 64
	return t.Memory("refused", maxElements, nft.Dest, nft.Port)
}

// TakeRefused returns the destinations that the rules in a namespace have refused, and forgets them.
func TakeRefused(ns netns.NsHandle) (all []netip.AddrPort, err error) {
	c := nft.On(ns)
	defer c.Close()
	b := c.Batch()
	for _, f := range families() {
		set := refusedSet(nft.TableOf(f, table))
		keys, err := c.Keys(set)
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			portOffset := len(key) - portKeyLen
			if a, ok := netip.AddrFromSlice(key[:max(portOffset, 0)]); ok {
				all = append(all, netip.AddrPortFrom(a, binary.BigEndian.Uint16(key[portOffset:])))
				b.Del(set, nft.Element{Key: key})
			}
		}
	}
	if len(all) == 0 {
		return nil, nil
	}
	return all, b.Commit()
}

// portKeyLen is the length of a port in a key with several fields.
const portKeyLen = 4

// neighbourTypes are the ICMPv6 types of neighbour and multicast listener discovery. Only the kernel can send them.
var neighbourTypes = []byte{131, 132, 135, 136, 143}

// family adds the table of one family. Every packet of an outgoing connection is checked, so that a changed seal also
// ends existing connections.
func (r *Rules) family(b *nft.Batch, f nft.Family) {
	t := b.RecreateTable(f, table)
	b.Rule(b.BaseChain(t, "forward", nft.Forward), nft.Drop())
	refuse := b.Chain(t, "refuse")
	refused := b.Set(refusedSet(t))
	b.Rule(refuse, nft.SYN(), nft.AddToSet(refused))
	b.Rule(refuse, nft.Transport(unix.IPPROTO_UDP), nft.AddToSet(refused))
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
	// The translation of virtual IPs comes first, so these rules see the addresses of tasks.
	for name, open := range r.Guest {
		acceptPorts(b, out, "doors-"+name, open, nft.Oif(name))
		b.Rule(out, nft.Oif(name), nft.Jump(refuse.Name))
		in := b.BaseChain(t, "input-"+name, nft.Input)
		b.Rule(in, nft.NotIif(name), nft.Accept())
		b.Rule(in, nft.ReplyDirection(), nft.Accept())
		b.Reject(in, nft.OriginalDirection(), nft.PortUnreachable)
		b.Rule(in, nft.Drop()) // a reset for a packet that is only out of its window would end the connection
	}
	acceptPorts(b, out, "doors", r.Doors, nil)
	each(r.Allowed, nft.Accept())
	gateways := addressSet(b, t, "gateways", r.Gateways)
	for _, p := range r.GatewayPorts {
		b.Rule(out, nft.Transport(hostport.Protocols[string(p.Protocol)]), nft.ToPort(uint16(p.PublishedPort)), nft.In(gateways), nft.Accept())
	}
	b.Rule(out, nft.In(addressSet(b, t, "nodes", r.Nodes)), nft.Jump(refuse.Name))
	each(slices.Concat(cluster.NonPublicNetworks(), r.Refused), nft.Jump(refuse.Name))
}

// acceptPorts adds a set of destinations, and rules that accept matching TCP and UDP packets to them.
func acceptPorts(b *nft.Batch, c nft.ChainRef, name string, open []netip.AddrPort, match nft.Exprs) {
	t := &nft.Table{Table: c.Table}
	var elements []nft.Element
	for _, to := range slices.Compact(slices.SortedFunc(slices.Values(open), netip.AddrPort.Compare)) {
		if t.Matches(to.Addr()) {
			key := append(binary.BigEndian.AppendUint16(to.Addr().AsSlice(), to.Port()), 0, 0) // pads the port to portKeyLen
			elements = append(elements, nft.Element{Key: key})
		}
	}
	if len(elements) == 0 {
		return
	}
	set := b.Set(t.Set(name, nft.Dest, nft.Port), elements...)
	for _, proto := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
		b.Rule(c, match, nft.Transport(proto), nft.In(set), nft.Accept())
	}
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
