package firewall

import (
	"errors"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/nft"
)

// Sources has the limits of packets by the bridge port on which they arrive. Ports without an entry accept any.
type Sources map[string]Source

// Source limits what a container sends to a bridge.
type Source struct {
	// Addrs are the source addresses that its packets may have.
	Addrs []netip.Addr
	// NoLinkLocal drops its TCP connections to link-local addresses, except to name servers. The rules in its own
	// namespace refuse them too, but do not see what it writes to a packet socket.
	NoLinkLocal bool
}

// Equal reports whether two sources have the same limits.
func (s Source) Equal(other Source) bool {
	return slices.Equal(s.Addrs, other.Addrs) && s.NoLinkLocal == other.NoLinkLocal
}

// SetSources replaces the entries in old by those in next.
func (r *Rules) SetSources(old, next Sources) error {
	if r.cfg.Off || len(old)+len(next) == 0 {
		return nil
	}
	return r.changes.Add(change{oldSources: old, newSources: next})
}

// sourceSets returns the sets of the ports with an entry, and of their addresses.
func sourceSets(t *nft.Table) (ports, four, six *nft.Set) {
	return t.Set("ports", nft.IifName), t.SetOf(nft.IP4, "sources", nft.IifName, nft.Source), t.SetOf(nft.IP6, "sources6", nft.IifName, nft.Source)
}

// noLinkLocalSet returns the set of the ports with Source.NoLinkLocal.
func noLinkLocalSet(t *nft.Table) *nft.Set { return t.Set("no-link-local", nft.IifName) }

// eachSource calls do with the elements of the sets of sources.
func eachSource(t *nft.Table, s Sources, do func(*nft.Set, ...nft.Element)) {
	ports, four, six := sourceSets(t)
	for _, port := range slices.Sorted(maps.Keys(s)) {
		do(ports, nft.Element{Key: nft.IfKey(port)})
		if s[port].NoLinkLocal {
			do(noLinkLocalSet(t), nft.Element{Key: nft.IfKey(port)})
		}
		for _, a := range s[port].Addrs {
			of := four
			if a.Is6() {
				of = six
			}
			do(of, nft.Element{Key: append(nft.IfKey(port), a.AsSlice()...)})
		}
	}
}

// filtersBridged reports whether this kernel can filter bridged frames. It is tested once.
func (r *Rules) filtersBridged() bool {
	if r.bridged != nil {
		return *r.bridged
	}
	b := r.nft.Batch()
	b.BaseChain(b.RecreateTable(nft.Bridge, r.table()), "sources", nft.BridgePrerouting)
	err := b.Commit()
	supported := err == nil
	if !supported {
		r.cfg.Log.Warn("source addresses of containers not checked: this kernel has no nftables for bridges", "err", err)
	}
	r.bridged = &supported
	return supported
}

// writeSources writes the rules that drop packets with a source address of another container, also in ARP
// and neighbour discovery. Every container may use unspecified addresses and the link-local ones of IPv6.
func (r *Rules) writeSources(b *nft.Batch) map[string]int {
	t := b.RecreateTable(nft.Bridge, r.table())
	g := &builder{Batch: b, f: nft.Bridge, t: t, rules: map[string]int{b.SetOwner(t, r.cfg.Owner).Name: 0}}
	ports, four, six := sourceSets(t)
	for _, s := range []*nft.Set{ports, four, six, noLinkLocalSet(t)} {
		b.Set(s)
	}
	eachSource(t, r.sources, b.Add)
	link := netip.MustParsePrefix("fe80::/10")
	in := g.chain("sources", nft.BridgePrerouting)
	g.rule(in, nft.NotIn(ports), nft.Accept())
	for _, tag := range []uint16{unix.ETH_P_8021Q, unix.ETH_P_8021AD} { // receivers strip any number of tags with id 0
		g.rule(in, nft.OuterType(tag), nft.Drop())
	}
	g.rule(in, nft.EtherType(unix.ETH_P_IP), nft.In(four), nft.Accept())
	g.rule(in, nft.EtherType(unix.ETH_P_IP), nft.Is(nft.Source, netip.IPv4Unspecified()), nft.Accept())
	g.rule(in, nft.EtherType(unix.ETH_P_IP), nft.Drop())
	g.rule(in, nft.EtherType(unix.ETH_P_ARP), nft.In(four, nft.IifName, nft.Sender), nft.Accept())
	g.rule(in, nft.EtherType(unix.ETH_P_ARP), nft.Is(nft.Sender, netip.IPv4Unspecified()), nft.Accept())
	g.rule(in, nft.EtherType(unix.ETH_P_ARP), nft.Drop())
	g.rule(in, nft.EtherType(unix.ETH_P_IPV6), nft.Advertises(), nft.NotIn(six, nft.IifName, nft.Advertised), nft.NotWithin(nft.Advertised, link), nft.Drop())
	g.rule(in, nft.EtherType(unix.ETH_P_IPV6), nft.In(six), nft.Accept())
	g.rule(in, nft.EtherType(unix.ETH_P_IPV6), nft.Within(nft.Source, link), nft.Accept())
	g.rule(in, nft.EtherType(unix.ETH_P_IPV6), nft.Is(nft.Source, netip.IPv6Unspecified()), nft.Accept())
	g.rule(in, nft.EtherType(unix.ETH_P_IPV6), nft.Drop())
	g.closeLinkLocal()
	return g.rules
}

// closeLinkLocal writes the rules for Source.NoLinkLocal.
func (b *builder) closeLinkLocal() {
	in := b.chain("link-local", nft.BridgePrerouting)
	b.rule(in, nft.NotIn(noLinkLocalSet(b.t)), nft.Accept())
	b.rule(in, nft.Transport(unix.IPPROTO_TCP), nft.ToPort(nft.DNSPort), nft.Accept())
	b.rule(in, nft.EtherType(unix.ETH_P_IP), nft.Within(nft.Dest, nft.LinkLocalOf(nft.IP4)), nft.SYN(), nft.Drop())
	b.rule(in, nft.EtherType(unix.ETH_P_IPV6), nft.Within(nft.Dest, nft.LinkLocalOf(nft.IP6)), nft.SYN(), nft.Drop())
}

// dropBridgeTable deletes a table for bridged frames, if it exists.
func dropBridgeTable(c *nft.Conn, table string) error {
	if !c.Has(nft.Bridge, table) { // this kernel may not have the family
		return nil
	}
	b := c.Batch()
	b.DeleteTable(nft.Bridge, table)
	err := b.Commit()
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}
