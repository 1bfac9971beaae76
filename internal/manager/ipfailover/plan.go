// Package ipfailover assigns the floating IP addresses of services to nodes, one node at a time,
// and another one when that is lost. It only writes Node.Floats; package floatingip of the node
// does the rest.
package ipfailover

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/store"
)

// Plan returns the writes that assign each address to one node. They must be applied together.
// silent has the nodes whose hosts do not answer. A node keeps its addresses as long as it can. If
// no other node can have an address, it stays.
func Plan(nodes []*cluster.Node, wanted []netip.Prefix, silent map[string]bool) (todo []store.Change) {
	held := map[string][]netip.Prefix{}
	for _, f := range wanted {
		had := slices.IndexFunc(nodes, func(n *cluster.Node) bool {
			return slices.ContainsFunc(n.Floats, func(h netip.Prefix) bool { return h.Addr() == f.Addr() })
		})
		var to *cluster.Node
		if had >= 0 && able(nodes[had], silent) {
			to = nodes[had]
		} else {
			to = next(nodes, f, silent, held)
		}
		if to == nil && had >= 0 {
			to = nodes[had]
		}
		if to != nil {
			held[to.ID] = append(held[to.ID], f)
		}
	}
	for _, n := range nodes {
		if !slices.Equal(n.Floats, held[n.ID]) {
			c := *n
			c.Floats = held[n.ID]
			todo = append(todo, store.Nodes.Update(&c))
		}
	}
	return todo
}

// able reports whether a node can keep an address. A node that is still reconnecting to a new
// leader can.
func able(n *cluster.Node, silent map[string]bool) bool {
	return !n.Down() && !n.Draining() && !silent[n.ID]
}

// next returns the node that gets an address: the one with the fewest addresses, if possible in
// the subnet of the address. It returns nil if there is none.
func next(nodes []*cluster.Node, f netip.Prefix, silent map[string]bool, held map[string][]netip.Prefix) *cluster.Node {
	near := func(n *cluster.Node) bool { return f.Contains(n.DataAddr.Unmap()) }
	var can []*cluster.Node
	for _, n := range nodes {
		if n.Ready() && !silent[n.ID] && n.SupportedFormat >= store.FormatSecond && (near(n) || !slices.ContainsFunc(nodes, near)) {
			can = append(can, n)
		}
	}
	if len(can) == 0 {
		return nil
	}
	return slices.MinFunc(can, func(a, b *cluster.Node) int {
		return cmp.Or(len(held[a.ID])-len(held[b.ID]), cmp.Compare(a.ID, b.ID))
	})
}
