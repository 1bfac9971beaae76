package border

import (
	"net/netip"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/nft"
)

const offlineTable = "skep-offline"

// Offline are the rules of a task in a drill, which has the secrets of the real swarm and must not use them.
type Offline struct {
	// Overlays are the only subnets to which the task can open connections.
	Overlays []netip.Prefix
}

// Write writes the rules into a namespace.
func (o Offline) Write(ns netns.NsHandle) error {
	c := nft.On(ns)
	defer c.Close()

	b := c.Batch()
	for _, f := range families() {
		t := b.RecreateTable(f, offlineTable)
		out := b.BaseChain(t, "output", nft.Output)
		b.Rule(out, nft.ReplyDirection(), nft.Accept())
		b.Rule(out, nft.ToHost(), nft.Accept()) // the container's own addresses

		if f == nft.IP6 {
			for _, kind := range neighbourTypes {
				b.Rule(out, nft.ICMPType(f, kind), nft.Accept())
			}
		}
		for _, subnet := range o.Overlays {
			if t.Matches(subnet.Addr()) {
				b.Rule(out, nft.Within(nft.Dest, subnet), nft.Accept())
			}
		}

		b.Reject(out, nil, nft.PortUnreachable)
	}

	return b.Commit()
}
