package assign

import (
	"slices"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// Cursor is the position of one session in the planner's changes.
type Cursor struct {
	started bool              // the complete set has been returned
	own     uint64            // generation of the node's own items
	nets    map[string]uint64 // generation of the items of each of its networks
}

// Next returns the changes for a node since the last call with its cursor, and whether they are
// the complete set. It returns nil if there are none.
func (p *Planner) Next(node string, c *Cursor) (items []*Item, complete bool) {
	own := p.nodes[node]
	if own == nil {
		return nil, false
	}
	if c.started {
		if p.unchanged(node, own, c) {
			return nil, false
		}
		items, ok := p.changes(node, own, c)
		if ok {
			return items, false
		}
	}
	c.started, c.own, c.nets = true, own.gen, map[string]uint64{}
	items = own.all()
	for _, id := range p.networksByNode[node] {
		if set := p.nets[id]; set != nil {
			c.nets[id] = set.gen
			items = append(items, set.all()...)
		}
	}
	return withoutSelf(node, items), true
}

// unchanged reports whether nothing has changed for a node.
func (p *Planner) unchanged(node string, own *itemSet, c *Cursor) bool {
	networks := p.networksByNode[node]
	if own.gen != c.own || len(networks) != len(c.nets) {
		return false
	}
	for _, id := range networks {
		gen, known := c.nets[id]
		if set := p.nets[id]; !known || set == nil || set.gen != gen {
			return false
		}
	}
	return true
}

// changes returns the changes for a node that has the complete set. It returns false if the
// history does not go back far enough.
func (p *Planner) changes(node string, own *itemSet, c *Cursor) ([]*Item, bool) {
	delta, ok := own.since(c.own)
	if !ok {
		return nil, false
	}
	items := slices.Clone(delta)
	for id, gen := range c.nets {
		set := p.nets[id]
		if set == nil {
			return nil, false
		}
		delta, ok := set.since(gen)
		if !ok {
			return nil, false
		}
		if slices.Contains(p.networksByNode[node], id) {
			items = append(items, delta...)
			continue
		}
		// The node has left the network, so it must delete every item of the network that it may have.
		for _, it := range delta {
			items = append(items, &Item{Kind: it.Kind, ID: it.ID})
		}
		for k := range set.items {
			items = append(items, &Item{Kind: k.kind, ID: k.id})
		}
	}
	nets := make(map[string]uint64, len(p.networksByNode[node]))
	for _, id := range p.networksByNode[node] {
		set := p.nets[id]
		if set == nil {
			continue
		}
		if _, known := c.nets[id]; !known {
			items = append(items, set.all()...)
		}
		nets[id] = set.gen
	}
	c.own, c.nets = own.gen, nets
	return withoutSelf(node, items), true
}

// withoutSelf removes the node itself from the list of peers, whose ids are NETWORK/NODE.
func withoutSelf(node string, items []*Item) []*Item {
	return slices.DeleteFunc(items, func(it *Item) bool {
		return it.Kind == nodeapi.ItemPeer && len(it.ID) > len(node) &&
			it.ID[len(it.ID)-len(node)-1] == '/' && it.ID[len(it.ID)-len(node):] == node
	})
}

// Latest returns the last change of each item, sorted by kind and id.
func Latest(items []*Item) []*Item {
	last := make(map[key]*Item, len(items))
	for _, it := range items {
		last[key{it.Kind, it.ID}] = it
	}
	out := make([]*Item, 0, len(last))
	for _, it := range last {
		out = append(out, it)
	}
	sortItems(out)
	return out
}
