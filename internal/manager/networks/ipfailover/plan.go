// Package ipfailover assigns the floating IP addresses of services and the gateway to nodes, one at a time,
// and another one when that is lost. It only writes Node.Floats; package floatingip of the node
// does the rest.
package ipfailover

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Gateway limits which nodes can have the floating addresses of the gateway.
type Gateway struct {
	Floats []netip.Prefix
	// Working has the nodes that can get an address, and Failed those that must give theirs up.
	Working, Failed map[string]bool
}

func (g Gateway) has(f netip.Prefix) bool {
	return slices.ContainsFunc(g.Floats, func(own netip.Prefix) bool { return own.Addr() == f.Addr() })
}

// Plan returns the writes that assign each address to one node. They must be applied together.
// silent has the nodes whose hosts do not answer. A node keeps its addresses as long as it can. If
// no other node can have an address, it stays.
func Plan(nodes []*cluster.Node, wanted []netip.Prefix, silent map[string]bool, g Gateway) (todo []store.Change) {
	held := map[string][]netip.Prefix{}
	for _, f := range wanted {
		holder := slices.IndexFunc(nodes, func(n *cluster.Node) bool { return n.Holds(f.Addr()) })
		var to *cluster.Node
		if holder >= 0 && canKeep(nodes[holder], silent) && !(g.has(f) && g.Failed[nodes[holder].ID]) {
			to = nodes[holder]
		} else {
			to = next(nodes, f, held, func(n *cluster.Node) bool { return canKeep(n, silent) && (!g.has(f) || g.Working[n.ID]) })
		}
		if to == nil && holder >= 0 {
			to = nodes[holder]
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

// canKeep reports whether a node can keep an address. A node that is still reconnecting to a new
// leader can.
func canKeep(n *cluster.Node, silent map[string]bool) bool {
	return !n.Down() && !n.Draining() && !n.Rebooting() && !silent[n.ID]
}

// next returns the node that gets an address: the one with the fewest addresses, if possible in
// the subnet of the address. It returns nil if there is none.
func next(nodes []*cluster.Node, f netip.Prefix, held map[string][]netip.Prefix, fits func(*cluster.Node) bool) *cluster.Node {
	inSubnet := func(n *cluster.Node) bool { return f.Contains(n.DataAddr.Unmap()) }
	var candidates []*cluster.Node
	for _, n := range nodes {
		// A node outside the subnet qualifies only if no node at all is in it.
		if n.Ready() && fits(n) && (inSubnet(n) || !slices.ContainsFunc(nodes, inSubnet)) {
			candidates = append(candidates, n)
		}
	}
	if len(candidates) == 0 {
		return nil
	}
	return slices.MinFunc(candidates, func(a, b *cluster.Node) int {
		return cmp.Or(len(held[a.ID])-len(held[b.ID]), cmp.Compare(a.ID, b.ID))
	})
}
