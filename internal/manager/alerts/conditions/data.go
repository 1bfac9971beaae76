package conditions

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// hasData reports whether a service has named volumes, backups or a group, and so can have a condition about them.
func hasData(s *cluster.Service) bool {
	return slot.HasVolumes(s) || s.Options().Backup != "" || slot.InGroup(s)
}

// data returns why a task runs without its data, why its data does not move, or what else puts it at risk.
func data(v store.View, s *cluster.Service) string {
	if slot.KeepsNothing(s) {
		return apart(v, s)
	}
	for _, o := range store.LocalVolumes.List(v) {
		if o.Service == s.Spec.Name && o.Missing() && v.Node(o.Home).Up() {
			return slot.MissingReason(v, o, v.LastBackup(o.Name))
		}
		if name, expires, removed := cluster.ParseRemoved(o.Name); removed && len(o.Copies) > 0 && slot.SlotWith(v, s, name) > 0 {
			return fmt.Sprintf("its volume %s was removed, and the data is set aside until %s. Bring it back with 'skep volume move "+
				"--existing %s %s', or delete it with 'skep volume rm --node %[4]s %[3]s'",
				name, expires.Format(time.DateOnly), o.Name, o.Copies[0].Hostname)
		}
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
			if u.Volume == nil || !u.Own && !u.Keep || u.Copy || u.Volume.Hold != nil || s.HookOf != nil {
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
	if r := s.Spec.Mode.Replicated; r != nil && r.Replicas != nil && *r.Replicas > 1 {
		return cmp.Or(apart(v, s), slot.ContentionWarning(v, s))
	}
	return apart(v, s)
}

// maxLostCopies is how many copies lostWrites names.
const maxLostCopies = 6

// lostWrites names the copies that have writes which recoveries of a service have given up, or returns "".
func lostWrites(v store.View, s *cluster.Service) string {
	var found []string

	for _, o := range store.LocalVolumes.List(v) {
		inUse := v.LocalVolume(cluster.FormerName(o.Name))
		if inUse == nil || inUse == o || inUse.Service != s.Spec.Name || len(inUse.LostWrites) == 0 {
			continue
		}

		for _, c := range o.Copies {
			if period := lostPeriod(inUse, o.Name, c); period != "" {
				found = append(found, fmt.Sprintf("only the volume %s on node %s has %s", o.Name, c.Hostname, period))
			}
		}
	}
	if len(found) > maxLostCopies {
		found = append(found[:maxLostCopies], fmt.Sprintf("and %d more", len(found)-maxLostCopies))
	}

	return strings.Join(found, "; ")
}

// lostPeriod describes the writes that a copy with a name has and the volume in use lacks, or returns "".
func lostPeriod(inUse *cluster.LocalVolume, name string, c cluster.VolumeCopy) string {
	if at, wasStandby := cluster.StandbyTime(name); wasStandby {
		next := slices.IndexFunc(inUse.LostWrites, func(lost cluster.LostWrites) bool { return !lost.Until.Before(at) })
		if next >= 0 && inUse.LostWrites[next].Since.Sub(at) >= time.Second { // the recovery had a newer copy
			return ""
		}
		return "the last writes before " + at.Format(cluster.BackupTime)
	}

	for _, lost := range inUse.LostWrites {
		if lost.Copy == c.ID {
			return fmt.Sprintf("what was written between %s and %s", lost.Since.UTC().Format(time.DateTime), lost.Until.UTC().Format(cluster.BackupTime))
		}
	}

	return ""
}
