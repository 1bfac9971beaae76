package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/restore"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

type serviceRestoreReq struct {
	skepapi.ServiceRestore
	Rights *cluster.ClientRights
}

// RestoreService chooses the backups of a service for a time, and begins to restore them one after the other.
func (a *API) RestoreService(ctx context.Context, req skepapi.ServiceRestore, rights *cluster.ClientRights) (skepapi.RestorePlan, error) {
	return calls.Ask(ctx, a.calls, "backup.restore.service", serviceRestoreReq{req, rights}, a.restoreService)
}

func (a *API) restoreService(ctx context.Context, r serviceRestoreReq) (skepapi.RestorePlan, error) {
	plan, err := a.planServiceRestore(ctx, r)
	if err != nil || r.DryRun {
		return plan, err
	}
	var earlier []string // the ids of the transfers
	for i := range plan.Restores {
		step := &plan.Restores[i]
		err := a.calls.Edit(context.WithoutCancel(ctx), func(v store.View) ([]store.Change, error) {
			t, err := planRestore(v, restoreReq{r.RestoreRequest, step.Backup.ID, r.Rights})
			if err != nil {
				return nil, err
			}
			t.After, step.Transfer = earlier, a.status(v, t)
			return begin(v, t, r.Rights)
		})
		if err != nil && i > 0 {
			return plan, fmt.Errorf("only %d of %d backups are being restored, and not %.12s: %w", i, len(plan.Restores), step.Backup.ID, err)
		} else if err != nil {
			return plan, err
		}
		earlier = append(slices.Clip(earlier), step.Transfer.ID)
	}
	return plan, nil
}

// planServiceRestore chooses the backups to restore, and returns an error unless all their restores could begin now.
func (a *API) planServiceRestore(ctx context.Context, r serviceRestoreReq) (skepapi.RestorePlan, error) {
	v := a.calls.Store.View()
	backups, _ := a.backups(ctx, none{}) // neither list fails
	volumes, _ := a.volumes(ctx, none{})
	backups = slices.DeleteFunc(backups, func(b cluster.Backup) bool { return r.Rights != nil && !r.Rights.Owns(b.Labels) })
	volumes = slices.DeleteFunc(volumes, func(x skepapi.NodeVolume) bool { return !mayHandle(v, r.Rights, x.Name, x.Labels) })
	for i, x := range volumes {
		volumes[i].Services = slices.DeleteFunc(x.Services, func(name string) bool {
			s := v.ServiceByName(name)
			return r.Rights != nil && s != nil && !r.Rights.Owns(s.Spec.Labels)
		})
	}
	plan, err := restore.Choose(backups, volumes, r.ServiceRestore, func(name string) bool {
		s := v.ServiceByName(name)
		return r.Until.IsZero() || s != nil && s.CreatedAt.Before(r.Until)
	})
	for i := 0; i < len(plan.Restores) && err == nil; i++ {
		b := plan.Restores[i].Backup
		var t *cluster.Transfer
		if t, err = planRestore(v, restoreReq{r.RestoreRequest, b.ID, r.Rights}); err != nil {
			break
		}
		plan.Restores[i].Transfer = a.status(v, t)
		// begin serves only as a check here, so its writes are discarded.
		if _, err = begin(v, t, r.Rights); err != nil || r.As != "" { // no service mounts a volume under a new name
			continue
		}
		warnings, notMountedErr := restore.CheckUsers(volumes, cmp.Or(b.Owner, b.Service), t.Volumes)
		notMountedErr = restore.NoteSkipped(cmp.Or(notMountedErr, checkCopies(v, v.ServiceByName(b.Owner), t)), backups, b)
		// A user who names the id of a backup gets it restored, even if the service does not mount its volumes.
		namesID := r.Service != b.Owner && r.Service != b.Service && strings.HasPrefix(b.ID, r.Service)
		if plan.Warnings = append(plan.Warnings, warnings...); !namesID {
			err = notMountedErr
		}
	}
	slices.Sort(plan.Warnings)
	plan.Warnings = slices.Compact(plan.Warnings)
	return plan, err
}

// checkCopies returns an error if a restore has only copies of shipped files that its service no longer has. The list of
// volumes cannot show that, since it lacks the unwritten copies that the service has now. s may be nil.
func checkCopies(v store.View, s *cluster.Service, t *cluster.Transfer) error {
	if s == nil || len(t.Volumes) == 0 ||
		slices.ContainsFunc(t.Names(), func(name string) bool { return !cluster.IsCopy(name) || slot.SlotWith(v, s, name) > 0 }) {
		return nil
	}
	return errs.Conflictf("nothing was restored: %s does not mount the %s. To restore it all the same, name the id of the backup",
		s.Spec.Name, slot.Volumes(t.Names()))
}
