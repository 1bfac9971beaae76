package volumes

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Backups lists the backups and the last runs without one, the oldest first.
func (a *API) Backups(ctx context.Context) ([]cluster.Backup, error) {
	return calls.Ask(ctx, a.calls, "backups", none{}, a.backups)
}

func (a *API) backups(context.Context, none) ([]cluster.Backup, error) {
	return ShowBackups(a.calls.Store.View()), nil
}

// ShowBackups returns all backups as the API does, the oldest first.
func ShowBackups(v store.View) []cluster.Backup {
	list, owners := values(store.Backups.List(v)), slot.NewOwners(v)
	for i := range list {
		if s := owners.Of(&list[i]); s != nil {
			list[i].Owner = s.Spec.Name
			if c := v.Cluster(); c != nil && (slices.Contains(c.UnloadedDumps[s.ID], list[i].ID) || c.DumpLoads[list[i].ID].Replaced) {
				list[i].Load = new(c.DumpLoads[list[i].ID])
			}
		}
	}
	slices.SortStableFunc(list, func(a, b cluster.Backup) int { return a.Time().Compare(b.Time()) })
	return list
}

func values(all []*cluster.Backup) []cluster.Backup {
	list := make([]cluster.Backup, len(all))
	for i, b := range all {
		list[i] = *b
	}
	return list
}

// findBackup returns the client's backup of a service whose id begins with ref.
func findBackup(v store.View, ref string, rights *cluster.ClientRights) (*cluster.Backup, error) {
	found := slices.DeleteFunc(slices.Clone(store.Backups.List(v)), func(b *cluster.Backup) bool {
		return !strings.HasPrefix(b.ID, ref) || !b.OfService() || rights != nil && !rights.Owns(b.Labels)
	})
	switch {
	case len(found) == 0:
		return nil, errs.NotFoundf("backup %.255s not found", ref)
	case len(found) > 1:
		return nil, errs.Invalidf("backup %.255s is ambiguous (%d matches found)", ref, len(found))
	case found[0].Snapshot == "":
		return nil, errs.Conflictf("backup %.255s has no data: it is %s", ref, found[0].State)
	case v.Target(found[0].Target) == nil && !found[0].Local():
		return nil, errs.NotFoundf("the target %s has been removed", found[0].Target)
	}
	return found[0], nil
}

// Dump writes the backup that a command has made. This manager reads it from the target.
func (a *API) Dump(ctx context.Context, id string, rights *cluster.ClientRights, w io.Writer) error {
	if caughtUp, err := a.calls.Follow(ctx, time.Second); !caughtUp {
		return cmp.Or(err, errs.Unavailablef("this manager is behind the leader: try again, or ask another manager"))
	}
	v := a.calls.Store.View()
	b, err := findBackup(v, id, rights)
	if err != nil {
		return err
	}
	if b.Kind != cluster.BackupDump {
		return errs.Invalidf("backup %.255s has volumes: use 'skep backup restore'", id)
	}
	queue := ""
	if rights != nil && rights.Confined {
		queue = b.Labels[cluster.LabelStack]
	}
	unlock, err := a.dumping.Lock(ctx, queue)
	if err != nil {
		return err
	}
	defer unlock()
	return a.Restic.Open(v.Target(b.Target).Repository(b.Repository)).Dump(ctx, b.Snapshot, datacall.DumpFile, w)
}

// RunRequest asks for runs outside of their schedule.
type RunRequest struct {
	// Kind is BackupVolumes for Service, whether it has volumes or a dump. BackupSwarm includes all services.
	Kind    cluster.BackupKind
	Service string // name or id
	Percent int    // of the data that a check reads
	// BeforeDeploy asks for backups of Service with Backup.BeforeDeploy.
	BeforeDeploy bool `json:",omitempty"`
	// Local asks for local restore points instead.
	Local bool `json:",omitempty"`
	// If Rights are those for a part of the swarm, BackupSwarm stands for the services in that part.
	Rights *cluster.ClientRights `json:",omitempty"`
}

func (r RunRequest) ofPart() bool {
	return r.Kind == cluster.BackupSwarm && r.Rights != nil && r.Rights.Scoped()
}

