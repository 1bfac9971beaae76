package dashboard

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const pathBackups = "/skep/backups"

// backupRow is a run of restic in a list.
type backupRow struct{ cluster.Backup }

// Subject says what the run is about.
func (b backupRow) Subject() string {
	switch {
	case b.Kind == cluster.BackupSwarm:
		return "The swarm's state"
	case b.Kind == cluster.BackupImage:
		return "Image " + b.Image
	case !b.OfService():
		return string(b.Kind) + " of " + b.Repository
	case b.Slot != "1" && b.Slot != "":
		return b.Service + "." + b.Slot
	}
	return b.Service
}

// Mark returns the condition of the run.
func (b backupRow) Mark() overview.Mark {
	if b.Suspect != "" {
		return overview.Bad
	}
	return cmp.Or(map[cluster.BackupState]overview.Mark{cluster.BackupDone: overview.Good, cluster.BackupFailed: overview.Bad}[b.State], overview.Busy)
}

// Word returns the state of the run.
func (b backupRow) Word() string {
	if b.Suspect != "" && b.Snapshot != "" {
		return "looks incomplete"
	}
	return string(b.State)
}

// Gaps lists the mounts that the snapshot leaves out.
func (b backupRow) Gaps() string {
	if b.Snapshot == "" {
		return ""
	}
	return strings.Join(b.Uncovered, ", ")
}

// At returns the time of the run.
func (b backupRow) At() time.Time { return b.Time() }

// Restorable reports whether the run has stored volumes or a dump.
func (b backupRow) Restorable() bool { return b.OfService() && b.Snapshot != "" }

// volumeNames lists the names of volumes.
func volumeNames(volumes []cluster.TransferVolume) string {
	return strings.Join((&cluster.Transfer{Volumes: volumes}).Names(), ", ")
}

// scheduledBackup is a service that is backed up.
type scheduledBackup struct {
	ID, Name, Schedule string
	Last               time.Time // of the newest good backup
	Err                string    // what is wrong with the newest backup since; it completes "The last backup "
}

// backupList is the page of backups.
type backupList struct {
	Targets   []skepapi.TargetStatus // only for admins
	NoTarget  bool
	Restores  []skepapi.TransferStatus // the newest first
	Services  []scheduledBackup
	Uncovered []string    // the volumes of a stack that no schedule covers
	Left      []string    // the volumes of a stack without services
	Rows      []backupRow // the newest first
	// Before names the deploy that has made a backup, by the backup's id.
	Before    map[string]string
	All       bool // Rows also has the runs that are of no service and have not failed
	Query     string
	Truncated bool
}

const maxRestores = 5 // that the page shows

func showBackups(ctx context.Context, v *visit) (*view, error) {
	list, err := listBackups(ctx, v, func(string) bool { return true })
	if err != nil {
		return nil, err
	}
	return listView("backups", "Backups", list.Query, list), nil
}

// readStackBackups returns the backups of a stack.
func readStackBackups(ctx context.Context, v *visit, s *stackView) (any, error) {
	backups, _ := read[[]cluster.Backup](ctx, v.source, pathBackups) // listBackups reports the error
	owns := func(service string) bool {
		if len(s.Rows) == 0 { // it has been removed
			return slices.ContainsFunc(backups, func(b cluster.Backup) bool { return b.Service == service && b.Labels[cluster.LabelStack] == s.Name })
		}
		return slices.ContainsFunc(s.Rows, func(r serviceRow) bool { return r.FullName() == service })
	}
	list, err := listBackups(ctx, v, owns)
	if err != nil {
		return nil, err
	}
	volumes, _ := v.nodeVolumes(ctx) // the page of volumes shows the error
	for _, o := range volumes {
		scheduled := slices.ContainsFunc(list.Services, func(b scheduledBackup) bool { return slices.Contains(o.Services, b.Name) })
		switch {
		case !keepsDataOf(o, s.Name, s.Rows) || scheduled:
		case len(s.Rows) > 0:
			list.Uncovered = append(list.Uncovered, o.Name)
		case !slices.Contains(list.Left, o.Name):
			list.Left = append(list.Left, o.Name)
		}
	}
	return list, nil
}

