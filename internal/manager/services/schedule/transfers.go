package schedule

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// placeTransfers selects the node of each requested transfer, or checks the one that the user has named.
func (p *planner) placeTransfers() {
	all := store.Transfers.List(p.v)
	if !slices.ContainsFunc(all, func(t *cluster.Transfer) bool { return t.Phase == cluster.TransferRequested }) {
		return
	}
	for _, t := range all { // the tasks of transfers that have begun will need room too
		if h := p.hosts[t.To]; h != nil && t.Busy() && t.Phase != cluster.TransferRequested {
			p.reserve(t, h)
		}
	}
	for _, t := range all {
		if t.Phase != cluster.TransferRequested || slices.ContainsFunc(all, func(x *cluster.Transfer) bool { return x.Busy() && slices.Contains(t.After, x.ID) }) {
			continue
		}
		if t.To == "" {
			t = new(*t)
			t.To = nodeOfReplica(p.v, t)
		}
		h, reason := p.destination(t)
		if h == nil {
			p.todo.Add(store.Transfers.Update(t.Fail(reason, p.now)))
			continue
		}
		p.reserve(t, h)
		next := t.In(cluster.TransferCopying, p.now)
		next.To = h.node.ID
		p.todo.Add(store.Transfers.Update(next))
	}
}

// nodeOfReplica returns the node to which an earlier transfer of a restore has brought other volumes of its replica, or "".
// The transfers of one recovery all go to one node.
func nodeOfReplica(v store.View, t *cluster.Transfer) string {
	b := store.Backups.Get(v, t.Backup)
	for _, id := range t.After {
		if earlier := store.Transfers.Get(v, id); b != nil && earlier != nil && earlier.Phase != cluster.TransferFailed {
			if other := store.Backups.Get(v, earlier.Backup); other != nil && other.Slot == b.Slot || !t.Recovers.IsZero() {
				return earlier.To
			}
		}
	}
	return ""
}

// versionsOf returns the current versions of the services of a transfer.
func (p *planner) versionsOf(t *cluster.Transfer) (all []version) {
	for _, id := range t.Services {
		if s := p.v.Service(id); s != nil {
			all = append(all, version{s.ID, s.SpecVersion})
		}
	}
	return all
}

// reserve counts one task of each of the transfer's services on its destination h, unless h is also its source.
func (p *planner) reserve(t *cluster.Transfer, h *host) {
	for _, of := range p.versionsOf(t) {
		if t.From != h.node.ID {
			p.assume(h, of, p.need(of, p.v))
		}
	}
}

// groupsOf returns the services of a transfer that have the label skep.one-node, by group. If one of the groups has data on
// another node than the source, joins is that node.
func (p *planner) groupsOf(t *cluster.Transfer) (groups []slot.Group, joins string) {
	for _, g := range slot.Groups(p.groupedServices.In(p.v)) {
		members := slices.DeleteFunc(slices.Clone(g), func(s *cluster.Service) bool { return !slices.Contains(t.Services, s.ID) })
		if len(members) == 0 {
			continue
		}
		groups = append(groups, members)
		if data := g.Data(p.v); len(data) > 0 && data[0].NodeID != t.From {
			joins = data[0].NodeID
		}
	}
	return groups, joins
}

// destination returns the best node for a transfer, or why there is none.
func (p *planner) destination(t *cluster.Transfer) (best *host, reason string) {
	// A standby is put in place even if its tasks have no room there, since a move can then take it further.
	if h := p.hosts[t.To]; h != nil && (t.To == t.From || t.Source == cluster.FromStandby) && h.node.Up() {
		return h, ""
	}
	var counts [obstacles]int
	var bestRank ranked
	need, anyTask := &requirements{}, &requirements{}
	groups, joins := p.groupsOf(t)
	for _, h := range p.order {
		// Skip other nodes than the one that the user has named, and the source of a move.
		if t.To != "" && h.node.ID != t.To || t.Source == cluster.FromNode && h.node.ID == t.From {
			continue
		}
		o, rank := anyTask.classObstacle(h.class), ranked{host: h}
		for _, of := range p.versionsOf(t) {
			rank.ofService += p.running(of.service, h)
			if n := p.need(of, p.v); o == none && slot.InGroup(p.v.Service(of.service)) { // it may run there already
				o, need = n.classObstacle(h.class), n
			} else if o == none {
				o, need = n.obstacleOn(h, p.running(of.service, h)), n
			}
		}
		for _, g := range groups {
			o = cmp.Or(o, p.groupObstacle(p.v, g, h))
		}
		switch counts[o]++; {
		case o != none:
		case h.node.Hostname() == t.Prefer, h.node.ID == joins:
			return h, ""
		case best != nil && best.diskFull() != h.diskFull():
			if best.diskFull() {
				best, bestRank = h, rank
			}
		case best == nil || better(rank, bestRank):
			best, bestRank = h, rank
		}
	}
	if best != nil {
		return best, ""
	}
	return nil, "no suitable node (" + cmp.Or(explanation(counts, need), "there is no other node") + ")"
}