// maxBackups is how many backups a service may have before more can be requested.
const maxBackups = 2000

// Run requests runs, and returns them. If an equal run is still pending, it is returned instead of a second one, except
// for a backup of the swarm's state. In a request for all services, a service that cannot have a run gets a failed one
// without an id.
func (a *API) Run(ctx context.Context, r RunRequest) ([]cluster.Backup, error) {
	return calls.Ask(ctx, a.calls, "backup.run", r, a.run)
}

func (a *API) run(ctx context.Context, r RunRequest) (list []cluster.Backup, err error) {
	err = a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		runs, err := runsOf(v, r)
		if err != nil {
			return nil, err
		}
		var newRuns []*cluster.Backup
		for i, b := range runs {
			if b.Over() { // the failed run that runsOf returns for a service that cannot have one
				continue
			}
			samePending := func(x *cluster.Backup) bool {
				return x.State == cluster.BackupPending && x.Kind == b.Kind && x.Target == b.Target && x.Repository == b.Repository &&
					x.Service == b.Service && x.Slot == b.Slot && x.Percent == b.Percent && x.BeforeDeploy == b.BeforeDeploy &&
					!x.Frequent && b.Kind != cluster.BackupSwarm
			}
			if at := slices.IndexFunc(store.Backups.List(v), samePending); at >= 0 {
				runs[i] = store.Backups.List(v)[at]
			} else {
				newRuns = append(newRuns, b)
			}
		}
		changes := backup.Request(newRuns, time.Now(), ident.New)
		// A user's request by name confirms the data of the service.
		if s, _ := findService(v, r.Service); s != nil && r.Kind == cluster.BackupVolumes && !r.BeforeDeploy {
			confirmation, err := backup.ConfirmDump(v, s)
			if err != nil {
				return nil, err
			}
			changes = append(changes, confirmation...)
		}
		if list = values(runs); len(changes) == 0 {
			return nil, errWaiting
		}
		return changes, nil
	})
	if errors.Is(err, errWaiting) {
		err = nil
	}
	return list, err
}

// errWaiting ends an edit without a write, since its work has been requested before. Clients do not get it.
var errWaiting = errors.New("all runs wait already")

// runsOf returns the runs that a request asks for, without ids.
func runsOf(v store.View, r RunRequest) (runs []*cluster.Backup, err error) {
	switch {
	case v.Recovery() != nil:
		return nil, errRecovering
	case r.Local:
		s, err := findService(v, r.Service)
		if err != nil {
			return nil, err
		}
		return backup.PointsOf(v, s), backup.CheckBeforeDeploy(v, s)
	case v.Target("") == nil:
		return nil, errs.Conflictf("the swarm has no backup target: an admin adds one with 'skep backup target add'")
	case r.Kind == cluster.BackupVolumes:
		s, err := findService(v, r.Service)
		if err != nil {
			return nil, err
		}
		return runsOfService(v, s, r.BeforeDeploy)
	}
	for _, s := range v.Services() {
		if r.Kind == cluster.BackupSwarm && slot.HasBackups(v, s) && (!r.ofPart() || r.Rights.Owns(s.Spec.Labels)) {
			serviceRuns, err := runsOfService(v, s, false)
			if err = cmp.Or(err, store.AwaitsDump(v, s)); err != nil { // the other services are still backed up
				serviceRuns = []*cluster.Backup{{
					Kind: cluster.BackupVolumes, Service: s.Spec.Name, Labels: cluster.OwnerLabels(s.Spec.Labels),
					State: cluster.BackupFailed, Err: err.Error(),
				}}
			}
			runs = append(runs, serviceRuns...)
		}
	}
	if r.ofPart() && len(runs) == 0 {
		return nil, errs.Conflictf("none of your services has backups: give one the label %s, or use 'skep service update --backup'", labels.Backup)
	} else if r.ofPart() { // the loop backs up the state after them
		return runs, nil
	}
	for _, target := range store.BackupTargets.List(v) {
		paths := []string{cluster.SwarmRepository}
		if r.Kind == cluster.BackupCheck {
			paths = backup.PossibleRepositories(v, target)
		} else if r.Kind == cluster.BackupPrune {
			paths = backup.Repositories(store.Backups.List(v), target.Name)
		}
		for _, path := range paths {
			if !target.ReadOnly || r.Kind == cluster.BackupCheck {
				runs = append(runs, &cluster.Backup{Kind: r.Kind, Target: target.Name, Repository: path, Percent: r.Percent})
			}
		}
	}
	if len(runs) == 0 {
		return nil, errs.Conflictf("there is nothing to do: the targets are read-only, or have no backups yet")
	}
	return runs, nil
}

