package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

const (
	backupTime = 10 * time.Minute // after which a deploy goes on without its backups
	stopTime   = 2 * time.Minute  // for the tasks that a restore waits for
	loadTime   = 15 * time.Minute // for the task into which a dump is loaded, and for a restore that reports an obstacle
)

// backUp backs up the services that have the label skep.backup, and waits for the results. A failed backup is a warning.
func (e *Executor) backUp(ctx context.Context, have *State) error {
	warnNoBackup := func(service, reason string) {
		e.warn("service " + service + " got no backup before the migration: " + reason)
	}
	var pending []cluster.Backup
	for _, s := range have.Services {
		if labels.Parse(s.Spec.Labels).Backup == "" {
			enablesBackups := func(next compose.Service) bool {
				return next.Spec.Name == s.Spec.Name && next.Spec.Labels[labels.Backup] != ""
			}
			if slices.ContainsFunc(e.Revision.Stack.Services, enablesBackups) {
				warnNoBackup(s.Spec.Name, "its backups begin only with this deploy")
			}
			continue
		}
		var runs []cluster.Backup
		if err := rawapi.CallJSON(ctx, e.API, "POST", "/skep/services/"+s.ID+"/backup?deploy=1", nil, &runs); Temporary(err) {
			return err
		} else if err != nil {
			warnNoBackup(s.Spec.Name, Message(err))
		}
		pending = append(pending, runs...)
	}
	var done []string
	deadline := time.Now().Add(backupTime)
	err := e.await(ctx, func() (string, error) {
		if len(pending) == 0 {
			return "", nil
		}
		all, err := backupsByID(ctx, e.API)
		pending = slices.DeleteFunc(pending, func(run cluster.Backup) bool {
			switch b := all[run.ID]; {
			case b.Stored() && b.Spare: // a dump that is not needed, since the same request has copied all volumes
			case b.Stored():
				done = append(done, b.ID)
			case b.Over(), run.Over(), time.Now().After(deadline):
				warnNoBackup(run.Service, cmp.Or(b.Err, run.Err, fmt.Sprintf("it takes more than %.0f minutes", backupTime.Minutes())))
			default:
				return false
			}
			return true
		})
		if len(pending) == 0 {
			return "", err
		}
		return "the backup of " + pending[0].Service, err
	})
	// Backups from an earlier deploy of the same revision stay, because that deploy may already have migrated the data.
	if e.Progress.BackedUp = err == nil; err == nil && len(e.Progress.Backups) == 0 {
		e.Progress.Backups = done
	}
	return err
}

func backupsByID(ctx context.Context, api client.APIClient) (map[string]cluster.Backup, error) {
	var list []cluster.Backup
	err := rawapi.GetJSON(ctx, api, "/skep/backups", &list)
	all := map[string]cluster.Backup{}
	for _, b := range list {
		all[b.ID] = b
	}
	return all, err
}

// RestoresFor returns the backups that have the data of a revision: those made before the first migration of a later
// revision. It fails if there are none, or if another migration or a restore may have changed the data before they were
// made. history must have the oldest deploy first.
func RestoresFor(history []cluster.Deploy, revision int) (all []cluster.DeployRestore, _ error) {
	next := revision + 1 // the first later revision that has not been examined
	for _, d := range history {
		p := d.Progress
		if d.Revision < next {
			continue
		}
		restoredData := len(p.Restores) > 0 && p.Planned
		// If a deploy is missing from the history or has recorded no progress, it is not known whether it has migrated.
		unrecorded := d.Revision > next || !p.Planned && d.Outcome == cluster.OutcomeServed
		if restoredData || unrecorded {
			break
		}
		for _, id := range p.Backups {
			all = append(all, cluster.DeployRestore{Backup: id})
		}
		if next++; len(all) > 0 {
			return all, nil
		} else if p.Migrates && p.BackedUp { // this deploy has migrated without a backup
			break
		}
	}
	return nil, errs.NotFoundf("no deploy has made a backup of the data of revision %d. Roll back without --data, and choose a backup with "+
		"'skep backup restore --time'", revision)
}

// ReadRestores sets Restores to the backups of those restores that have not failed. Until the first restore has begun,
// it returns an error if a backup is missing, or is a dump that its service cannot load.
func (s *State) ReadRestores(ctx context.Context, api client.APIClient, restores []cluster.DeployRestore) error {
	if len(restores) == 0 {
		return nil
	}
	all, err := backupsByID(ctx, api)
	for _, r := range restores {
		b, begun := all[r.Backup], restores[0].Transfer != "" || restores[0].Ended
		switch live := s.Service(b.Owner); {
		case err != nil, r.Err != "":
		case !begun && b.Snapshot == "":
			return errs.NotFoundf("the backup %.12s from before the migration no longer exists: see 'skep backup ls'", r.Backup)
		case !begun && b.Kind == cluster.BackupDump && (live == nil || live.Spec.Labels[labels.BackupLoadCommand] == ""):
			return errs.Invalidf("the backup %.12s is a dump: give the service %s the label %s, with 'skep service update --label-add'",
				b.ID, b.Service, labels.BackupLoadCommand)
		default:
			s.Restores = append(s.Restores, b)
		}
	}
	return err
}

