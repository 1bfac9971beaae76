package underlay

import (
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

// Table is the name of the nftables tables.
const Table = "skep-underlay"

// writeRules reserves the addresses of the tunnel for traffic between hosts: packets with these addresses
// are dropped on other interfaces, packets from the tunnel are not forwarded, and packets to other hosts leave
// by the tunnel or not at all. Containers therefore cannot use it.
func (u *Underlay) writeRules() error {
	all := cluster.TunnelNet(u.at)
	b := u.nft.Batch()
	t := b.RecreateTable(nft.IP6, Table+u.cfg.Suffix)
	in, out := b.BaseChain(t, "in", nft.Raw), b.BaseChain(t, "out", nft.Output)
	for _, end := range []nft.Field{nft.Source, nft.Dest} {
		b.Rule(in, nft.NotIif(u.name), nft.NotIif("lo"), nft.Within(end, all), nft.Drop())
	}
	b.Rule(in, nft.Iif(u.name), nft.NotWithin(nft.Dest, netip.PrefixFrom(u.at, 128)), nft.Drop())
	b.Rule(out, nft.NotOif(u.name), nft.NotOif("lo"), nft.Within(nft.Dest, all), nft.Drop())
	return b.Commit()
}

// writeRelay makes a relay send packets for other hosts back into the tunnel. This happens before routing,
// so the host's forwarding settings and rules do not matter. Only relays have this rule, so there are no loops.
func (u *Underlay) writeRelay() error {
	l, err := u.cfg.Links.LinkByName(u.name)
	if err != nil {
		return err
	}
	b := u.nft.Batch()
	t := b.RecreateTable(nft.Netdev, Table+u.cfg.Suffix)
	if u.isRelay {
		relay := b.BaseChain(t, "relay", nft.Ingress(u.name))
		elsewhere := []nft.Exprs{nft.EtherType(unix.ETH_P_IPV6), nft.NotWithin(nft.Dest, netip.PrefixFrom(u.at, 128)), nft.Within(nft.Dest, cluster.TunnelNet(u.at))}
		b.Rule(relay, append(elsewhere, nft.DupTo(l.Attrs().Index), nft.Drop())...)
	}
	return b.Commit()
}

// DropTables deletes the tables of a daemon, if they exist.
func DropTables(c *nft.Conn, suffix string) error {
	b := c.Batch()
	for _, f := range []nft.Family{nft.IP6, nft.Netdev} {
		if c.Has(f, Table+suffix) { // otherwise the kernel may lack the family
			b.DeleteTable(f, Table+suffix)
		}
	}
	return b.Commit()
}
