package moves

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// checkStillLost returns an error if a transfer is a recovery, and the data that it would give up is there again.
func checkStillLost(v store.View, t *cluster.Transfer) error {
	if t.Recovers.IsZero() || v.Node(t.From).Down() {
		return nil
	}

	for name, copyID := range t.LostCopies {
		if c := v.LocalVolume(name).CopyOn(t.From); c == nil || c.ID != copyID {
			return nil
		}
	}

	return fmt.Errorf("node %s has returned with its data, so no recovery is needed", slot.NodeName(v, nil, t.From))
}

// noteLostWrites records in a volume which writes its recovery gives up.
func noteLostWrites(v store.View, t *cluster.Transfer, o *cluster.LocalVolume) {
	if t.Recovers.IsZero() {
		return
	}

	lost := cluster.LostWrites{Copy: t.LostCopies[o.Name], Since: t.Recovers, Until: time.Now().UTC()}
	if n := v.Node(t.From); n != nil && n.Lost() { // a host that still answers may have run its task until now
		lost.Until = n.Status.Since
	}

	o.LostWrites = slices.Concat(o.LostWrites[max(0, len(o.LostWrites)-cluster.MaxLostWrites+1):], []cluster.LostWrites{lost})
}

// setAsideReturned sets aside the copies that a recovery has replaced, if their host has joined again as a new node. The
// chore of the recovery was for the former one.
func (p *planner) setAsideReturned(o *cluster.LocalVolume) {
	for _, c := range o.Copies {
		wasReplaced := slices.ContainsFunc(o.LostWrites, func(lost cluster.LostWrites) bool { return lost.Copy == c.ID })
		if !wasReplaced || c.ID == o.Copy || c.NodeID == o.Home || !p.v.Node(c.NodeID).Up() {
			continue
		}

		decides := func(t *cluster.Transfer) bool { return t.Has(o.Name) && (t.Busy() || t.From == c.NodeID) }
		if slices.ContainsFunc(store.Transfers.List(p.v), decides) {
			continue
		}

		t := &cluster.Transfer{
			ID: p.newID(), Source: cluster.FromExisting, From: c.NodeID, To: o.Home, Automatic: true,
			Volumes: []cluster.TransferVolume{{Name: o.Name}}, Chores: chores(p.v, cluster.ChoreSetAside, c.NodeID, []string{o.Name}),
		}
		p.todo.Add(store.Transfers.Create(t.In(cluster.TransferDone, p.now)))
	}
}

// standbysOf returns the standbys that a transfer puts in place, or nil if it has another source.
func standbysOf(t *cluster.Transfer) (all []datacall.Standby) {
	if t.Source != cluster.FromStandby {
		return nil
	}

	for _, volume := range t.Volumes {
		all = append(all, datacall.Standby{TransferVolume: volume, Copy: t.LostCopies[volume.Name]})
	}

	return all
}
