package standby

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// backupsOf returns the runs of a service that go to a target and match, the newest first.
func backupsOf(v store.View, s *cluster.Service, match func(*cluster.Backup) bool) (all []*cluster.Backup) {
	for _, b := range store.Backups.List(v) {
		if b.Service == s.Spec.Name && b.OfService() && b.Swarm == "" && !b.Local() && match(b) {
			all = append(all, b)
		}
	}
	slices.SortStableFunc(all, func(a, b *cluster.Backup) int { return b.Requested.Compare(a.Requested) })

	return all
}

// backupCost returns the CPU time of a frequent backup of services: for each the lesser of its last two.
func backupCost(v store.View, services []*cluster.Service) (cpu time.Duration) {
	for _, s := range services {
		if last := backupsOf(v, s, func(b *cluster.Backup) bool { return b.CPU > 0 }); len(last) >= 2 {
			cpu += min(last[0].CPU, last[1].CPU)
		}
	}

	return cpu
}

// planBackups requests a frequent backup of a set that has changed. If the set gets none, it requests its first backup.
func (p *planner) planBackups(set *Set) {
	h, r := p.history(set), p.rhythms[set]
	if !set.isPresent(p.v) {
		return
	}

	names := set.Names()
	isOfSet := func(b *cluster.Backup) bool {
		return b.Kind == cluster.BackupDump || (&cluster.Transfer{Volumes: b.Volumes}).Has(names...)
	}
	hasNoPasses := r.backup.interval == 0 || h.obstacle == datacall.NoRoom || h.slow >= tooSlow

	for _, s := range r.services {
		earlier := backupsOf(p.v, s, isOfSet)
		isOpen := slices.ContainsFunc(earlier, func(b *cluster.Backup) bool { return !b.Over() })
		isCurrent := slices.ContainsFunc(earlier, func(b *cluster.Backup) bool { return b.Stored() && !b.Started.Before(h.changed) })

		switch {
		case isOpen || store.AwaitsDump(p.v, s) != nil:
		case hasNoPasses:
			if len(earlier) == 0 && p.mayBackUpUnasked(set, s) {
				p.request(s, cluster.Backup{Unasked: true}, isOfSet)
			}
		case h.snapshot == "" || isCurrent:
		// Passes come at about the same intervals, so the one that is a little early counts.
		case len(earlier) == 0 || p.passed(earlier[0].Requested, r.backup.interval-passEvery/2):
			p.request(s, cluster.Backup{Frequent: true}, isOfSet)
		}
	}
}

// mayBackUpUnasked reports whether a service can have a backup now that no user or schedule has asked for.
func (p *planner) mayBackUpUnasked(set *Set, s *cluster.Service) bool {
	o := s.Options()
	serves := slices.ContainsFunc(p.v.TasksOf(s.ID), func(t *cluster.Task) bool { return t.Active() && t.Status.Serving })

	return o.BackupMethod != labels.BackupStop && (o.BackupCommand == nil || serves) && p.passed(set.Volumes[0].CreatedAt, firstPassAfter)
}

// request requests the runs of a service that match, as frequent or unasked as like is. A service gets one batch in a plan.
func (p *planner) request(s *cluster.Service, like cluster.Backup, match func(*cluster.Backup) bool) {
	if slices.ContainsFunc(p.backups, func(batch []*cluster.Backup) bool { return batch[0].Service == s.Spec.Name }) {
		return
	}

	var batch []*cluster.Backup
	for _, b := range p.rules.BackupsOf(p.v, s, p.v.Target(s.Options().BackupTarget)) {
		if match(b) {
			b.Frequent, b.Unasked = like.Frequent, like.Unasked
			batch = append(batch, b)
		}
	}
	if len(batch) > 0 {
		p.backups = append(p.backups, batch)
	}
}
