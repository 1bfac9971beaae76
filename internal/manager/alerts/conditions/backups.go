package conditions

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// backups returns why the backups of a service cannot be relied on, and when that changes if the state does not.
func backups(now time.Time, v store.View, s *cluster.Service) (detail string, again time.Time) {
	if v.Recovery() != nil {
		return "", again
	}
	detail, again = scheduledBackups(now, v, s)
	return joinDetails(detail, concerns(v, s)), again
}

// joinDetails joins those details that are not empty.
func joinDetails(details ...string) string {
	return strings.Join(slices.DeleteFunc(details, func(d string) bool { return d == "" }), "; ")
}

// concerns returns what a user must decide about the backups of a service, or "".
func concerns(v store.View, s *cluster.Service) string {
	c, accept := slot.NewOwners(v).Concerns(s, store.Backups.List(v)), "'skep backup accept "+s.Spec.Name+"'"
	var missing, suspect, off string
	if len(c.Missing) > 0 {
		missing = fmt.Sprintf("%d of its backups have disappeared from the target %s. Find out what deletes them, then run %s",
			len(c.Missing), c.Missing[0].Target, accept)
	}
	if len(c.Suspect) > 0 {
		b, remedy := c.Suspect[0], "Check that the data is where the backup looks for it"
		if b.Shrunk {
			remedy = "Earlier backups are kept. Restore one"
		}
		suspect = fmt.Sprintf("its backup of %s looks incomplete: %s. %s, or run %s if this is right",
			b.Started.UTC().Format(cluster.BackupTime), b.Suspect, remedy, accept)
	}
	if c.Last != nil {
		off = fmt.Sprintf("its backups were switched off, and the last one is of %s. Give it a schedule in the label %s, or run %s",
			c.Last.Started.UTC().Format(cluster.BackupTime), labels.Backup, accept)
	}
	return joinDetails(missing, suspect, off)
}

// scheduledBackups returns why the runs of a service's schedule fail or are overdue; see backups.
func scheduledBackups(now time.Time, v store.View, s *cluster.Service) (detail string, again time.Time) {
	schedule, name := slot.BackupSchedule(v, s), s.Options().BackupTarget
	target := v.Target(name)
	switch {
	case schedule == "":
		return "", again
	case target == nil && name != "":
		return fmt.Sprintf("there is no backup target %.64s", name), again
	case target == nil:
		return "the swarm has no target for backups", again
	case target.ReadOnly:
		return "the backup target " + target.Name + " is read-only", again
	}
	own := func(b *cluster.Backup) bool {
		return b.OfService() && b.Service == s.Spec.Name && !b.Requested.Before(s.CreatedAt) && !b.Local()
	}

	// A frequent backup makes up for the default one, but not for one that a user has asked for.
	detail, again = runs(now, v, schedule, func(b *cluster.Backup) bool {
		return own(b) && (b.OfSchedule() || b.Frequent && b.Stored() && s.Options().Backup == "")
	})
	if detail == "" { // the failure of a deploy's backup counts too, but its success makes up for no other
		detail, _ = runs(now, v, schedule, func(b *cluster.Backup) bool { return own(b) && b.Over() && (!b.Frequent || b.Stored()) })
	}
	detail = cmp.Or(detail, frequentFailure(v, own))
	return cmp.Or(detail, maintenanceFailure(v, target, cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels))), again
}

// maxFrequentFailures is how many frequent backups in a row must fail to be a problem, since the next one follows soon.
const maxFrequentFailures = 3

// frequentFailure returns how the frequent backups that match keep failing, or "".
func frequentFailure(v store.View, match func(*cluster.Backup) bool) string {
	var lastGood time.Time
	var failed []*cluster.Backup

	for _, b := range store.Backups.List(v) {
		switch {
		case !match(b):
		case b.Stored() && b.Requested.After(lastGood):
			lastGood = b.Requested
		case b.Frequent && b.State == cluster.BackupFailed && b.Missing == "":
			failed = append(failed, b)
		}
	}

	failed = slices.DeleteFunc(failed, func(b *cluster.Backup) bool { return b.Requested.Before(lastGood) })
	if len(failed) < maxFrequentFailures {
		return ""
	}

	last := slices.MaxFunc(failed, func(a, b *cluster.Backup) int { return a.Requested.Compare(b.Requested) })

	return fmt.Sprintf("its last %d backups have failed: %s", maxFrequentFailures, last.Err)
}

// overdue is how long a run may wait, or last beyond the next time of its schedule.
const overdue = time.Hour

// runs returns how the last matching backup run has failed, or which one is overdue. again is when a run becomes
// overdue, or zero. A failure lasts until a later run is done.
func runs(now time.Time, v store.View, schedule string, match func(*cluster.Backup) bool) (detail string, again time.Time) {
	all := store.Backups.List(v)
	// Backups whose snapshots have disappeared are reported as such.
	batch := slot.LastBatch(all, func(b *cluster.Backup) bool { return match(b) && b.Over() && b.Swarm == "" })
	if b := slot.Failure(batch); b != nil && b.Missing == "" {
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
	missing := map[string]string{}
	for _, b := range slot.NewOwners(v).Concerns(nil, store.Backups.List(v)).Missing {
		missing[b.Target] = "backups have disappeared from the repository " + b.Repository + ". Find out what deletes them, then run 'skep backup accept'"
	}
	for _, target := range store.BackupTargets.List(v) {
		if target.ReadOnly || v.Recovery() != nil {
			continue
		}
		detail, at := runs(now, v, target.Schedule, func(b *cluster.Backup) bool { return b.Kind == cluster.BackupSwarm && b.Target == target.Name })
		if detail = joinDetails(cmp.Or(detail, maintenanceFailure(v, target, cluster.SwarmRepository)), missing[target.Name]); detail != "" {
			found[target.Name] = detail
		}
		again = reconcile.Sooner(again, at)
	}
	return found, again
}
