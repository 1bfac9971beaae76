package backup

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// judge sets Suspect if a new backup may lack the data of its service. history has the other backups.
func judge(v store.View, b *cluster.Backup, history []*cluster.Backup) {
	s := v.ServiceByName(b.Service)
	if reason := swapReason(v, b, history); reason != "" {
		b.Shrunk, b.Suspect = true, reason // Shrunk makes restores skip it, whatever its size
	} else {
		judgeSize(b, history, s == nil || s.Options().Backup != "")
	}
	if !b.Shrunk && b.Kind == cluster.BackupVolumes && s != nil && s.Options().BackupCommand != nil {
		b.Suspect = "" // the volumes beside a database may always be empty
	}
}

// swapReason says which new volume has taken the place of one in the replica's last good backup, or returns "". Sizes
// do not show that, since an empty database may be as large as a full one.
func swapReason(v store.View, b *cluster.Backup, history []*cluster.Backup) string {
	last, target := newestGood(history, b, func(old *cluster.Backup) bool { return sameReplica(old, b) }), v.Target(b.Target)
	if last == nil || target == nil || slot.KeepsNothing(v.ServiceByName(b.Service)) {
		return ""
	}
	if b.Kind == cluster.BackupDump && last.Started.Before(target.TakenOver) { // a restored swarm loads it into new volumes
		return ""
	}
	gone := slices.IndexFunc(last.Sources(), func(x cluster.TransferVolume) bool {
		size, known := sizeOf(last, x)
		return x.ID != "" && !hasID(b.Sources(), x.ID) && (size > 0 || !known)
	})
	if gone < 0 {
		return ""
	}
	for _, x := range b.Sources() {
		o := v.EditVolume(x.Name) // it has no ID if each node has its own data
		earlierBackup := newestGood(history, b, func(old *cluster.Backup) bool { return hasID(old.Sources(), x.ID) })
		if x.ID == "" || o.ID != x.ID || earlierBackup != nil || chosenByUser(v, o) {
			continue
		}
		reason := fmt.Sprintf("a new volume %s has replaced the volume %s that was backed up on %s",
			x.Name, last.Sources()[gone].Name, last.Started.UTC().Format(cluster.BackupTime))
		// Transfers are listed only for a day, so chosenByUser misses older ones. A copy that a transfer has made keeps
		// its id, which is longer than the ids that nodes choose. Such a copy counts as the user's choice, unless the swap
		// was reported before: the transfer may then be a mere move of the new volume.
		transferred := len(o.Copy) == ident.Len
		alreadySuspect := slices.ContainsFunc(history, func(old *cluster.Backup) bool { return old.Suspect == reason })
		if !transferred || alreadySuspect {
			return reason
		}
	}
	return ""
}

// chosenByUser reports whether a listed restore, rename or choice of a copy has put the data of a volume in place.
func chosenByUser(v store.View, o *cluster.LocalVolume) bool {
	return slices.ContainsFunc(store.Transfers.List(v), func(t *cluster.Transfer) bool {
		installed := t.Phase == cluster.TransferStarting || t.Phase == cluster.TransferDone
		return installed && t.Source != cluster.FromNode && (t.ID == o.Copy || hasID(t.Volumes, o.ID))
	})
}

func hasID(volumes []cluster.TransferVolume, id string) bool {
	return slices.ContainsFunc(volumes, func(x cluster.TransferVolume) bool { return x.ID == id })
}
