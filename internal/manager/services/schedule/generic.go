package schedule

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// Generic resources are defined by operators, for example GPUs or licences. They are either a
// number, or a set of names, and then each task gets names of its own.

// piece is a generic resource with a name.
type piece struct{ kind, name string }

// grant is what a task was given on its host. It is kept until the store has it.
type grant struct {
	host      *host
	resources []swarm.GenericResource
}

func countGeneric(rs []swarm.GenericResource) map[string]int64 {
	var out map[string]int64
	for _, r := range rs {
		if out == nil {
			out = map[string]int64{}
		}
		if r.DiscreteResourceSpec != nil {
			out[r.DiscreteResourceSpec.Kind] += r.DiscreteResourceSpec.Value
		}
		if r.NamedResourceSpec != nil {
			out[r.NamedResourceSpec.Kind]++
		}
	}
	return out
}

// assignGeneric selects generic resources for a task on a host: names that no other task has, or a
// number. The caller has checked that there are enough.
func (l *ledger) assignGeneric(h *host, n *requirements) []swarm.GenericResource {
	if len(n.generic) == 0 {
		return nil
	}
	var resources []swarm.GenericResource
	left := map[string]int64{}
	for kind, count := range n.generic {
		left[kind] = count
	}
	for _, r := range h.node.Description.Resources.GenericResources {
		if p := r.NamedResourceSpec; p != nil && left[p.Kind] > 0 && h.pieces[piece{p.Kind, p.Value}] == 0 {
			resources = append(resources, r)
			left[p.Kind]--
		}
		if p := r.DiscreteResourceSpec; p != nil && left[p.Kind] > 0 {
			resources = append(resources, swarm.GenericResource{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: p.Kind, Value: left[p.Kind]}})
			left[p.Kind] = 0
		}
	}
	slices.SortStableFunc(resources, func(a, b swarm.GenericResource) int { return strings.Compare(kindOf(a), kindOf(b)) })
	h.countPieces(resources, 1)
	l.grants = append(l.grants, grant{h, resources})
	return resources
}

func kindOf(r swarm.GenericResource) string {
	if r.NamedResourceSpec != nil {
		return r.NamedResourceSpec.Kind
	}
	return r.DiscreteResourceSpec.Kind
}

// countPieces adds n to the number of tasks that have each of the named resources.
func (h *host) countPieces(resources []swarm.GenericResource, n int) {
	for _, r := range resources {
		p := r.NamedResourceSpec
		if p == nil {
			continue
		}
		if h.pieces == nil {
			h.pieces = map[piece]int{}
		}
		if h.pieces[piece{p.Kind, p.Value}] += n; h.pieces[piece{p.Kind, p.Value}] == 0 {
			delete(h.pieces, piece{p.Kind, p.Value})
		}
	}
}
