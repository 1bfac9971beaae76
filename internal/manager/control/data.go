package control

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// checkDataLabels refuses labels about data that would have no effect.
func (d *draft) checkDataLabels() {
	o, hasNamedVolume := d.options(), len(cluster.NamedVolumes(d.spec)) > 0
	keeps, backsUp := o.KeepData != nil && *o.KeepData, o.Backup != ""
	const needsVolume = "the label %s needs a named volume on the node's disk: bind mounts, anonymous volumes, and volumes " +
		"with a plugin or mount options are not covered"
	switch {
	case (keeps || backsUp) && d.v.Format() < store.FormatFifth:
		d.add(errs.Unavailablef("the labels %s and %s need a newer skep on every manager", labels.KeepData, labels.Backup))
	case keeps && !hasNamedVolume:
		d.add(invalid(needsVolume, labels.KeepData))
	case keeps && (d.spec.Mode.Global != nil || d.spec.Mode.GlobalJob != nil):
		d.add(invalid("the label %s is for replicated services: the tasks of a global one never change their node", labels.KeepData))
	case backsUp && !hasNamedVolume && o.BackupCommand == nil:
		d.add(invalid(needsVolume, labels.Backup))
	case o.BackupCommand != nil && (o.BackupMethod != "" || o.BackupPause != 0):
		d.add(invalid("the label %s copies no volume, so %s and %s have no effect", labels.BackupCommand, labels.BackupMethod, labels.BackupPause))
	case o.BackupMethod == labels.BackupStop && o.BackupPause != 0:
		d.add(invalid("the label %s limits a freeze, and has no effect with %s=%s", labels.BackupPause, labels.BackupMethod, labels.BackupStop))
	}
	for _, name := range []string{labels.BackupCommand, labels.BackupKeep, labels.BackupMethod, labels.BackupPause, labels.BackupTarget, labels.BackupTimeout} {
		if _, has := d.spec.Labels[name]; has && d.spec.Labels[labels.Backup] == "" {
			d.add(invalid("the label %s needs the label %s", name, labels.Backup))
		}
	}
}

// showMove shows an update as running while an outdated task waits for its volumes to move to a node that meets the
// constraints. The status of the task does not show that wait.
func showMove(out *swarm.Service, v store.View, s *cluster.Service) {
	for _, t := range store.Transfers.List(v) {
		waits := func(task *cluster.Task) bool {
			return task.Active() && task.SpecVersion != s.SpecVersion && task.NodeID == t.From && slot.AwaitsMove(v, task)
		}
		// Only an automatic move of this service counts, while it is under way or has failed.
		if !t.Automatic || !t.Busy() && t.Phase != cluster.TransferFailed || !slices.Contains(t.Services, s.ID) ||
			!slices.ContainsFunc(v.TasksOf(s.ID), waits) {
			continue
		}
		out.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating, StartedAt: &s.UpdatedAt, Message: cluster.WaitsForMove}
		if t.Err == "" {
			return // a move without an error takes precedence over failed ones
		}
		out.UpdateStatus.Message = cluster.DataCannotGo + t.Err
	}
}
