package schedule

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
)

// A task with named volumes prefers the node that has them. If it keeps its data, no other node will do.

const recovering = "the swarm is being restored: 'skep backup restore --all' goes on with it"

// placeWithData places the tasks of a group whose volumes decide their node, or writes why they wait. It returns the
// tasks that may run on any node.
func (p *planner) placeWithData(g *group, n *requirements) (rest []*cluster.Task) {
	if p.v.Service(g.of.service) == nil { // its tasks are about to be deleted, and would make empty volumes
		return nil
	}
	for _, t := range g.tasks {
		uses := slot.Uses(p.v, t)
		h, reason := (*host)(nil), p.volumesBlocked(uses)
		switch {
		case reason != "":
		case slices.ContainsFunc(uses, func(u slot.Use) bool { return u.Keep }):
			if h, reason = p.homeHost(g.of, n, uses); h == nil && reason == "" {
				p.placeFirst(g.of, n, t, uses)
				continue
			}
		default:
			h, reason = p.preferred(g.of, n, t, uses)
		}
		switch {
		case reason != "":
			p.explain(t, reason, n)
		case h != nil:
			p.assume(h, g.of, n)
			p.assignAndClaim(t, h, n, uses)
		default:
			rest = append(rest, t)
		}
	}
	return rest
}

// volumesBlocked returns why one of the volumes cannot be used now, or "".
func (p *planner) volumesBlocked(uses []slot.Use) string {
	for _, u := range uses {
		switch {
		case u.Volume == nil:
		case u.Volume.Hold != nil:
			return cluster.WaitsFor + "volume " + u.Name + ", which " + u.Volume.Hold.Reason
		case u.Volume.Awaited:
			reason := "no restore is under way" // a failed transfer is deleted after a day
			if t := p.transferOf(u.Name); t != nil && t.Busy() {
				return cluster.WaitsFor + "volume " + u.Name + ", which is being restored"
			} else if t != nil {
				reason = cmp.Or(t.Err, reason)
			}
			return fmt.Sprintf("its volume %s could not be restored: %s. Try again with 'skep backup restore', or start empty "+
				"with 'skep volume move --empty %[1]s NODE'", u.Name, reason)
		}
	}
	return ""
}

// homeHost returns the node that has the volumes which a task keeps, or why the task waits. If no node has any, it
// returns neither.
func (p *planner) homeHost(of version, n *requirements, uses []slot.Use) (h *host, obstacle string) {
	var first slot.Use
	home := ""
	for _, u := range uses {
		at := cmp.Or(p.claims[u.Name].nodeID, slot.Home(p.v, u.Volume))
		switch {
		case !u.Keep:
		case at == "" && u.Volume != nil && len(u.Volume.Copies) > 1:
			return nil, fmt.Sprintf("%d nodes have a volume %s: choose one with 'skep volume move --existing %[2]s NODE'", len(u.Volume.Copies), u.Name)
		case home == "":
			home, first = at, u
		case at != "" && at != home:
			return nil, fmt.Sprintf("its volume %s is on node %s, and %s on node %s: bring them together with 'skep volume move'",
				first.Name, slot.NodeName(p.v, first.Volume, home), u.Name, slot.NodeName(p.v, u.Volume, at))
		}
	}
	if home == "" {
		return nil, ""
	}
	if h = p.hosts[home]; h == nil || h.node.Down() {
		return nil, p.lostVolumeReason(first, home)
	}
	if n.obstacleOn(h, p.running(of.service, h)) == none {
		return h, ""
	}
	if t := p.transferOf(first.Name); t != nil && t.Busy() {
		return nil, cluster.WaitsFor + "volume " + first.Name + ", which is being moved"
	} else if t != nil && t.Automatic && t.Err != "" {
		return nil, fmt.Sprintf("its volume %s cannot leave node %s: %s", first.Name, h.node.Hostname(), t.Err)
	}
	reason, _ := p.obstaclesOf(of, n, []*host{h})
	return nil, fmt.Sprintf("its volume %s is on node %s (%s)", first.Name, h.node.Hostname(), reason)
}

// transferOf returns the newest transfer of a volume, or nil.
func (p *planner) transferOf(name string) (last *cluster.Transfer) {
	for _, t := range store.Transfers.List(p.v) {
		if t.Has(name) && (last == nil || t.CreatedAt.After(last.CreatedAt)) {
			last = t
		}
	}
	return last
}

// lostVolumeReason returns why a task waits whose volume is on a node that is down or removed, and what users can do.
func (p *planner) lostVolumeReason(u slot.Use, home string) string {
	if t := p.transferOf(u.Name); t != nil && t.Busy() && t.Source != cluster.FromNode {
		return cluster.WaitsFor + "volume " + u.Name + ", which is being restored"
	}
	state, restore := "is down", " (it has no backup)"
	if p.hosts[home] == nil {
		state = "has left the swarm"
	}
	if b := p.v.LastBackup(u.Name); b != nil {
		restore = fmt.Sprintf(", restore the backup of %s elsewhere with 'skep backup restore %.12s'", b.Started.UTC().Format(cluster.BackupTime), b.ID)
	}
	return fmt.Sprintf("its volume %s is on node %s, which %s. Bring the node back%s, or start empty with 'skep volume move --empty %[1]s NODE'",
		u.Name, slot.NodeName(p.v, u.Volume, home), state, restore)
}