// listBackups returns the backups of the services that wanted accepts by name. For a backup that is of no service,
// wanted is called with "".
func listBackups(ctx context.Context, v *visit, wanted func(service string) bool) (*backupList, error) {
	backups, err := read[[]cluster.Backup](ctx, v.source, pathBackups)
	if err != nil {
		return nil, err
	}
	transfers, errTransfers := read[[]skepapi.TransferStatus](ctx, v.source, pathTransfers)
	services, errServices := v.services(ctx)
	if err := errors.Join(errTransfers, errServices); err != nil {
		return nil, err
	}
	list := &backupList{Query: v.FormValue("q"), All: v.FormValue("all") != ""}
	if v.can(ctx).Administer {
		if list.Targets, err = read[[]skepapi.TargetStatus](ctx, v.source, pathTargets); err != nil {
			return nil, err
		}
		list.NoTarget = len(list.Targets) == 0
	}
	for _, t := range slices.Backward(transfers) {
		isRestore := t.Source == cluster.FromBackup || t.Backup != ""
		// Only the page of all backups wants "", and it shows every restore.
		ofWanted := wanted("") || slices.ContainsFunc(backups, func(b cluster.Backup) bool {
			return b.ID == t.Backup && wanted(cmp.Or(b.Owner, b.Service))
		})
		if isRestore && ofWanted && len(list.Restores) < maxRestores {
			list.Restores = append(list.Restores, t)
		}
	}
	// By service: the time of its newest good backup, its newest failure, and whether the loop, which starts with the
	// newest backup, has reached a good one that no deploy has made.
	lastDone, failure, scheduleWorks := map[string]time.Time{}, map[string]string{}, map[string]bool{}
	for _, b := range slices.Backward(backups) {
		ofOtherSwarm, good := b.Swarm != "", b.State == cluster.BackupDone && b.Suspect == ""
		switch service := cmp.Or(b.Owner, b.Service); {
		case ofOtherSwarm || b.Local() || scheduleWorks[service] || !b.OfSchedule() && !good:
			// The backup says nothing about the schedule, or a newer scheduled one has succeeded.
		case b.State == cluster.BackupFailed:
			failure[service] = cmp.Or(failure[service], "has failed: "+b.Err)
		case b.Suspect != "":
			failure[service] = cmp.Or(failure[service], "looks incomplete: "+b.Suspect)
		case b.State == cluster.BackupDone:
			lastDone[service], scheduleWorks[service] = cmp.Or(lastDone[service], b.Time()), b.OfSchedule()
		}
		row, listed := backupRow{b}, list.All || b.OfService() || b.State == cluster.BackupFailed
		if listed && wanted(cmp.Or(b.Owner, b.Service)) && matches(list.Query, row.Subject(), b.Owner, volumeNames(b.Volumes), row.Word(), b.Target, b.ID) {
			list.Rows = append(list.Rows, row)
		}
	}
	for _, s := range services {
		name, schedule := s.Spec.Name, s.Spec.Labels[labels.Backup]
		if !lastDone[name].IsZero() {
			schedule = cmp.Or(schedule, labels.DefaultBackup)
		}
		if schedule != "" && !labels.Parse(s.Spec.Labels).NoBackup() && wanted(name) && matches(list.Query, name) {
			list.Services = append(list.Services, scheduledBackup{s.ID, name, schedule, lastDone[name], failure[name]})
		}
	}
	list.Rows, list.Truncated = firstRows(list.Rows)
	list.Before = revisionsByBackup(ctx, v.source, backups, wanted)
	return list, nil
}

// revisionsByBackup names the revision that has made each restore point, by the backup's id. It reads the history of only
// those stacks that have one of a wanted service.
func revisionsByBackup(ctx context.Context, s *source, backups []cluster.Backup, wanted func(service string) bool) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, detailTime)
	defer cancel()

	names := map[string]string{}
	stacks, _ := read[[]skepapi.StackStatus](ctx, s, pathStacks) // the page has a general phrase for a backup without a name
	for _, stack := range stacks {
		isRestorePoint := func(b cluster.Backup) bool {
			service := cmp.Or(b.Owner, b.Service)
			return b.BeforeDeploy && strings.HasPrefix(service, stack.Name+"_") && wanted(service)
		}
		if !slices.ContainsFunc(backups, isRestorePoint) {
			continue
		}

		history, _ := historyOf(ctx, s, stack.Name)
		for _, r := range history.Revisions {
			for _, point := range r.RestorePoints {
				for _, id := range point.Backups {
					names[id] = nameOf(r)
				}
			}
		}
	}

	return names
}
