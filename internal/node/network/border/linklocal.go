package border

import (
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/nft"
)

const linkLocalTable = "skep-link-local"

// CloseLinkLocal writes rules into a namespace that refuse connections to link-local addresses, except to the port of DNS.
// Some clouds serve names and a server's credentials at the same address.
func CloseLinkLocal(ns netns.NsHandle) error {
	c := nft.On(ns)
	defer c.Close()

	b := c.Batch()
	for _, f := range families() {
		out := b.BaseChain(b.RecreateTable(f, linkLocalTable), "output", nft.Output)
		b.Rule(out, nft.NotWithin(nft.Dest, nft.LinkLocalOf(f)), nft.Accept())
		b.Rule(out, nft.ReplyDirection(), nft.Accept())
		b.Rule(out, nft.ToHost(), nft.Accept()) // the container's own addresses

		if f == nft.IP6 {
			for _, kind := range neighbourTypes {
				b.Rule(out, nft.ICMPType(f, kind), nft.Accept())
			}
		}
		for _, proto := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			b.Rule(out, nft.Transport(proto), nft.ToPort(nft.DNSPort), nft.Accept())
		}

		b.Reject(out, nil, nft.PortUnreachable)
	}

	return b.Commit()
}
