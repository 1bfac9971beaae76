package firewall

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

// builder writes the rules of one family.
type builder struct {
	*nft.Batch
	f                 nft.Family
	t                 *nft.Table
	nets              []Bridge // sorted by interface
	passes            *Mark    // see Config.Passes
	bridges, internal *nft.Set
	anyAddr, addr     *nft.Set
	open, published   *nft.Set
	clients           clients
	linked            Links
	rules             map[string]int // number of rules written, by chain
}

// bridgeSets returns the sets of the bridges that are not internal, and of those that are.
func bridgeSets(t *nft.Table) [2]*nft.Set {
	return [2]*nft.Set{t.Set("bridges", nft.IifName), t.Set("internal", nft.IifName)}
}

func (b *builder) sets(ports Ports) {
	all := bridgeSets(b.t)
	b.bridges, b.internal = b.Set(all[0]), b.Set(all[1])
	for _, n := range b.nets {
		set := b.bridges
		if n.Internal {
			set = b.internal
		}
		b.Add(set, nft.Element{Key: nft.IfKey(n.Link)})
	}
	b.anyAddr, b.addr = portMaps(b.t)
	b.open, b.published = openPorts(b.t), publishedPorts(b.t)
	for _, s := range []*nft.Set{b.anyAddr, b.addr, b.open, b.published} {
		b.Set(s)
	}
	eachPort(b.t, ports, b.Add)
	eachPublished(b.t, ports.atContainers(), b.Add)
}

func (b *builder) chain(name string, h nft.Hook) nft.ChainRef {
	b.rules[name] = 0
	return b.BaseChain(b.t, name, h)
}

func (b *builder) rule(c nft.ChainRef, parts ...nft.Exprs) {
	b.Rule(c, parts...)
	b.rules[c.Name]++
}

// nat writes DNAT rules for published ports and SNAT rules for packets to the outside.
func (b *builder) nat() {
	pub := b.Chain(b.t, "publish")
	b.rule(pub, nft.DNATByMap(b.addr))
	b.rule(pub, nft.DNATByMap(b.anyAddr))
	pre := b.chain("prerouting", nft.PreroutingNAT)
	if b.f == nft.IP6 {
		// The kernel does not forward packets from link-local addresses: a relay accepts the connection.
		b.rule(pre, nft.Within(nft.Source, nft.LinkLocal), nft.Accept())
	}
	b.rule(pre, nft.ToHost(), nft.Jump(pub.Name))
	out := b.chain("output", nft.OutputNAT)
	if b.f == nft.IP6 {
		// Packets from ::1 cannot leave the host: a relay accepts the connection (package hostport).
		b.rule(out, nft.Within(nft.Dest, nft.Loopback(b.f)), nft.Accept())
		b.rule(out, nft.Within(nft.Source, nft.LinkLocal), nft.Accept())
	}
	b.rule(out, nft.ToHost(), nft.Jump(pub.Name))

	// SNAT keeps the source port. If that is the host's port for SSH, the API or the swarm, packets that other hosts
	// send to that port would count as replies to the container, so such connections get a random source port.
	remap := b.Chain(b.t, "remap")
	for _, port := range cluster.ReservedPorts() {
		for _, proto := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			b.rule(remap, nft.Transport(proto), nft.FromPort(port), nft.MasqueradeRandomly())
		}
	}
	post := b.chain("postrouting", nft.PostroutingNAT)
	for _, n := range b.nets {
		// Hairpin NAT: if a container connects to a published port of its own network, the answer would otherwise come
		// directly from the other container, with an address that the client did not use.
		b.rule(post, nft.Iif(n.Link), nft.Oif(n.Link), nft.StatusDNAT(), nft.Masquerade())
		b.rule(post, nft.Oif(n.Link), nft.Within(nft.Source, nft.Loopback(b.f)), nft.Masquerade())
		for _, sub := range b.subnetsOf(n) {
			if sub.Masquerade && !n.Internal {
				snat := nft.Masquerade()
				if sub.From.IsValid() {
					snat = nft.SNAT(sub.From)
				}
				b.rule(post, nft.Within(nft.Source, sub.Prefix), nft.NotOif(n.Link), nft.Jump(remap.Name))
				b.rule(post, nft.Within(nft.Source, sub.Prefix), nft.NotOif(n.Link), snat)
			}
		}
	}
}

// subnetsOf returns the subnets of a bridge in this family.
func (b *builder) subnetsOf(n Bridge) []Subnet {
	return slices.DeleteFunc(slices.Clone(n.Subnets), func(s Subnet) bool { return nft.FamilyOf(s.Addr()) != b.f })
}

// acceptRouted accepts packets to containers of a bridge that need no NAT.
func (b *builder) acceptRouted(fwd nft.ChainRef, n Bridge) {
	icmp := uint8(unix.IPPROTO_ICMP)
	if b.f == nft.IP6 {
		icmp = unix.IPPROTO_ICMPV6
	}
	for _, s := range b.subnetsOf(n) {
		switch {
		case s.Open:
			b.rule(fwd, nft.Oif(n.Link), nft.Accept())
		case s.Routed:
			b.rule(fwd, nft.Oif(n.Link), nft.Transport(icmp), nft.Accept())
		}
	}
	for _, by := range n.Trusted {
		b.rule(fwd, nft.Iif(by), nft.Oif(n.Link), nft.In(b.published), nft.Accept())
	}
}

// filter isolates bridges from each other and closes ports that are not published.
func (b *builder) filter() {
	b.rule(b.chain("raw", nft.Raw), nft.NotIif("lo"), nft.Within(nft.Dest, nft.Loopback(b.f)), nft.Drop())

	fwd := b.chain("forward", nft.Forward)
	b.rule(fwd, nft.Established(), nft.Accept())
	b.onlyClients(fwd)
	for _, n := range b.nets {
		if !n.NoICC { // matters only if bridged frames pass the IP hooks
			b.rule(fwd, nft.Iif(n.Link), nft.Oif(n.Link), nft.Accept())
		}
	}
	b.rule(fwd, nft.In(b.internal, nft.IifName), nft.Drop())
	b.rule(fwd, nft.In(b.internal, nft.OifName), nft.Drop())
	b.rule(fwd, nft.In(b.bridges, nft.OifName), nft.StatusDNAT(), nft.Accept())
	b.rule(fwd, nft.In(b.bridges, nft.OifName), nft.In(b.open), nft.Accept())
	if b.passes != nil {
		b.rule(fwd, nft.In(b.bridges, nft.OifName), nft.Marked(b.passes.Value, b.passes.Mask), nft.Accept())
	}
	for _, n := range b.nets {
		b.acceptRouted(fwd, n)
	}
	b.links(fwd, b.linked)
	b.rule(fwd, nft.In(b.bridges, nft.IifName), nft.In(b.bridges, nft.OifName), nft.Drop())
	b.rule(fwd, nft.In(b.bridges, nft.IifName), nft.Accept())
	b.rule(fwd, nft.In(b.bridges, nft.OifName), nft.Drop())
}
