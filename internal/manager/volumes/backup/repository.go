package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// check checks a repository, and that it has every snapshot that is listed. If the last check found damage, it reads
// all data, since a sample cannot show that the damage is repaired.
func (r *run) check(ctx context.Context) error {
	last := slot.LastBatch(store.Backups.List(r.Store.View()), func(b *cluster.Backup) bool {
		return b.Kind == cluster.BackupCheck && b.Target == r.b.Target && b.Repository == r.b.Repository && b.Over()
	})
	if r.b.Damaged = len(last) > 0 && last[0].Damaged; r.b.Damaged {
		r.b.Percent = 100
	}
	missing, err := r.sync(ctx, r.repo, r.target)
	if err != nil {
		return err
	}
	if err := r.repo.Check(ctx, r.b.Percent); errors.Is(err, restic.ErrDamaged) {
		r.b.Damaged = true
		return fmt.Errorf("%w. New backups may share the damaged data: add another target, or repair this one with restic", err)
	} else if err != nil {
		return err
	}
	r.b.Damaged = false
	return r.reportMissing(missing)
}

// reportMissing returns the error of a check or prune that has found backups without their snapshots, or nil.
func (r *run) reportMissing(missing int) error {
	if r.b.Losses = missing; missing == 0 {
		return nil
	}
	return fmt.Errorf("the snapshots of %d backups have disappeared. Nothing is deleted from this repository until they are back "+
		"or you accept the loss; 'skep info' names the command", missing)
}

// prune deletes the backups that have expired, and their data. It deletes nothing while snapshots are missing, since
// their data may still be there.
func (r *run) prune(ctx context.Context) error {
	snapshots, err := r.repo.Snapshots(ctx)
	if err != nil {
		return err
	}
	if missing, err := r.record(ctx, r.target, r.b.Repository, snapshots); err != nil || missing > 0 {
		return cmp.Or(err, r.reportMissing(missing))
	}
	expired := toForget(time.Now(), r.Store.View(), r.target, r.b.Repository, snapshots)
	ids, stateErr := r.withoutNeededImages(ctx, expired, snapshots)
	if len(ids) > 0 {
		err := r.withLockRetry(ctx, func() error { return r.repo.Forget(ctx, ids...) })
		if _, syncErr := r.sync(ctx, r.repo, r.target); err != nil || syncErr != nil {
			return cmp.Or(err, syncErr)
		}
	}
	return cmp.Or(r.withLockRetry(ctx, func() error { return r.repo.Prune(ctx) }), stateErr)
}

// maxForget is how many snapshots one prune removes, so that their ids fit on a command line.
const maxForget = 10_000

// toForget returns the ids of the snapshots that a prune removes, unless a kept state needs them.
func toForget(now time.Time, v store.View, target *cluster.BackupTarget, repository string, snapshots []restic.Snapshot) (ids []string) {
	all := List(v, target.Name, repository, snapshots)
	expired := Expired(now, v, target, all)
	for _, s := range snapshots { // the images of interrupted runs are not listed, nor those after a restored state
		b := backupOf(v, &s, repository)
		if repository == cluster.SwarmRepository && b.Kind == cluster.BackupImage && b.Stored() && now.Sub(b.Ended) > grace &&
			!slices.ContainsFunc(all, func(x *cluster.Backup) bool { return x.Snapshot == s.ID }) {
			expired = append(expired, b)
		}
	}
	for _, b := range expired {
		if !b.Started.Before(target.TakenOver) || now.Sub(target.TakenOver) > grace {
			ids = append(ids, b.Snapshot)
		}
	}
	return ids[:min(len(ids), maxForget)]
}
