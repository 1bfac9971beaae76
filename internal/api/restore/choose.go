// Package restore chooses the backups that restore a service or a stack, from the lists of the API. The leader runs it.
package restore

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Choose returns the plan for a request, without its transfers. all has the oldest backup first. existed reports whether a
// service is older than r.Until.
func Choose(all []cluster.Backup, volumes []skepapi.NodeVolume, r skepapi.ServiceRestore, existed func(service string) bool) (skepapi.RestorePlan, error) {
	if services := servicesOfStack(all, r.Service); len(services) > 0 {
		return chooseForStack(all, volumes, r, services, existed)
	}

	return chooseForService(all, volumes, r)
}

func chooseForService(all []cluster.Backup, volumes []skepapi.NodeVolume, r skepapi.ServiceRestore) (plan skepapi.RestorePlan, _ error) {
	if all = slices.Clone(all); r.Until.IsZero() {
		all = withoutReplaced(all, r.Service, volumes)
	}
	chosen, skipped, err := chooseBackups(all, r.Service, r.Volume, r.Until)
	if err != nil {
		return plan, err
	}
	if chosen = withoutStaleCopies(chosen, volumes); r.As != "" && slices.ContainsFunc(chosen, isCopy) {
		chosen = slices.DeleteFunc(chosen, isDump)
	}
	if lost := ofLostVolumes(chosen, volumes); len(lost) > 0 && len(lost) < len(chosen) && r.Until.IsZero() {
		chosen, plan.Notes = lost, append(plan.Notes, "Only the replicas that have lost their data are restored.")
	}
	chosen, notes := withoutOlderStates(chosen)
	plan.Notes = append(plan.Notes, notes...)

	several := slices.ContainsFunc(chosen, func(b cluster.Backup) bool { return b.Slot != chosen[0].Slot })
	if several && r.As+r.Node != "" {
		return plan, errs.Invalidf("%s has backups of several replicas: for --as and --node, name one by its id", r.Service)
	}
	if len(skipped) > 0 {
		plan.Notes = append(plan.Notes, fmt.Sprintf("Skipping the newer backup %.12s, since %s. To restore it, name its id.", skipped[0].ID, skipped[0].Suspect))
	}
	// A dump is loaded by its task, which needs its other volumes first.
	slices.SortStableFunc(chosen, func(a, b cluster.Backup) int { return -cmp.Compare(a.Kind, b.Kind) })
	for _, b := range chosen {
		if isDump(b) && len(b.Dumped) == 0 && slices.ContainsFunc(chosen, func(x cluster.Backup) bool { return isCopy(x) && x.Slot == b.Slot }) {
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("the dump of that time stands for none of its volumes, and is not loaded. "+
				"'skep backup dump %.12s' prints it.", b.ID))
		} else {
			plan.Restores = append(plan.Restores, skepapi.BackupRestore{Backup: b})
		}
	}
	return plan, nil
}

// isCopy reports whether a backup has the files of volumes, as opposed to the output of a dump command.
func isCopy(b cluster.Backup) bool { return b.Kind == cluster.BackupVolumes }

func isDump(b cluster.Backup) bool { return b.Kind == cluster.BackupDump }

// CheckUsers returns a warning for each volume of a restore in place that other services use too, or that its service
// does not mount. It also returns an error if the service mounts none of the restored volumes.
func CheckUsers(all []skepapi.NodeVolume, service string, restored []cluster.TransferVolume) (warnings []string, _ error) {
	unmounted := 0
	for _, x := range restored {
		var users, otherVolumes []string // the services that use x, and what the service mounts apart from x
		for _, v := range all {
			if (v.HoldsReplica() || v.Lost) && v.Name == x.Name {
				users = append(users, v.Services...)
			} else if v.HoldsReplica() && slices.Contains(v.Services, service) {
				otherVolumes = append(otherVolumes, v.Name)
			}
		}
		// users is also empty for a volume that replicas share, which the service may mount all the same.
		shared := slices.ContainsFunc(all, func(v skepapi.NodeVolume) bool {
			return v.Name == x.Name && !v.HoldsReplica() && !v.Kept && len(v.Services) > 0
		})
		if len(users) == 0 && len(otherVolumes) > 0 && !shared {
			unmounted++
			warnings = append(warnings, fmt.Sprintf("%s does not mount the volume %s, but %s. 'skep volume rename' puts it there.",
				service, x.Name, strings.Join(otherVolumes, ", ")))
		} else if users = slices.DeleteFunc(users, func(s string) bool { return s == service }); len(users) > 0 {
			warnings = append(warnings, fmt.Sprintf("the volume %s also goes back in time for %s.", x.Name, strings.Join(users, ", ")))
		}
	}
	if unmounted > 0 && unmounted == len(restored) {
		return warnings, errs.Conflictf("nothing was restored: %s To restore it first, name the id of the backup", warnings[0])
	}
	return warnings, nil
}