// placeFirst places a task that keeps its data and has none yet.
func (p *planner) placeFirst(of version, n *requirements, t *cluster.Task, uses []slot.Use) {
	hosts := p.selectHosts(of, n, 1)
	if len(hosts) == 0 {
		p.unplacedGroups = append(p.unplacedGroups, group{of, []*cluster.Task{t}})
		return
	}
	p.assignAndClaim(t, hosts[0], n, uses)
}

// claim is the home that a pass has given to a volume, and the index of the group of writes that does so.
type claim struct {
	nodeID string
	group  int
}

// assignAndClaim assigns a task, and makes its host the home of the kept volumes that have none. The home and all tasks
// that follow it are one group of writes, so that a conflict cannot let a task start with such a volume elsewhere.
func (p *planner) assignAndClaim(t *cluster.Task, h *host, n *requirements, uses []slot.Use) {
	writes, group := p.assign(t, h, n), len(p.todo)
	for _, u := range uses {
		if c, found := p.claims[u.Name]; found && u.Keep {
			group = c.group
		}
	}
	for _, u := range uses {
		if _, found := p.claims[u.Name]; found || !u.Keep {
			continue
		}
		if o := p.v.EditVolume(u.Name); o.Home != h.node.ID || slot.Home(p.v, o) == "" {
			o.Home, o.Kept, p.claims[u.Name] = h.node.ID, true, claim{h.node.ID, group}
			writes = append(writes, store.PutVolume(o))
		}
	}
	if group == len(p.todo) {
		p.todo.Add() // an empty group, which the next line fills
	}
	p.todo[group] = append(p.todo[group], writes...)
}

// preferred returns a node that has a volume of the task and can run it, or nil. It returns a reason instead if that
// node will be able to run the task in a moment.
func (p *planner) preferred(of version, n *requirements, t *cluster.Task, uses []slot.Use) (h *host, reason string) {
	for _, u := range uses {
		// Spread preferences take precedence over a volume whose name the replicas share.
		if u.Volume == nil || !u.Own && len(n.spread) > 0 {
			continue
		}
		nodes := []string{slot.Home(p.v, u.Volume)}
		for _, c := range u.Volume.Copies {
			nodes = append(nodes, c.NodeID)
		}
		for i, id := range nodes {
			h := p.hosts[id]
			if h == nil || p.failures(of, h) > 0 || !u.Own && p.running(of.service, h) > 0 { // replicas stay spread
				continue
			}
			if n.obstacleOn(h, p.running(of.service, h)) == none {
				return h, ""
			}
			// A task waits only for the home (nodes[0]) of its own volume.
			if i == 0 && u.Own && p.soonFree(n, t, h) {
				return nil, cluster.WaitsFor + "node " + h.node.Hostname() + ", which has volume " + u.Name
			}
		}
	}
	return nil, ""
}

// soonFree reports whether a host is only reconnecting, or would have room for a task when the one before it has stopped.
func (p *planner) soonFree(n *requirements, t *cluster.Task, h *host) bool {
	if h.node.Status.State == swarm.NodeStateUnknown {
		return !h.node.Draining() && !h.node.Paused()
	}
	for _, old := range p.v.TasksAt(t.ServiceID, t.Key()) {
		if k := p.tasks[old.ID]; k != nil && k.host == h && k.holds && !k.active && p.fitsWithout(k, t, n) {
			return true
		}
	}
	return false
}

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
		if t.Phase != cluster.TransferRequested {
			continue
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

// destination returns the best node for a transfer, or why there is none.
func (p *planner) destination(t *cluster.Transfer) (best *host, reason string) {
	if h := p.hosts[t.To]; h != nil && t.To == t.From && h.node.Up() {
		return h, ""
	}
	var counts [obstacles]int
	var bestRank ranked
	need := &requirements{}
	for _, h := range p.order {
		// Skip other nodes than the one that the user has named, and the source of a move.
		if t.To != "" && h.node.ID != t.To || t.Source == cluster.FromNode && h.node.ID == t.From {
			continue
		}
		o, rank := (&requirements{reads: store.FormatFifth}).classObstacle(h.class), ranked{host: h}
		if o == older {
			o = olderData
		}
		for _, of := range p.versionsOf(t) {
			rank.ofService += p.running(of.service, h)
			if n := p.need(of, p.v); o == none {
				o, need = n.obstacleOn(h, p.running(of.service, h)), n
			}
		}
		switch counts[o]++; {
		case o != none:
		case h.node.Hostname() == t.Prefer:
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
