package backup

import (
	"fmt"
	"slices"
	"time"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const (
	// minShrink is the least number of lost bytes that makes a backup suspect, unless nothing is left.
	minShrink = 1 << 10
	// emptyForGood is the time after which volumes that have always been empty are taken to be meant so.
	emptyForGood = 7 * 24 * time.Hour
)

// judgeSize sets Suspect if a new backup is empty, or has less than half of what the last good one had. history has the
// other backups. Unless expectsData is set, volumes may have been empty from the start.
func judgeSize(b *cluster.Backup, history []*cluster.Backup, expectsData bool) {
	flagIfHalved := func(what string, size, before int64, last *cluster.Backup) {
		lost := before - size
		if b.Suspect == "" && lost > size && (size == 0 || lost >= minShrink) {
			b.Shrunk, b.Suspect = true, fmt.Sprintf("%s has %s, but had %s on %s", what, humanSize(size), humanSize(before),
				last.Started.UTC().Format(cluster.BackupTime))
		}
	}
	compared := 0
	for _, x := range b.Volumes {
		last := newestGood(history, b, func(old *cluster.Backup) bool { return x.ID != "" && old.HasVolume("", x.ID) })
		if last == nil { // the name may have had another id
			last = newestGood(history, b, func(old *cluster.Backup) bool { return old.Slot == b.Slot && old.HasVolume(x.Name, "") })
		}
		size, known := sizeOf(b, x)
		// If the last backup has only a total, compare it with the total. Unlike Sizes, totals include SQLite's logs.
		if last != nil && last.Sizes == nil && len(b.Volumes) == 1 {
			size = b.Size
		}
		if before, knownBefore := sizeOf(last, x); known && knownBefore {
			flagIfHalved("volume "+x.Name, size, before, last)
			compared++
		}
	}
	last := precedent(history, b)
	// The totals are compared for a dump, and if a volume could not be compared by itself. They are not if both backups
	// have the sizes of several volumes, or if the service has dropped a volume.
	allCompared := compared >= max(1, len(b.Volumes)) // a dump has no Volumes
	if last != nil && !allCompared && min(len(b.Sizes), len(last.Sizes)) < 2 && len(b.Volumes) >= len(last.Volumes) {
		flagIfHalved("the backup", content(b), content(last), last)
	}
	longEmpty := func(old *cluster.Backup) bool {
		return old.Kind == cluster.BackupVolumes && old.Stored() && sameData(old, b) && b.Started.Sub(old.Started) >= emptyForGood
	}
	if b.Suspect == "" && expectsData && last == nil && content(b) == 0 && !slices.ContainsFunc(history, longEmpty) {
		b.Suspect = "the backup is empty"
	}
}

// precedent returns the last good backup before b that is of the same data, or nil. One with the same volumes comes before
// one that only has the same names.
func precedent(history []*cluster.Backup, b *cluster.Backup) *cluster.Backup {
	if last := newestGood(history, b, func(old *cluster.Backup) bool { return sharesVolume(old, b) }); last != nil {
		return last
	}
	return newestGood(history, b, func(old *cluster.Backup) bool { return sameData(old, b) })
}

// sharesVolume reports whether two backups were made from a volume with the same id.
func sharesVolume(a, b *cluster.Backup) bool {
	return slices.ContainsFunc(a.Sources(), func(x cluster.TransferVolume) bool {
		return x.ID != "" && hasID(b.Sources(), x.ID)
	})
}

// sameData reports whether two backups share a volume, or are of the same replica by its name.
func sameData(a, b *cluster.Backup) bool {
	return sharesVolume(a, b) || sameReplica(a, b)
}

func sameReplica(a, b *cluster.Backup) bool {
	return a.Service == b.Service && a.Slot == b.Slot && a.Repository == b.Repository
}

// newestGood returns the newest matching backup of b's kind that is older than b and not suspect, or nil.
func newestGood(history []*cluster.Backup, b *cluster.Backup, match func(*cluster.Backup) bool) (last *cluster.Backup) {
	for _, old := range history {
		if old.Kind == b.Kind && old.Stored() && old.Suspect == "" && old.ID != b.ID && !old.Started.After(b.Started) &&
			(last == nil || old.Started.After(last.Started)) && match(old) {
			last = old
		}
	}
	return last
}

// sizeOf returns the bytes that a backup has of the volume with the id of x, or else with its name. b may be nil.
func sizeOf(b *cluster.Backup, x cluster.TransferVolume) (size int64, known bool) {
	switch {
	case b == nil:
		return 0, false
	case len(b.Volumes) == 1 && b.Sizes == nil:
		return b.Size, true
	}
	if i := slices.IndexFunc(b.Volumes, func(y cluster.TransferVolume) bool { return x.ID != "" && y.ID == x.ID }); i >= 0 {
		x = b.Volumes[i]
	}
	size, known = b.Sizes[x.Name]
	return size, known
}

// content returns the bytes of data in a backup.
func content(b *cluster.Backup) int64 {
	if b.Blank {
		return 0
	}
	return b.Size
}

func humanSize(bytes int64) string { return units.HumanSizeWithPrecision(float64(bytes), 3) }

// Accept returns the backups about which a user must decide for a service, and the writes that accept them as they are.
// If s is nil, those are the missing backups that belong to no service.
func Accept(v store.View, s *cluster.Service) (accepted []*cluster.Backup, changes []store.Change) {
	c := slot.NewOwners(v).Concerns(s, store.Backups.List(v))
	for _, b := range c.Missing {
		changes = append(changes, store.Backups.Delete(b))
	}
	for _, old := range c.Suspect {
		b := *old
		b.Suspect, b.Shrunk = "", false
		changes = append(changes, store.Backups.Update(&b))
	}
	if accepted = slices.Concat(c.Missing, c.Suspect); c.Last != nil {
		b := *c.Last
		b.Final = true
		accepted, changes = append(accepted, &b), append(changes, store.Backups.Update(&b))
	}
	return accepted, changes
}