// NoteSkipped adds to the refusal of a chosen backup that newer ones were skipped, if they were. refusal may be nil.
func NoteSkipped(refusal error, all []cluster.Backup, chosen cluster.Backup) error {
	skipped := func(b cluster.Backup) bool {
		return b.Owner == chosen.Owner && b.Shrunk && b.Started.After(chosen.Started)
	}
	if refusal == nil || !slices.ContainsFunc(all, skipped) {
		return refusal
	}

	return fmt.Errorf("%w. Newer backups look incomplete, and were skipped: see 'skep backup ls %s'", refusal, chosen.Owner)
}

// mountsAny reports whether a service has one of the volumes that a backup has copied.
func mountsAny(volumes []skepapi.NodeVolume, service string, b cluster.Backup) bool {
	return slices.ContainsFunc(volumes, func(v skepapi.NodeVolume) bool {
		return v.ID != "" && slices.Contains(v.Services, service) && slices.ContainsFunc(b.Volumes, func(x cluster.TransferVolume) bool { return x.ID == v.ID })
	})
}

// withoutReplaced drops a service's backups of volumes that it no longer mounts, if the same replica has a good backup of
// a volume that it does mount. It overwrites all.
func withoutReplaced(all []cluster.Backup, service string, volumes []skepapi.NodeVolume) []cluster.Backup {
	good := map[string]bool{} // by slot
	for _, b := range all {
		if b.Owner == service && b.Stored() && b.Suspect == "" && mountsAny(volumes, service, b) {
			good[b.Slot] = true
		}
	}
	return slices.DeleteFunc(all, func(b cluster.Backup) bool {
		return b.Owner == service && len(b.Volumes) > 0 && good[b.Slot] && !mountsAny(volumes, service, b)
	})
}

// withoutStaleCopies drops a backup of volumes that the service no longer mounts, if a newer dump of the same replica is
// chosen.
func withoutStaleCopies(chosen []cluster.Backup, volumes []skepapi.NodeVolume) []cluster.Backup {
	return slices.DeleteFunc(slices.Clone(chosen), func(b cluster.Backup) bool {
		newerDump := func(x cluster.Backup) bool { return isDump(x) && x.Slot == b.Slot && x.Requested.After(b.Requested) }
		return isCopy(b) && slices.ContainsFunc(chosen, newerDump) && !mountsAny(volumes, b.Owner, b)
	})
}

// withoutOlderStates drops each backup that has a volume which a later one of another replica has too, since it would
// overwrite that. chosen has the newest first.
func withoutOlderStates(chosen []cluster.Backup) (kept []cluster.Backup, notes []string) {
	for _, b := range chosen {
		inNewer := func(x cluster.TransferVolume) bool {
			return slices.ContainsFunc(kept, func(newer cluster.Backup) bool {
				return newer.Slot != b.Slot && newer.Requested.After(b.Requested) && (&cluster.Transfer{Volumes: newer.Sources()}).Has(x.Name)
			})
		}

		if at := slices.IndexFunc(b.Sources(), inNewer); at >= 0 {
			notes = append(notes, fmt.Sprintf("Skipping the backup %.12s of replica %s, since it has an older state of the volume %s. "+
				"To restore it, name its id.", b.ID, b.Slot, b.Sources()[at].Name))
		} else {
			kept = append(kept, b)
		}
	}

	return kept, notes
}

