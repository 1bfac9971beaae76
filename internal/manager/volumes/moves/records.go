package moves

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// recordUse makes the node of a task the home of its own volumes, once it has them.
func (p *planner) recordUse(s *cluster.Service, t *cluster.Task) {
	if !t.Active() || !t.MayBeAlive() || p.v.Node(t.NodeID).Down() {
		return
	}
	for _, u := range slot.Uses(p.v, t) {
		old, c := u.Volume, u.Volume.CopyOn(t.NodeID)
		if u.Copy {
			p.recordCopyUse(s, t, old, u.Target)
			continue
		}
		// Until the node reports the volume, the running task is the only sign of it.
		if old == nil && u.Keep && t.Status.State == cluster.StateRunning && !p.written[u.Name] && slot.Owns(s, u.Name, nil) {
			p.put(&cluster.LocalVolume{Name: u.Name, Home: t.NodeID, Service: s.Spec.Name, Kept: true})
		}
		// Record only a volume that the node has reported, that is the replica's own or kept, that is neither held nor
		// written in this pass, and that belongs to the service.
		if c == nil || !u.Own && !u.Keep || old.Hold != nil || p.written[u.Name] || !slot.Owns(s, u.Name, c) {
			continue
		}
		o := *old
		switch home := slot.Home(p.v, old); {
		case home == "" || home == t.NodeID:
			if p.takesOver(s, t, u) {
				o.Service = s.Spec.Name
			}
			o.Home, o.Kept = t.NodeID, o.Kept || u.Keep
		case u.Keep, o.Kept, p.usedOn(home, u.Name, ""):
			continue
		default: // the task has started here without its data
			if o.Left == "" || o.Left == t.NodeID {
				o.Left = home
			}
			o.Home, o.Copy, o.Service = t.NodeID, "", s.Spec.Name
		}
		if o.Replica != nil && o.Replica.Service == s.Spec.Name && t.SpecVersion == s.SpecVersion {
			o.Anchor = slot.Anchor(p.v, t)
		}
		if o.Home != old.Home || o.Service != old.Service || o.Kept != old.Kept || o.Anchor != old.Anchor {
			p.put(&o)
		}
	}
}

// recordCopyUse records that a task mounts a written copy of shipped files at target. It makes the volume a kept one on the
// node that has reported it, and sets Diverged if the task's node has another written copy.
func (p *planner) recordCopyUse(s *cluster.Service, t *cluster.Task, old *cluster.LocalVolume, target string) {
	unsettled := func(x *cluster.Transfer) bool { return x.Has(old.Name) && (!x.Ended() || len(x.Chores) > 0) }
	isGlobal := t.Slot == 0
	if isGlobal || s.HookOf != nil || slot.KeepsNothing(s) || old.Blocked() || p.written[old.Name] ||
		slices.ContainsFunc(store.Transfers.List(p.v), unsettled) {
		return
	}
	o := *old
	if o.Home = slot.Home(p.v, old); o.Home == "" && old.CopyOn(t.NodeID) != nil {
		o.Home = t.NodeID
	}
	if o.Home == "" {
		return
	}
	owner := p.v.ServiceByName(o.Service)
	// The volume is abandoned if no replica of its owner would mount it.
	abandoned := owner == nil || slot.SlotWith(p.v, owner, o.Name) == 0
	if abandoned || t.NodeID == o.Home && cluster.Job(owner.Spec) && !cluster.Job(s.Spec) { // a service takes it over from a job
		o.Service = s.Spec.Name
	}
	if o.Service == s.Spec.Name && t.SpecVersion == s.SpecVersion {
		o.Target = target
	}
	o.Kept, o.Diverged = true, o.Diverged || slices.ContainsFunc(o.Rivals(), onNode(t.NodeID))
	if o.Home != old.Home || o.Service != old.Service || o.Kept != old.Kept || o.Diverged != old.Diverged || o.Target != old.Target {
		p.put(&o)
	}
}

