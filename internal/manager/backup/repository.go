package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/reconcile"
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

// sync updates the backups in the store to match the snapshots in a repository. It returns how many backups it has
// deleted because their snapshots were missing.
func (l *Loop) sync(ctx context.Context, repo *restic.Repo, target *cluster.BackupTarget) (missing int, err error) {
	snapshots, err := repo.Snapshots(ctx)
	if err != nil {
		return 0, err
	}
	unlistedIDs := map[string]bool{}
	for _, s := range snapshots {
		unlistedIDs[s.ID] = true
	}
	v := l.Store.View()
	var todo reconcile.Todo
	for _, b := range store.Backups.List(v) {
		if b.Target == target.Name && b.Repository == repo.Path && b.Snapshot != "" && !unlistedIDs[b.Snapshot] {
			todo.Add(store.Backups.Delete(b))
		}
		delete(unlistedIDs, b.Snapshot)
	}
	missing = len(todo)
	for _, s := range snapshots {
		if b := backupOf(v, &s, repo.Path); unlistedIDs[s.ID] && b != nil {
			b.ID, b.Target = l.NewID(), target.Name
			todo.Add(store.Backups.Create(b))
		}
	}
	return missing, reconcile.Apply(ctx, l.Propose, todo)
}

// backupOf returns a Backup for a snapshot that the store lacks: one of an interrupted run, or of an earlier swarm. It
// returns nil unless the snapshot fits a service of the repository, since every node of a stack can write any tags.
func backupOf(v store.View, s *restic.Snapshot, repository string) *cluster.Backup {
	tag := func(key string) string { return strings.Join(s.Tag(key), ",") }
	b := &cluster.Backup{
		Kind: cluster.BackupKind(tag("kind")), Repository: repository, State: cluster.BackupDone, Snapshot: s.ID, Size: s.Summary.Size,
		Added: s.Summary.Added, Requested: s.Time.UTC(), Started: s.Time.UTC(), Ended: s.Time.UTC(), Service: tag("service"), Slot: tag("slot"),
	}
	if s.Time.After(time.Now()) || len(b.Slot) > 255 {
		return nil
	}
	if repository == cluster.SwarmRepository && b.Kind == cluster.BackupSwarm && tag("swarm") == v.Cluster().ID {
		return b
	}
	service := v.ServiceByName(b.Service)
	if service == nil || !b.OfService() || cluster.RepositoryOf(b.Service, service.Spec.Labels) != repository {
		return nil
	}
	b.Labels = cluster.OwnerLabels(service.Spec.Labels)
	t := &cluster.Task{ServiceID: service.ID, SpecVersion: service.SpecVersion}
	t.Slot, _ = strconv.Atoi(b.Slot) // stays 0 for a global service, whose b.Slot is a host name
	for _, name := range s.Tag("volume") {
		if !slot.UsesAny(v, t, name) || !slot.Owns(service, name, nil) {
			return nil
		}
		volume := cluster.TransferVolume{Name: name, Labels: map[string]string{}}
		if stack := b.Labels[cluster.LabelStack]; stack != "" && cluster.StackOf(name, stack) != "" {
			volume.Labels[cluster.LabelStack] = stack
		}
		b.Volumes = append(b.Volumes, volume)
	}
	if (b.Kind == cluster.BackupVolumes) != (len(b.Volumes) > 0) {
		return nil
	}
	return b
}
