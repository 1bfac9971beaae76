package backup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// grace is how long a backup stays that no rule of retention covers: a suspect one, that of an image which no service
// has, and one from before a target was taken over.
const grace = 35 * 24 * time.Hour

// Expired returns those backups of one repository that retention does not keep. The backups of another swarm stay, and
// so do those that belong to no service with a schedule.
func Expired(now time.Time, v store.View, target *cluster.BackupTarget, all []*cluster.Backup) (expired []*cluster.Backup) {
	owners, bySeries := slot.NewOwners(v), map[string][]*cluster.Backup{}
	for _, b := range all {
		if s := owners.Of(b); b.Stored() && (!b.OfService() || s != nil && slot.HasBackups(v, s)) {
			key := seriesOf(s, b)
			bySeries[key] = append(bySeries[key], b)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(bySeries)) {
		repository, kept := bySeries[key][0].Repository, map[*cluster.Backup]bool{}
		series := append(bySeries[key], successors(v, owners, target, bySeries[key][0])...)
		slices.SortStableFunc(series, func(a, b *cluster.Backup) int { return b.Started.Compare(a.Started) })
		good := slices.DeleteFunc(slices.Clone(series), func(b *cluster.Backup) bool { return b.Suspect != "" })
		switch newest := series[0]; {
		case newest.BeforeDeploy:
			retain(kept, series, labels.Retention{"last": deployKeep})
			retain(kept, good, labels.Retention{"last": deployKeep})
		case newest.Kind == cluster.BackupSwarm:
			retain(kept, good, labels.Retention{"last": 10, "hourly": 24, "daily": 7, "weekly": 4, "monthly": 6})
			for _, b := range series {
				kept[b] = kept[b] || hasPurgedValues(now, v, b)
			}
		case newest.Kind == cluster.BackupImage:
			used := imageInUse(v, newest.Image)
			for _, b := range series[:min(2, len(series))] {
				kept[b] = used || now.Sub(b.Ended) <= grace
			}
		default:
			floor := target.Floor()
			if len(floor) == 0 && v.Seals()[newest.Labels[cluster.LabelStack]] != nil {
				floor = new(cluster.BackupTarget).Floor() // a sealed stack always has one
			}
			retain(kept, good, owners.Of(newest).Options().Retention())
			retain(kept, good, floor)
			retainFirsts(kept, good, max(floor["daily"], floor["last"]-1))
			if newest.Frequent { // suspect ones are thinned out too, or a month of them would stay
				retain(kept, good, frequentKeep())
				retain(kept, series, frequentKeep())
				retain(kept, series, owners.Of(newest).Options().Retention())
			}
			if owners.Of(newest).Options().Backup == "" {
				retainEnded(kept, series)
			}
		}
		for i, b := range series {
			if b.Repository == repository && !kept[b] && (b.Suspect == "" || !b.OfSchedule() || i > 0 && now.Sub(b.Ended) > grace) {
				expired = append(expired, b)
			}
		}
	}
	return expired
}

// frequentKeep returns what is kept of frequent backups beside the retention of their service.
func frequentKeep() labels.Retention { return labels.Retention{"last": 12, "hourly": 24} }

// retainEnded adds to kept the backups of a schedule that a user has ended, whose retention is no longer known.
func retainEnded(kept map[*cluster.Backup]bool, series []*cluster.Backup) {
	if last := slices.IndexFunc(series, func(b *cluster.Backup) bool { return b.Final }); last >= 0 {
		for _, b := range series[last:] {
			kept[b] = true
		}
	}
}

// purgeKeep is how long the values of a purged stack are kept at least.
const purgeKeep = 366 * 24 * time.Hour

// hasPurgedValues reports whether a backup of the state must stay for the values of a purged stack. The backups of that
// stack's data may be useless without them.
func hasPurgedValues(now time.Time, v store.View, state *cluster.Backup) bool {
	if state.Purged == "" {
		return false
	}

	return now.Sub(state.Ended) <= purgeKeep || slices.ContainsFunc(store.Backups.List(v), func(b *cluster.Backup) bool {
		return b.OfService() && b.Snapshot != "" && b.Labels[cluster.LabelStack] == state.Purged && b.Started.Before(state.Ended)
	})
}

// successors returns the good backups that continue the series of b in another repository of its target, as after a
// stack was renamed.
func successors(v store.View, owners *slot.Owners, target *cluster.BackupTarget, b *cluster.Backup) []*cluster.Backup {
	s := owners.Of(b)
	if s == nil {
		return nil
	}
	current, key := cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels), seriesOf(s, b)
	if current == b.Repository {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(store.Backups.List(v)), func(x *cluster.Backup) bool {
		return x.Target != target.Name || x.Repository != current || !x.Stored() || x.Suspect != "" || owners.Of(x) != s || seriesOf(s, x) != key
	})
}

// seriesOf returns the key of the backups that may push each other out: those that one service has of the same data.
// owner is nil for the state and for images.
func seriesOf(owner *cluster.Service, b *cluster.Backup) string {
	if owner == nil {
		return string(b.Kind) + " " + b.Image
	}
	var key []string
	for _, x := range b.Sources() {
		key = append(key, cmp.Or(x.ID, x.Name+"@"+b.Slot))
	}
	if slices.Sort(key); b.Kind == cluster.BackupDump {
		key = append(key, b.Slot)
	}
	if b.BeforeDeploy {
		key = append(key, deployTag)
	}
	if b.Frequent {
		key = append(key, frequentTag)
	}
	return string(b.Kind) + " " + owner.ID + " " + strings.Join(key, " ")
}

// retain adds to kept what `restic forget` would keep of a series, which has the newest first: the newest backup of each
// of the last periods that have one, and the oldest backup if there are too few such periods.
func retain(kept map[*cluster.Backup]bool, series []*cluster.Backup, keep labels.Retention) {
	for period, count := range keep {
		for i, b := range series {
			if count > 0 && (i == 0 || i == len(series)-1 || !samePeriod(period, b, series[i-1])) {
				kept[b], count = true, count-1
			}
		}
	}
}

// retainFirsts adds to kept the first backup of each of the last days that have one. No later backup can take its
// place, so a client cannot get rid of it by making more.
func retainFirsts(kept map[*cluster.Backup]bool, series []*cluster.Backup, days int) {
	for i, b := range series {
		if days > 0 && (i == len(series)-1 || !samePeriod("daily", b, series[i+1])) {
			kept[b], days = true, days-1
		}
	}
}

// samePeriod reports whether two backups count as one for a period of labels.Retention. Periods are in UTC.
func samePeriod(period string, a, b *cluster.Backup) bool {
	name := func(t time.Time) string {
		if period == "weekly" {
			return fmt.Sprint(t.ISOWeek())
		}
		return t.Format(map[string]string{"hourly": "2006-01-02 15", "daily": time.DateOnly, "monthly": "2006-01", "yearly": "2006"}[period])
	}
	return period != "last" && name(a.Started.UTC()) == name(b.Started.UTC())
}
