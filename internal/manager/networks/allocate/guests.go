package allocate

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// guests are the sealed stacks with a door into one network.
type guests struct {
	held map[string]int // by stack: addresses of its tasks in the network; every guest has an entry
}

// guestsOf returns the guests of a network. It counts their addresses once in a pass.
func (p *planner) guestsOf(networkID string) guests {
	if g, counted := p.guests[networkID]; counted {
		return g
	}

	g := guests{held: map[string]int{}}
	opens := func(d cluster.Door) bool { return d.NetworkID == networkID && store.DoorService(p.v, d) != nil }
	for stack, seal := range p.v.Seals() {
		if slices.ContainsFunc(seal.Doors, opens) {
			g.held[stack] = 0
		}
	}

	for _, t := range p.v.TasksIn(networkID) {
		record := p.v.SealedStackOf(p.v.Service(t.ServiceID))
		if record == nil || t.Status.State.Terminal() || !t.AddrIn(networkID).IsValid() {
			continue
		}
		if _, isGuest := g.held[record.Name]; isGuest {
			g.held[record.Name]++
		}
	}

	p.guests[networkID] = g
	return g
}

// admit returns an error if a guest may not take another address of a network.
//
// The guests have equal shares of half of the network. A guest may exceed its share while it holds fewer addresses than
// remain before the network is half full, so that many small guests do not limit a larger one. The last quarter is kept
// for the network's own services, also if doors were opened after other guests had taken their shares.
func (g guests) admit(stack string, n *cluster.Network, pool *pool) error {
	half, held := pool.size/2, g.held[stack]
	if pool.size-pool.inRange <= pool.size/4 {
		return fmt.Errorf("network %s keeps its remaining addresses for its own services, and has none for sealed stacks", n.Spec.Name)
	}

	share := max(1, half/len(g.held))
	if held >= share && held >= half-pool.inRange {
		return fmt.Errorf("stack %s has used its share of %d addresses in network %s, in which it may connect to a service: run fewer tasks",
			stack, share, n.Spec.Name)
	}

	return nil
}

// guestAttachments assigns addresses to a task of a sealed stack in the networks of the stack's doors, except those in has.
func (p *planner) guestAttachments(s *cluster.Service, spec *swarm.ServiceSpec, has []cluster.Attachment) (at []cluster.Attachment, err error) {
	record := p.v.SealedStackOf(s)
	if record == nil {
		return nil, nil
	}

	for _, id := range store.GuestNetworks(p.v, record.Seal, spec) {
		pool := p.pools[id]
		if pool == nil || slices.ContainsFunc(has, func(a cluster.Attachment) bool { return a.NetworkID == id }) {
			continue
		}
		if err := p.guestsOf(id).admit(record.Name, p.v.Network(id), pool); err != nil {
			return nil, err
		}

		a, ok := p.give(id)
		if !ok {
			return nil, p.exhausted(id)
		}
		at = append(at, cluster.Attachment{NetworkID: id, Addr: a})
	}

	for _, a := range at {
		p.guestsOf(a.NetworkID).held[record.Name]++
	}

	return at, nil
}
