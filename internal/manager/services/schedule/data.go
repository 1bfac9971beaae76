package schedule

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// A task with named volumes prefers the node that has them. If it keeps its data, no other node will do.

const recovering = "the swarm is being restored: 'skep swarm restore --resume' goes on with it"

// restoreObstacle returns why a task must not start in a swarm that is being restored or is a drill, or "".
func restoreObstacle(v store.View, t *cluster.Task) string {
	if v.Recovery() != nil {
		return recovering
	}
	if !v.Cluster().InDrill() {
		return ""
	}

	return slot.DrillObstacle(v, t)
}

// hasData reports whether volumes, directories or the label skep.one-node may decide the node of a service's tasks.
func (p *planner) hasData(of version, n *requirements) bool {
	s := p.v.Service(of.service)
	return n.named || p.memberOf(of.service) != nil ||
		s != nil && (slot.MayKeepData(p.v, s) || len(p.v.ReplicaVolumes(s.Spec.Name)) > 0)
}

// placeWithData places the tasks of a group whose volumes decide their node, or writes why they wait. It returns the
// tasks that may run on any node.
func (p *planner) placeWithData(g *group, n *requirements) (rest []*cluster.Task) {
	for _, t := range g.tasks {
		if p.inherit(t) {
			continue
		}
		uses := slot.Uses(p.v, t)
		for i, u := range uses { // an earlier task of this pass may have made it a kept volume
			_, claimed := p.claims[u.Name]
			uses[i].Keep = u.Keep || claimed && !slot.KeepsNothing(p.v.Service(t.ServiceID))
			if u.Copy {
				uses[i].Keep = u.Keep && !noRoomAtCopy(p, g.of, n, t, u)
			}
		}
		h, reason := (*host)(nil), cmp.Or(p.volumesBlocked(uses), p.otherWriter(t))
		switch member := p.memberOf(t.ServiceID); {
		case reason != "":
		case member != nil:
			// While a group is spread, a task stays with its own data, also if its node has yet to report that.
			last := slot.Predecessor(p.v, t)
			if h, reason = p.homeHost(g.of, n, uses); h != nil || reason != "" {
				break
			}
			if last != nil && slot.BeginsKeeping(p.v, last) {
				p.placeFirst(g.of, n, t, uses)
				continue
			}
			h, reason = p.groupHost(member, g.of, n)
		case slices.ContainsFunc(uses, func(u slot.Use) bool { return u.Keep }) || slot.KeepsData(p.v, t):
			if h, reason = p.homeHost(g.of, n, uses); h == nil && reason == "" {
				if h = formerCopy(p, g.of, n, t, uses); h != nil {
					break
				}
				p.placeFirst(g.of, n, t, uses)
				continue
			}
		default:
			if h = formerCopy(p, g.of, n, t, uses); h == nil {
				h, reason = p.preferred(g.of, n, t, uses)
			}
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

// inherit passes the volumes of a former replica to that of a task, and reports whether there are any. The next pass then
// places the task.
func (p *planner) inherit(t *cluster.Task) bool {
	var writes []store.Change
	for _, o := range slot.Inherited(p.v, t) {
		writes = append(writes, store.PutVolume(o))
	}
	if len(writes) > 0 {
		p.todo.Add(writes...)
	}
	return len(writes) > 0
}

// otherWriter returns why a task must not start beside one that has its data, or "".
func (p *planner) otherWriter(t *cluster.Task) string {
	for _, old := range p.v.TasksAt(t.ServiceID, t.Key()) {
		if p.v.Node(old.NodeID).Up() && slot.MayResume(p.v, old) {
			return statustext.WaitsFor + "node " + p.v.Node(old.NodeID).Hostname() + ", which may still run the previous task"
		}
	}
	if slot.Predecessor(p.v, t) != nil { // the two services have run together before
		return ""
	}
	s := p.v.Service(t.ServiceID)
	if twin, volume, exact := slot.Twin(p.v, s, store.History(p.v, s.Spec.Labels[cluster.LabelStack]), p.v.Services()); exact {
		return fmt.Sprintf("service %s runs the same program on its volume %s. If this service replaces it, remove it. If both "+
			"can safely write there, set the label %s=true", twin.Spec.Name, volume, labels.ShareData)
	}
	return ""
}

// volumesBlocked returns why one of the volumes cannot be used now, or "".
func (p *planner) volumesBlocked(uses []slot.Use) string {
	for _, u := range uses {
		switch {
		case u.Volume == nil:
		case u.Volume.Hold != nil:
			return statustext.WaitsFor + "volume " + u.Name + ", which " + u.Volume.Hold.Reason
		case u.Volume.Awaited && slices.ContainsFunc(store.LayerDatabases(p.v), func(d store.DatabaseOn) bool { return d.Volume == u.Name }):
			return statustext.WaitsFor + "volume " + u.Name + ", which gets the database of a former task"
		case u.Volume.Awaited:
			reason := "no restore is under way" // a failed transfer is deleted after a day
			if t := p.transferOf(u.Name); t != nil && t.Busy() {
				return statustext.WaitsFor + "volume " + u.Name + ", which is being restored"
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
		case at != "" && (p.hosts[at] == nil || p.hosts[at].node.Down()):
			return nil, p.lostVolumeReason(u, at)
		case u.Volume.Missing():
			return nil, cmp.Or(p.beingRestored(u.Name), slot.MissingReason(p.v, u.Volume, p.v.LastBackup(u.Name)))
		case home == "":
			home, first = at, u
		case at != "" && at != home:
			for _, name := range []string{first.Name, u.Name} {
				if t := p.transferOf(name); t != nil && t.Busy() {
					return nil, statustext.WaitsFor + "volume " + name + ", which is being moved"
				}
			}
			return nil, fmt.Sprintf("its volume %s is on node %s, and %s on node %s: bring them together with 'skep volume move'",
				first.Name, slot.NodeName(p.v, first.Volume, home), u.Name, slot.NodeName(p.v, u.Volume, at))
		}
	}
	if home == "" {
		return nil, ""
	}
	if h = p.hosts[home]; n.obstacleOn(h, p.running(of.service, h)) == none {
		return h, ""
	}
	if t := p.transferOf(first.Name); t != nil && t.Busy() {
		return nil, statustext.WaitsFor + "volume " + first.Name + ", which is being moved"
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

// beingRestored returns why a task waits whose volume is getting other data, or "".
func (p *planner) beingRestored(name string) string {
	if t := p.transferOf(name); t != nil && t.Busy() && t.Source != cluster.FromNode {
		return statustext.WaitsFor + "volume " + name + ", which is being restored"
	}
	return ""
}

// lostVolumeReason returns why a task waits whose volume is on a node that is down or removed, and what users can do.
func (p *planner) lostVolumeReason(u slot.Use, home string) string {
	if reason := p.beingRestored(u.Name); reason != "" {
		return reason
	}
	node, state := slot.NodeName(p.v, u.Volume, home), "is down"
	if p.hosts[home] == nil {
		state = "has left the swarm"
	}
	if dir := u.Volume.Directory(); dir != "" {
		return fmt.Sprintf("its directory %s is on node %s, which %s. Bring the node back, or put the directory on another node and "+
			"run 'skep volume move --existing %s NODE'", dir, node, state, u.Name)
	}
	return fmt.Sprintf("its volume %s is on node %s, which %s. Bring the node back, continue from the newest copy with "+
		"'skep node recover %[2]s', or start empty with 'skep volume move --empty %[1]s NODE'", u.Name, node, state)
}

// placeFirst places a task that keeps its data and has no volume with a home.
func (p *planner) placeFirst(of version, n *requirements, t *cluster.Task, uses []slot.Use) {
	h := p.nearData(t)
	if h != nil && n.obstacleOn(h, p.running(of.service, h)) == none {
		p.assume(h, of, n)
	} else if hosts := p.selectHosts(of, n, 1); len(hosts) > 0 {
		h = hosts[0]
	} else {
		p.unplacedGroups = append(p.unplacedGroups, group{of, []*cluster.Task{t}})
		return
	}
	p.assignAndClaim(t, h, n, uses)
}

// nearData returns the host that probably has data of a task although it has not reported any, or nil. That is the host
// of its predecessor if the service has just begun to keep its data, or of another service with the same storage.
func (p *planner) nearData(t *cluster.Task) *host {
	if last := slot.Predecessor(p.v, t); last != nil {
		if slot.BeginsKeeping(p.v, last) {
			return p.hosts[last.NodeID]
		}
		return nil
	}
	for _, key := range sharedStorage(p.v.Service(t.ServiceID)) {
		if h := p.mounted[key]; h != nil {
			return h
		}
		for _, s := range p.v.Services() {
			if s.ID == t.ServiceID || !slices.Contains(sharedStorage(s), key) {
				continue
			}
			for _, other := range p.v.TasksOf(s.ID) {
				if other.Active() && other.Slot > 0 && other.NodeID != "" {
					return p.hosts[other.NodeID]
				}
			}
		}
	}
	return nil
}

// sharedStorage returns keys for the storage that a service may share with others: its named volumes and, if it has one
// replica, the directories that it writes to within its stack.
func sharedStorage(s *cluster.Service) (keys []string) {
	stack, r := s.Spec.Labels[cluster.LabelStack], s.Spec.Mode.Replicated
	for _, m := range cluster.MountsOf(s.Spec) {
		switch {
		case m.Source == "" || strings.Contains(m.Source, "{{"):
		case cluster.OnNodeDisk(m):
			keys = append(keys, m.Source)
		case m.Type == mount.TypeBind && !m.ReadOnly && stack != "" && r != nil && (r.Replicas == nil || *r.Replicas == 1):
			keys = append(keys, stack+":"+path.Clean(m.Source))
		}
	}
	return keys
}

// noteMounts records the host of a task that this pass assigns, for nearData.
func (p *planner) noteMounts(t *cluster.Task, h *host) {
	if s := p.v.Service(t.ServiceID); s != nil {
		for _, key := range sharedStorage(s) {
			p.mounted[key] = cmp.Or(p.mounted[key], h)
		}
	}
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
	p.noteMounts(t, h)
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
			if o.Home != h.node.ID { // the node reports its copy
				o.ID, o.Copy = "", ""
			}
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
				return nil, statustext.WaitsFor + "node " + h.node.Hostname() + ", which has volume " + u.Name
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