// ofLostVolumes returns the backups that have a volume which is lost.
func ofLostVolumes(all []cluster.Backup, volumes []skepapi.NodeVolume) []cluster.Backup {
	return slices.DeleteFunc(slices.Clone(all), func(b cluster.Backup) bool {
		b.Volumes = b.Sources()
		return !slices.ContainsFunc(volumes, func(v skepapi.NodeVolume) bool { return v.Lost && b.HasVolume(v.Name, v.ID) })
	})
}

// replaces reports whether a chosen backup has the data that an older one would restore.
func replaces(newer, older cluster.Backup) bool {
	names := func(b cluster.Backup) []string { return (&cluster.Transfer{Volumes: b.Sources()}).Names() }
	// Backups that were requested together are those of different replicas, or the copy and the dump of one replica.
	sameRequest := newer.Requested.Equal(older.Requested)
	switch {
	case newer.Slot != older.Slot: // replicas whose volumes have the same names may have changed nodes between backups
		return !sameRequest && newer.Kind == older.Kind && slices.Equal(names(newer), names(older))
	case newer.Kind == older.Kind:
		return true
	case len(names(newer)) == 0 || len(names(older)) == 0: // it is not known which volume has the data of the dump
		return !sameRequest
	}
	return (&cluster.Transfer{Volumes: newer.Sources()}).Has(names(older)...)
}

// chooseBackups returns the newest good backups of each replica of a service up to a time, or the one with an id. skipped
// are newer ones that have shrunk. If volume is not empty, only backups of it count.
func chooseBackups(all []cluster.Backup, serviceOrID, volume string, until time.Time) (chosen, skipped []cluster.Backup, err error) {
	service := serviceOrID
	if !slices.ContainsFunc(all, func(b cluster.Backup) bool { return b.Service == service || b.Owner == service }) {
		chosen, err = chooseByID(all, serviceOrID, until)
		return chosen, nil, err
	}
	// Backups go by the name in them only if none belongs to the service, as when it has been removed.
	owns := slices.ContainsFunc(all, func(b cluster.Backup) bool { return b.Owner == service && b.Snapshot != "" })
	var hint string
	for _, b := range slices.Backward(all) {
		switch {
		case b.Owner != service && (owns || b.Service != service), b.Snapshot == "", b.Spare, !until.IsZero() && b.Started.After(until):
		case volume != "" && !(&cluster.Transfer{Volumes: b.Sources()}).Has(volume):
		case slices.ContainsFunc(chosen, func(x cluster.Backup) bool { return replaces(x, b) }):
		case b.Swarm != "":
			hint = cmp.Or(hint, fmt.Sprintf(". Backup %.12s is of another swarm: to restore it, name its id", b.ID))
		case b.Owner != service && b.Owner != "":
			hint = cmp.Or(hint, ". Its volumes now belong to the service "+b.Owner)
		case b.Shrunk:
			skipped, hint = append(skipped, b), cmp.Or(hint, fmt.Sprintf(". Backup %.12s looks incomplete: to restore it, name its id", b.ID))
		default:
			chosen = append(chosen, b)
		}
	}
	if len(chosen) == 0 {
		which := "complete backup"
		if volume != "" {
			which += " of a volume " + volume
		}
		if !until.IsZero() {
			which += " up to " + until.UTC().Format(cluster.BackupTime)
		}
		return nil, nil, errs.NotFoundf("%.255s has no %.400s%s; see 'skep backup ls %.255[1]s'", service, which, hint)
	}
	return chosen, skipped, nil
}

// chooseByID returns the backup with an id, which may be shortened to four characters. It overwrites all.
func chooseByID(all []cluster.Backup, id string, until time.Time) ([]cluster.Backup, error) {
	chosen := slices.DeleteFunc(all, func(b cluster.Backup) bool { return !b.OfService() || len(id) < 4 || !strings.HasPrefix(b.ID, id) })
	switch {
	case len(chosen) != 1:
		return nil, errs.NotFoundf("%.255s is neither a service with backups, nor such a stack, nor the id of a backup; see 'skep backup ls'", id)
	case !until.IsZero():
		return nil, errs.Invalidf("--time goes with a service, not with the id of a backup")
	}
	return chosen, nil
}