// findService returns the service with an id or a name.
func findService(v store.View, ref string) (*cluster.Service, error) {
	if s := cmp.Or(v.Service(ref), v.ServiceByName(ref)); s != nil {
		return s, nil
	}
	return nil, errs.NotFoundf("service %.255s not found", ref)
}

// Cancel ends the backups of a service that wait or run, and returns them. If service is empty, it ends all runs.
func (a *API) Cancel(ctx context.Context, service string) ([]cluster.Backup, error) {
	return calls.Ask(ctx, a.calls, "backup.cancel", service, a.cancel)
}

func (a *API) cancel(ctx context.Context, service string) (list []cluster.Backup, err error) {
	err = a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		s, err := findService(v, service)
		if err != nil && service != "" {
			return nil, err
		}
		cancelled, changes := backup.Cancel(v, time.Now(), func(b *cluster.Backup) bool { return s == nil || b.Service == s.Spec.Name })
		if list = values(cancelled); len(list) == 0 {
			return nil, errs.Conflictf("no backup waits or runs")
		}
		return changes, nil
	})
	return list, err
}

// Accept ends the slot.Concerns of a service, and returns those backups. If service is empty, it accepts the
// loss of the backups that belong to no service. If the service awaits its dump, it only confirms that this is loaded.
func (a *API) Accept(ctx context.Context, service string) ([]cluster.Backup, error) {
	return calls.Ask(ctx, a.calls, "backup.accept", service, a.accept)
}

func (a *API) accept(ctx context.Context, service string) (list []cluster.Backup, err error) {
	err = a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		s, err := findService(v, service)
		if err != nil && service != "" {
			return nil, err
		}
		if s != nil && store.AwaitsDump(v, s) != nil { // this also works in a drill, which can run no backup
			list = []cluster.Backup{{Kind: cluster.BackupDump, Service: s.Spec.Name, Labels: cluster.OwnerLabels(s.Spec.Labels), Load: &cluster.DumpLoad{}}}
			return backup.ConfirmDump(v, s)
		}
		accepted, changes := backup.Accept(v, s)
		if list = values(accepted); len(list) == 0 && s == nil {
			return nil, errs.Conflictf("no backups of the swarm's state or of removed services have disappeared. For a service, name it")
		} else if len(list) == 0 {
			return nil, errs.Conflictf("the backups of service %s have nothing to accept", s.Spec.Name)
		}
		return changes, nil
	})
	return list, err
}

func runsOfService(v store.View, s *cluster.Service, beforeDeploy bool) ([]*cluster.Backup, error) {
	target, count := backup.TargetOf(v, s), 0
	for _, b := range store.Backups.List(v) {
		if b.Service == s.Spec.Name && b.Swarm == "" && b.BeforeDeploy == beforeDeploy {
			count++
		}
	}
	switch {
	case !slot.HasBackups(v, s):
		return nil, errs.Invalidf("service %s has no backups: give it a schedule in the label %s, or use 'skep service update --backup'", s.Spec.Name, labels.Backup)
	case target == nil:
		return nil, errs.NotFoundf("backup target %.255s not found", s.Options().BackupTarget)
	case target.ReadOnly:
		return nil, errs.Conflictf("the backup target %s is read-only", target.Name)
	case count >= maxBackups:
		return nil, errs.Conflictf("service %s has %d backups: wait for the daily prune, or have an admin run 'skep backup prune'", s.Spec.Name, count)
	}
	if err := backup.CheckBeforeDeploy(v, s); err != nil && beforeDeploy {
		return nil, errs.Conflictf("service %s: %v", s.Spec.Name, err)
	}
	runs := backup.OfService(v, s, target)
	for _, b := range runs {
		b.BeforeDeploy = beforeDeploy
	}
	return runs, nil
}
