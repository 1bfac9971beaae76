package images

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// minCopies is the number of nodes that keep an image which no registry has.
const minCopies = 2

// holdings has the images that nodes have reported, by the ids of the nodes.
type holdings map[string][]nodeapi.HeldImage

// shortage is an image that too few nodes have for a platform.
type shortage struct {
	ref, platform string
	candidates    []*cluster.Node // the nodes that could take a copy, the best first
}

// plan returns the images without a registry that need a further copy. held has the nodes that have answered. Nodes for
// which uses is true come first, since they are fetching the image anyway.
func plan(nodes []*cluster.Node, held holdings, uses func(nodeID, ref string) bool) (short []shortage) {
	type key struct{ ref, platform string }
	holders, local := map[key][]string{}, map[string]bool{}
	for node, list := range held {
		for _, h := range list {
			local[h.Ref] = local[h.Ref] || h.Local
			for _, p := range h.Platforms {
				holders[key{h.Ref, p}] = append(holders[key{h.Ref, p}], node)
			}
		}
	}
	byName := func(a, b key) int { return cmp.Or(cmp.Compare(a.ref, b.ref), cmp.Compare(a.platform, b.platform)) }
	for _, k := range slices.SortedFunc(maps.Keys(holders), byName) {
		have := slices.Compact(slices.Sorted(slices.Values(holders[k])))
		if !local[k.ref] || len(have) >= minCopies {
			continue
		}
		others := slices.DeleteFunc(slices.Clone(nodes), func(n *cluster.Node) bool {
			_, answered := held[n.ID]
			return !answered || slices.Contains(have, n.ID)
		})
		slices.SortStableFunc(others, func(a, b *cluster.Node) int {
			return cmp.Compare(rank(a, uses(a.ID, k.ref)), rank(b, uses(b.ID, k.ref)))
		})
		if len(others) > 0 {
			short = append(short, shortage{k.ref, k.platform, others})
		}
	}
	return short
}

// rank orders the nodes for a copy. Managers stay longest in a swarm, and drained nodes may be about to leave.
func rank(n *cluster.Node, uses bool) int {
	switch {
	case uses:
		return 0
	case n.Disk.Full:
		return 4
	case n.Manager != nil:
		return 1
	case !n.Draining():
		return 2
	}
	return 3
}

// newest returns the image whose tag was set last, or zero.
func newest(held holdings) (last nodeapi.HeldImage) {
	for _, node := range slices.Sorted(maps.Keys(held)) {
		for _, h := range held[node] {
			if last.Digest == "" || h.Tagged > last.Tagged {
				last = h
			}
		}
	}
	return last
}

// merged returns one image with the platforms of all nodes, or zero. It is local if any node says so.
func merged(held holdings) (all nodeapi.HeldImage) {
	for _, node := range slices.Sorted(maps.Keys(held)) {
		for _, h := range held[node] {
			h.Local = h.Local || all.Local
			h.Platforms = slices.Compact(slices.Sorted(slices.Values(slices.Concat(h.Platforms, all.Platforms))))
			all = h
		}
	}
	return all
}
