package standby

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// fate is what happens to a standby.
type fate int

const (
	stays    fate = iota
	deleted       // its source has, or has passed on, all that it has
	setAside      // it may have writes that no other copy has
)

// planRetirements ends the standbys and local restore points that are no longer needed.
func (p *planner) planRetirements(units []*Unit) {
	sets := map[string]*Set{} // by volume
	for _, u := range units {
		for _, s := range u.Sets {
			for _, o := range s.Volumes {
				sets[o.Name] = s
			}
		}
	}

	for _, n := range p.v.Nodes() {
		have := p.nodes[n.ID]
		if have == nil || !n.Up() {
			continue
		}

		for _, name := range slices.Sorted(maps.Keys(have.standbys)) {
			switch x := have.standbys[name]; p.fateOf(x, n, sets[name]) {
			case deleted:
				p.repeat(retire{n.ID, x, ""}, retryAfter)
			case setAside:
				p.repeat(retire{n.ID, x, cluster.StandbySuffix(x.At)}, retryAfter)
			}
		}

		for _, id := range have.points {
			if b := store.Backups.Get(p.v, id); b == nil || b.State == cluster.BackupFailed {
				p.repeat(dropPoint{n.ID, id}, retryAfter)
			}
		}
	}
}

// fateOf decides about a standby on a node. set has the volume of its name, and may be nil.
func (p *planner) fateOf(x datacall.Standby, n *cluster.Node, set *Set) fate {
	o := p.v.LocalVolume(x.Name)
	if o.Blocked() || isInTransfer(p.v, x.Name) {
		return stays
	}

	if set != nil && o.Copy == x.Copy {
		if set.isPresent(p.v) && p.isSuperfluous(x, n, set) {
			return deleted
		}
		return stays
	}

	f := p.fateOfFormer(x)
	if isBase := set != nil && p.targetOf(set) == n; f == deleted && isBase { // the next pass begins with it
		return stays
	}

	return f
}

// isSuperfluous reports whether a standby of a set that is present on its own node can go.
func (p *planner) isSuperfluous(x datacall.Standby, n *cluster.Node, set *Set) bool {
	if !set.wantsStandby() || !set.Unit.suits(n) || n.Disk.Full { // running tasks come first
		return true
	}

	target := p.targetOf(set)
	if target == nil || target == n {
		return false
	}
	at, _ := p.standbyOn(set, target.ID)

	return target.Up() && at.After(x.At)
}

// fateOfFormer decides about a standby of a copy that tasks no longer use.
func (p *planner) fateOfFormer(x datacall.Standby) fate {
	source, o := p.v.Node(x.Source), p.v.EditVolume(x.Name)
	replacement := store.Transfers.Get(p.v, o.Copy)

	switch {
	case x.Snapshot == "", replacement != nil && replacement.Source == cluster.FromNode && replacement.From == x.Source:
		return deleted
	case source.Down():
		return setAside
	case !source.Up():
		return stays
	case replacement != nil && !hasCopy(p.v, x): // the volume was missing when it was restored, or started empty
		return setAside
	}

	return deleted
}

// hasCopy reports whether the source of a standby still has its volume, perhaps under the name of one that was set aside.
func hasCopy(v store.View, x datacall.Standby) bool {
	return slices.ContainsFunc(store.LocalVolumes.List(v), func(o *cluster.LocalVolume) bool {
		c := o.CopyOn(x.Source)
		return c != nil && c.ID == x.Copy && cluster.FormerName(o.Name) == x.Name
	})
}
