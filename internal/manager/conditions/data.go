package conditions

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/reconcile"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// hasData reports whether a service has named volumes or backups, and so can have a condition about them.
func hasData(s *cluster.Service) bool {
	return slot.HasVolumes(s) || s.Spec.Labels[labels.Backup] != ""
}

// data returns why a task runs without its data, or why its data does not move.
func data(v store.View, s *cluster.Service) string {
	if keep := s.Options().KeepData; keep != nil && !*keep {
		return ""
	}
	for _, t := range store.Transfers.List(v) {
		stuck := t.Phase == cluster.TransferFailed && t.Automatic || t.Phase == cluster.TransferInstalling
		if stuck && t.Err != "" && slices.Contains(t.Services, s.ID) {
			return fmt.Sprintf("its %s cannot be moved or restored, which is tried again: %s", slot.Volumes(t.Names()), t.Err)
		}
	}
	for _, t := range v.TasksOf(s.ID) {
		if !t.Active() || !t.MayBeAlive() {
			continue
		}
		for _, u := range slot.Uses(v, t) {
			// Skip volumes that no node has yet, that replicas share without keeping them, or that a transfer or backup
			// holds, and all volumes of a hook's job.
			if u.Volume == nil || !u.Own && !u.Keep || u.Volume.Hold != nil || s.HookOf != nil {
				continue
			}
			other := u.Volume.Home
			if other == t.NodeID {
				other = u.Volume.Left
			}
			if u.Volume.CopyOn(other) != nil {
				return fmt.Sprintf("it runs on node %s without the data that its volume %s has on node %s. "+
					"Choose the copy that counts with 'skep volume move --existing %[2]s NODE'",
					slot.NodeName(v, u.Volume, t.NodeID), u.Name, slot.NodeName(v, u.Volume, other))
			}
		}
	}
	return ""
}

// backups returns why the backups of a service cannot be relied on, and when that changes if the state does not.
func backups(now time.Time, v store.View, s *cluster.Service) (detail string, again time.Time) {
	schedule, name := s.Spec.Labels[labels.Backup], s.Options().BackupTarget
	target := v.Target(name)
	switch {
	case schedule == "" || v.Recovery() != nil:
		return "", again
	case target == nil && name != "":
		return fmt.Sprintf("it is not backed up: there is no target %.64s", name), again
	case target == nil:
		return "it is not backed up: the swarm has no target, which 'skep backup target add' names", again
	case target.ReadOnly:
		return "it is not backed up: the target " + target.Name + " is read-only", again
	}
	detail, again = runs(now, v, schedule, func(b *cluster.Backup) bool {
		return b.OfService() && b.Service == s.Spec.Name && !b.Requested.Before(s.CreatedAt)
	})
	return cmp.Or(detail, maintenanceFailure(v, target, cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels))), again
}

// overdue is how long a run may wait, or last beyond the next time of its schedule.
const overdue = time.Hour

// runs returns how the last matching backup run has failed, or which one is overdue. again is when a run becomes
// overdue, or zero. A failure lasts until a later run is done.
func runs(now time.Time, v store.View, schedule string, match func(*cluster.Backup) bool) (detail string, again time.Time) {
	all := store.Backups.List(v)
	if b := slot.Failure(slot.LastBatch(all, func(b *cluster.Backup) bool { return match(b) && b.Over() })); b != nil {
		return fmt.Sprintf("its backup of %s has failed: %s", b.Time().UTC().Format(cluster.BackupTime), b.Err), again
	}
	for _, b := range all {
		if !match(b) || b.Over() {
			continue
		}
		due, reason := b.Requested, cmp.Or(b.Err, "waits for other backups")
		if b.State == cluster.BackupRunning {
			due, reason = slot.NextBackup(schedule, b.Requested), "still runs"
		}
		if due = due.Add(overdue); !due.After(now) {
			return fmt.Sprintf("its backup of %s is overdue: it %s", b.Requested.UTC().Format(cluster.BackupTime), reason), again
		}
		again = reconcile.Sooner(again, due)
	}
	return "", again
}

// maintenanceFailure returns how the last check or prune of a repository has failed.
func maintenanceFailure(v store.View, target *cluster.BackupTarget, repository string) string {
	for _, kind := range []cluster.BackupKind{cluster.BackupCheck, cluster.BackupPrune} {
		batch := slot.LastBatch(store.Backups.List(v), func(b *cluster.Backup) bool {
			return b.Kind == kind && b.Target == target.Name && b.Repository == repository && b.Over()
		})
		if b := slot.Failure(batch); b != nil {
			return fmt.Sprintf("the %s of its backups has failed: %s", kind, b.Err)
		}
	}
	return ""
}

// swarmBackups returns what is wrong with the backups of the swarm's state, by the names of targets.
func swarmBackups(now time.Time, v store.View) (found map[string]string, again time.Time) {
	found = map[string]string{}
	for _, target := range store.BackupTargets.List(v) {
		if target.ReadOnly || v.Recovery() != nil {
			continue
		}
		detail, at := runs(now, v, target.Schedule, func(b *cluster.Backup) bool { return b.Kind == cluster.BackupSwarm && b.Target == target.Name })
		if detail = cmp.Or(detail, maintenanceFailure(v, target, cluster.SwarmRepository)); detail != "" {
			found[target.Name] = detail
		}
		again = reconcile.Sooner(again, at)
	}
	return found, again
}

// recovery returns the condition of a swarm that is being restored.
func recovery(v store.View) map[string]string {
	if r := v.Recovery(); r != nil {
		return map[string]string{"the swarm": cmp.Or(r.Err, "no tasks are scheduled until that is done")}
	}
	return nil
}