// requestFor returns the request that restores a backup. For a dump, it names the volume to replace if exactly one volume
// of the service has a database. Otherwise the request is zero, which asks for the defaults.
func (s *State) requestFor(b cluster.Backup) (r skepapi.RestoreRequest) {
	if all := s.databases(b.Owner); b.Kind == cluster.BackupDump && len(all) == 1 {
		r.Volume = all[0]
	}
	return r
}

// restore stops the services that the plan replaces, so that they cannot touch the restored data, and restores the backups.
func (e *Executor) restore(ctx context.Context, plan *Plan, have *State, w *Writer) error {
	var stopped []string
	for _, s := range plan.Steps {
		var err error
		switch live := have.Service(s.Name); {
		case s.Kind != KindService, s.Verb == Keep, s.Verb == Create:
			continue
		case s.Verb == Remove:
			err = w.Remove(ctx, s)
		case live.Spec.Mode.Replicated == nil, live.Spec.Labels[labels.Scale] != "": // an update cannot scale it to zero
			continue
		case have.restores(s.Name, cluster.BackupDump): // a dump needs its server
			continue
		default:
			spec := live.Spec
			if statustext.ReasonOfUpdate(live.UpdateStatus) == statustext.HookFailed && live.PreviousSpec != nil { // the shown spec may never have run
				spec = *live.PreviousSpec
			}
			spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(0))}
			err = UpdateWithoutHooks(ctx, e.API, live, spec)
		}
		if stopped = append(stopped, s.ID); err != nil {
			return err
		}
	}
	deadline := time.Now().Add(stopTime) // after it, the restores begin even if tasks still run
	err := e.await(ctx, func() (string, error) {
		tasks, err := e.API.TaskList(ctx, client.TaskListOptions{})
		runs := func(t swarm.Task) bool {
			return t.Status.State == swarm.TaskStateRunning && slices.Contains(stopped, t.ServiceID)
		}
		if time.Now().Before(deadline) && slices.ContainsFunc(tasks.Items, runs) {
			return "the newer version to stop", err
		}
		return "", err
	})
	for i := 0; i < len(e.Progress.Restores) && err == nil; i++ {
		r, began := &e.Progress.Restores[i], time.Now()
		err = e.await(ctx, func() (string, error) {
			if err := e.advance(ctx, have, r, began); err != nil || r.Ended {
				return "", err
			}
			return fmt.Sprintf("the restore of backup %.12s", r.Backup), nil
		})
	}
	return err
}

// advance begins a restore, or sets r.Ended and r.Err if it has ended. began is when this Executor started to wait for it.
func (e *Executor) advance(ctx context.Context, have *State, r *cluster.DeployRestore, began time.Time) error {
	var transfers []skepapi.TransferStatus
	if err := rawapi.GetJSON(ctx, e.API, "/skep/transfers", &transfers); err != nil || r.Ended {
		return err
	}
	backups, err := backupsByID(ctx, e.API)
	b := backups[r.Backup]
	for _, t := range transfers {
		// A former leader may have begun this restore without recording it.
		sharesVolume := slices.ContainsFunc(b.Sources(), func(v cluster.TransferVolume) bool {
			return (&cluster.Transfer{Volumes: t.Volumes}).Has(v.Name)
		})
		// A transfer that has not failed reports in Err what it waits for. In TransferStarting its data is already in place.
		stuck := t.Err != "" && t.Phase != cluster.TransferStarting && time.Since(began) > loadTime
		if t.ID == r.Transfer && (t.Phase == cluster.TransferFailed || stuck) {
			r.Ended, r.Err = true, t.Err
			return nil
		} else if (t.ID == r.Transfer || sharesVolume) && (&cluster.Transfer{Phase: t.Phase}).Busy() {
			return nil // keep waiting
		}
	}
	switch {
	case err != nil:
		return err
	case r.Transfer == "": // the restore has not begun
		var t skepapi.TransferStatus
		if err := rawapi.CallJSON(ctx, e.API, "POST", "/skep/backups/"+r.Backup+"/restore", have.requestFor(b), &t); Temporary(err) {
			return err
		} else if r.Transfer = t.ID; err != nil {
			r.Ended, r.Err = true, Message(err)
		}
	case b.Load == nil: // the transfer is over, and no dump is left to load
		r.Ended = true
	case !b.Load.Active(), b.Load.State == cluster.BackupPending && time.Since(began) > loadTime:
		// The load of the dump has failed, is left to the user, or has not started in time.
		r.Ended, r.Err = true, advice.LoadDumpHint(b.Owner, &b, *b.Load)
	}
	return nil
}