// takesOver reports whether the service of a task on a volume's home becomes the service of that volume.
func (p *planner) takesOver(s *cluster.Service, t *cluster.Task, u slot.Use) bool {
	switch other := p.v.ServiceByName(u.Volume.Service); {
	case !u.Volume.Kept:
		return other == nil || u.Keep || !p.usedOn(t.NodeID, u.Name, other.ID)
	case other == nil: // skep.keep-data=false of another service must not end the keeping
		return u.Keep
	default:
		return u.Keep && s.Options().KeepData != nil && other.Options().KeepData == nil
	}
}

// usedOn reports whether a task that should run on a node has a volume. If serviceID is not empty, only its tasks count.
func (p *planner) usedOn(nodeID, name, serviceID string) bool {
	return !p.v.Node(nodeID).Down() && slices.ContainsFunc(p.v.TasksOn(nodeID), func(t *cluster.Task) bool {
		return t.Active() && (serviceID == "" || t.ServiceID == serviceID) && slot.UsesAny(p.v, t, name)
	})
}

// tidy ends a hold whose work has ended, forgets what is gone, and gives a new volume its id. The copies on a removed Home
// and Left stay, since those hosts may join again.
func (p *planner) tidy(old *cluster.LocalVolume) {
	if p.written[old.Name] {
		return
	}
	o := p.v.EditVolume(old.Name)
	rejoin(p.v, o)
	disposable := slot.KeepsNothing(p.v.ServiceByName(o.Service))
	o.Kept = o.Kept && !disposable
	o.Copies = slices.DeleteFunc(o.Copies, func(c cluster.VolumeCopy) bool {
		return p.v.Node(c.NodeID) == nil && c.NodeID != o.Home && (c.NodeID != o.Left || disposable)
	})
	if o.Left != "" && (o.CopyOn(o.Left) == nil || o.Left == o.Home) {
		o.Left, o.ID = "", ""
	}
	o.Diverged = o.Diverged && len(o.Rivals()) > 0
	if o.Hold != nil && !p.needsHold(o.Hold.By) {
		o.Hold = nil
	}
	if !o.Blocked() {
		identify(o)
	}
	switch {
	case len(o.Copies) == 0 && !o.Blocked() && (o.Home == "" || slot.Home(p.v, o) == ""):
		p.todo.Add(store.LocalVolumes.Delete(old))
	case len(o.Copies) != len(old.Copies) || o.Home != old.Home || o.Left != old.Left || o.Hold != old.Hold || o.Kept != old.Kept ||
		o.ID != old.ID || o.Copy != old.Copy || o.Diverged != old.Diverged:
		p.put(o)
	}
}

// identify sets the ID and the Copy of a volume that has none. A volume that is not kept first loses them if its home
// has another copy or none, as after `volume prune`.
func identify(o *cluster.LocalVolume) {
	if c := o.CopyOn(o.Home); !o.Kept && o.Copy != "" && (c == nil || c.ID != o.Copy) {
		giveUp(o)
	}
	if c := o.CopyOn(o.Home); c != nil && !c.External {
		o.Copy = cmp.Or(o.Copy, c.ID)
		if o.ID == "" && c.ID == o.Copy {
			o.ID = o.IDOn(cmp.Or(o.Left, o.Home))
		}
	}
}

// giveUp records that the data on a volume's home is gone.
func giveUp(o *cluster.LocalVolume) {
	o.Home, o.Left, o.Kept, o.ID, o.Copy = o.Left, "", false, "", ""
}

// rejoin passes Home and Left to the new node of a host that has left the swarm and joined again. While the former node is
// still listed, the host name must be the same too, since the disk may have been cloned.
func rejoin(v store.View, o *cluster.LocalVolume) {
	for _, nodeID := range []*string{&o.Home, &o.Left} {
		former, copyID := v.Node(*nodeID), o.Copy
		if c := o.CopyOn(*nodeID); c != nil && (copyID == "" || nodeID == &o.Left) {
			copyID = c.ID
		}
		i := slices.IndexFunc(o.Copies, func(c cluster.VolumeCopy) bool {
			return c.ID == copyID && !v.Node(c.NodeID).Down() && (former == nil || former.Hostname() == c.Hostname)
		})
		if *nodeID != "" && former.Down() && i >= 0 {
			formerID := *nodeID
			*nodeID = o.Copies[i].NodeID
			o.Copies = slices.DeleteFunc(o.Copies, onNode(formerID))
		}
	}
}
