package backup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Without a target, a deploy keeps the data from before its migration on the node. Package standby deletes the files of a
// restore point once its record is gone.

// Of the local restore points of a replica, the last keepPoints stay for keepPointFor.
const (
	keepPoints   = 3
	keepPointFor = 7 * 24 * time.Hour
)

// PointsOf returns the runs that make the local restore points of a service. They copy its volumes, also if it has a dump.
func PointsOf(v store.View, s *cluster.Service) (runs []*cluster.Backup) {
	for _, t := range replicas(v, s) {
		b := &cluster.Backup{
			Kind: cluster.BackupVolumes, Target: cluster.LocalTarget, Repository: cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels),
			Service: s.Spec.Name, Labels: cluster.OwnerLabels(s.Spec.Labels), Slot: slotOf(v, t), BeforeDeploy: true,
			NodeID: slot.DataNode(v, t), Volumes: volumesOf(v, s, t),
		}
		if len(b.Volumes) > 0 && !slices.ContainsFunc(runs, func(other *cluster.Backup) bool { return hasSameVolumes(other, b) }) {
			runs = append(runs, b)
		}
	}

	return runs
}

// savePoint makes a local restore point.
func (r *run) savePoint(ctx context.Context) error {
	s := r.Store.View().ServiceByName(r.b.Service)
	if s == nil {
		return errors.New("the service has been removed")
	}

	began := time.Now()
	reply, err := r.call(ctx, datacall.Request{Op: datacall.SavePoint, Pause: r.freezeLimit(s.Options()), Thorough: true})
	if r.b.Pause = reply.Pause; err != nil {
		return err
	}

	r.b.Snapshot, r.b.Size, r.b.Started = r.b.ID, reply.Size, reply.TakenAt(began)

	return nil
}

// pointHasExpired reports whether a local restore point is deleted. rank is 1 for the newest of its replica.
func (p *planner) pointHasExpired(b *cluster.Backup, rank int) bool {
	if slices.ContainsFunc(store.Transfers.List(p.v), func(t *cluster.Transfer) bool { return t.Busy() && t.Backup == b.ID }) {
		return false
	}

	n := p.v.Node(b.NodeID)
	hasVolume := slices.ContainsFunc(b.Volumes, func(x cluster.TransferVolume) bool { return p.v.LocalVolume(x.Name) != nil })

	return n == nil || n.Disk.Full || !hasVolume || rank > keepPoints || !p.within(b.Ended, keepPointFor)
}
