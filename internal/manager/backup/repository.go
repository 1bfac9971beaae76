package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// keepUnusedImage is how long the backup of an image stays after it was made, if no service has the image.
const keepUnusedImage = 35 * 24 * time.Hour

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
	if missing > 0 {
		return fmt.Errorf("%d backups have disappeared from the repository, and are not listed any more", missing)
	}
	return nil
}

// prune applies the retention of the services that are Wanted. The backups of other services stay.
func (r *run) prune(ctx context.Context) error {
	v := r.Store.View()
	swarmTag := "swarm=" + v.Cluster().ID
	retentionByTags := map[string]labels.Retention{}
	var unusedIDs []string
	if r.b.Repository == cluster.SwarmRepository {
		retentionByTags[swarmTag+",kind=swarm"] = labels.Retention{"last": 10, "hourly": 24, "daily": 7, "weekly": 4, "monthly": 6}
		retentionByTags[swarmTag+",kind=image"] = labels.Retention{"last": 2}
		for _, b := range store.Backups.List(v) {
			usesImage := func(s *cluster.Service) bool { return imageOf(s) == b.Image }
			if b.Kind == cluster.BackupImage && b.Snapshot != "" && b.Target == r.b.Target &&
				time.Since(b.Ended) > keepUnusedImage && !slices.ContainsFunc(v.Services(), usesImage) {
				unusedIDs = append(unusedIDs, b.Snapshot)
			}
		}
	}
	for _, s := range v.Services() {
		if Wanted(s) && cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels) == r.b.Repository {
			retentionByTags[swarmTag+",service="+s.Spec.Name] = s.Options().Retention()
		}
	}
	err := r.withLockRetry(ctx, func() error {
		for _, tags := range slices.Sorted(maps.Keys(retentionByTags)) {
			if err := r.repo.Retain(ctx, tags, retentionByTags[tags]); err != nil {
				return err
			}
		}
		if len(unusedIDs) == 0 {
			return nil
		}
		return r.repo.Forget(ctx, unusedIDs...)
	})
	if _, syncErr := r.sync(ctx, r.repo, r.target); err == nil {
		err = syncErr
	}
	if err != nil {
		return err
	}
	return r.withLockRetry(ctx, func() error { return r.repo.Prune(ctx) })
}
