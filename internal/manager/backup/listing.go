package backup

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/reconcile"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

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
