package restore

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// servicesOfStack returns the services with backups of a stack, sorted. It returns nil if name is that of a service. The
// backups of removed services count only if the whole stack was removed.
func servicesOfStack(all []cluster.Backup, name string) []string {
	var present, removed []string

	for _, b := range all {
		switch {
		case b.Service == name || b.Owner == name:
			return nil
		case !b.OfService() || b.Snapshot == "" || b.Labels[cluster.LabelStack] != name:
		case b.Owner != "":
			present = append(present, b.Owner)
		default:
			removed = append(removed, b.Service)
		}
	}

	if len(present) == 0 {
		present = removed
	}

	return slices.Compact(slices.Sorted(slices.Values(present)))
}

// chooseForStack is Choose for all services of a stack. existed reports whether a service is older than r.Until.
func chooseForStack(all []cluster.Backup, volumes []skepapi.NodeVolume, r skepapi.ServiceRestore, services []string,
	existed func(service string) bool) (plan skepapi.RestorePlan, _ error) {
	if r.As+r.Volume+r.Node != "" {
		return plan, errs.Invalidf("%s is a stack: for --as, --volume and --node, name one of its services", r.Service)
	}

	stack := r.Service
	for _, r.Service = range services {
		part, err := chooseForService(all, volumes, r)
		if errdefs.IsNotFound(err) && !existed(r.Service) {
			plan.Warnings = append(plan.Warnings, "the service "+r.Service+" is newer than that time, and keeps its data.")
			continue
		}
		if err != nil {
			return plan, fmt.Errorf("nothing was restored: %w", err)
		}

		plan.Restores = append(plan.Restores, part.Restores...)
		plan.Notes, plan.Warnings = append(plan.Notes, part.Notes...), append(plan.Warnings, part.Warnings...)
	}
	if len(plan.Restores) == 0 {
		return plan, errs.NotFoundf("the stack %s has no backup up to %s; see 'skep backup ls'", stack, r.Until.UTC().Format(cluster.BackupTime))
	}

	// Of a volume that services share, the newest backup counts. Dumps come last, as for one service.
	slices.SortStableFunc(plan.Restores, func(a, b skepapi.BackupRestore) int {
		return cmp.Or(-cmp.Compare(a.Backup.Kind, b.Backup.Kind), a.Backup.Started.Compare(b.Backup.Started))
	})
	for i := len(plan.Restores) - 1; i >= 0; i-- {
		older := plan.Restores[i].Backup
		if slices.ContainsFunc(plan.Restores[i+1:], func(newer skepapi.BackupRestore) bool { return covers(newer.Backup, older) }) {
			plan.Restores = slices.Delete(plan.Restores, i, i+1)
		}
	}

	if len(plan.Restores) > 1 {
		plan.Notes = append(plan.Notes, "Each service returns to the time of its own backup.")
	}

	return plan, nil
}

// covers reports whether a backup has the files of all volumes of another one.
func covers(b, other cluster.Backup) bool {
	lacks := func(x cluster.TransferVolume) bool { return !b.HasVolume(x.Name, x.ID) }
	return isCopy(other) && !slices.ContainsFunc(other.Volumes, lacks)
}
