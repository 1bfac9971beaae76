package control

import (
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// checkDataLabels refuses labels about data that would have no effect.
func (d *draft) checkDataLabels() {
	o, mounts := d.options(), cluster.MountsOf(d.spec)
	keeps, backsUp := o.KeepData != nil && *o.KeepData, o.Backup != ""
	// A spec that mounts no data may have a VOLUME in its image.
	hasVolume := slices.ContainsFunc(mounts, cluster.OnNodeDisk) || len(cluster.Copies(d.spec)) > 0 || !slices.ContainsFunc(mounts, isData)
	hasBind := slices.ContainsFunc(mounts, func(m mount.Mount) bool { return m.Type == mount.TypeBind })
	const needsVolume = "the label %s needs a volume on the node's disk: %svolumes with a plugin or mount options are not covered"
	switch {
	case keeps && !hasVolume && !hasBind:
		d.add(invalid(needsVolume, labels.KeepData, ""))
	case keeps && (d.spec.Mode.Global != nil || d.spec.Mode.GlobalJob != nil):
		d.add(invalid("the label %s is for replicated services: the tasks of a global one never change their node", labels.KeepData))
	case backsUp && !hasVolume && o.BackupCommand == nil:
		d.add(invalid(needsVolume, labels.Backup, "bind mounts and "))
	case o.BackupCommand != nil && o.BackupMethod == labels.BackupStop:
		d.add(invalid("the label %s needs a task that runs, and cannot go with %s=%s", labels.BackupCommand, labels.BackupMethod, labels.BackupStop))
	case o.BackupLoadCommand != nil && o.BackupCommand == nil:
		d.add(invalid("the label %s needs the label %s", labels.BackupLoadCommand, labels.BackupCommand))
	case o.BackupMethod == labels.BackupStop && o.BackupFreezeLimit != 0:
		d.add(invalid("the label %s limits a freeze, and has no effect with %s=%s", labels.BackupFreezeLimit, labels.BackupMethod, labels.BackupStop))
	}
	if o.OneNode != "" && d.spec.Labels[cluster.LabelStack] == "" {
		d.add(invalid("the label %s is for the services of a stack", labels.OneNode))
	}
	if o.AutoRecover != nil && *o.AutoRecover && (labels.IsOff(o.Standby) || labels.IsOff(o.KeepData)) {
		d.add(invalid("the label %s needs a standby of a kept volume, and another label turns that off", labels.AutoRecover))
	}

	// Without a schedule, only the copies of kept volumes are backed up.
	needSchedule := []string{labels.BackupCommand, labels.BackupMethod}
	if o.NoBackup() || labels.IsOff(o.KeepData) || len(cluster.NamedVolumes(d.spec)) == 0 && !keeps {
		needSchedule = append(needSchedule, labels.BackupKeep, labels.BackupFreezeLimit, labels.BackupTarget, labels.BackupTimeout)
	}
	loadsDumps := store.Stacks.Get(d.v, d.spec.Labels[cluster.LabelStack]).IsClosed() // and has their commands for that
	for _, name := range needSchedule {
		if _, has := d.spec.Labels[name]; has && o.Backup == "" && !loadsDumps {
			d.add(invalid("the label %s needs the label %s", name, labels.Backup))
		}
	}
}

// checkDatabases refuses a second server on the files of a database.
func checkDatabases(d *draft) {
	s := withSpec(d.self, d.spec)
	if !slot.HasVolumes(s) {
		return
	}

	history := store.History(d.v, d.spec.Labels[cluster.LabelStack])
	if reason := slot.SecondServer(d.v, s, history, d.v.Services()); reason != "" {
		d.addConflict(invalid("%s. Only if the service is no database server, set the label %s=true", reason, labels.ShareData))
	}
}

// withSpec returns a service as it would be with a spec. old is nil for a new one.
func withSpec(old *cluster.Service, spec *swarm.ServiceSpec) *cluster.Service {
	s := &cluster.Service{Spec: spec, Meta: cluster.Meta{CreatedAt: time.Now()}}
	if old != nil {
		s.ID, s.Meta, s.JobIteration = old.ID, old.Meta, old.JobIteration
	}
	return s
}

// isData reports whether tasks can store data in a mount.
func isData(m mount.Mount) bool {
	return m.Type != mount.TypeTmpfs && m.Type != mount.TypeImage && !m.ReadOnly
}

// dataWarnings says how the kept volumes of a service change what its spec means, and what puts them at risk.
func dataWarnings(v store.View, spec *swarm.ServiceSpec) (warnings []string) {
	old := v.ServiceByName(spec.Name)
	s := withSpec(old, spec)
	add := func(format string, args ...any) {
		warnings = append(warnings, "service "+spec.Name+": "+fmt.Sprintf(format, args...))
	}
	startsFirst := cluster.StartsFirst(spec) || slot.UpdateOf(spec.RollbackConfig).Order == swarm.UpdateOrderStartFirst
	if names := slot.Exclusive(s, slot.FirstUses(v, s)); len(names) > 0 && startsFirst {
		add("the order start-first does not apply, since two tasks would write to the %s. The old task stops first. If that is "+
			"safe to share, set the label %s=true", slot.Volumes(names), labels.ShareData)
	}
	if o := s.Options(); o.BackupCommand != nil && o.BackupLoadCommand == nil && len(slot.FirstUses(v, s)) > 0 {
		add("after a restore of the swarm it would wait until you load its dump by hand. Name the command that does so in the label %s", labels.BackupLoadCommand)
	}
	if warning := slot.ContentionWarning(v, s); warning != "" {
		add("%s", warning)
	}
	if twin, volume, _ := slot.Twin(v, s, store.History(v, spec.Labels[cluster.LabelStack]), v.Services()); twin != nil {
		add("service %s runs the same program on the volume %s, which destroys a database. If this service replaces it, remove "+
			"it. If both can safely write there, set the label %s=true", twin.Spec.Name, volume, labels.ShareData)
	}
	for _, d := range store.LayerDatabases(v) {
		switch {
		case d.Service != spec.Name || d.Volume != "":
		case d.Runs():
			add("%s is in no volume, and a new task starts without it: see 'skep status'", d.LayerDatabase)
		case old == nil && d.Stack != "":
			add("it starts without %s of its former container %s. To get that back, run 'skep stack keep --from %[2]s %s'",
				d.LayerDatabase, d.ShortID(), d.Stack)
		}
	}
	if old == nil {
		for _, o := range slot.Abandoned(v, s) {
			next := cluster.ReplicaMount{Service: spec.Name, Slot: o.Replica.Slot, Target: o.Replica.Target}
			add("%s starts empty. If it should have the data of the removed service %s, run 'skep volume rename %s %s' once "+
				"the task runs", next.Target, o.Replica.Service, o.Name, next.VolumeName())
		}
	} else {
		mounts := func(name string) bool {
			return slices.ContainsFunc(slot.FirstUses(v, s), func(u slot.Use) bool { return u.Name == name })
		}
		for _, u := range slot.FirstUses(v, old) {
			if u.Keep && u.Writes && u.Volume != nil && u.Volume.Replica == nil && !mounts(u.Name) {
				add("it no longer mounts the volume %s, which has its data of %s. The volume stays", u.Name, u.Target)
			}
			// The only replica has had the volume, and further ones will have others of that name.
			if u.Own && u.Volume != nil && u.Volume.Home != "" && s.Options().KeepData == nil && len(v.Nodes()) > 1 &&
				slices.ContainsFunc(slot.FirstUses(v, s), func(x slot.Use) bool { return x.Name == u.Name && !x.Own && !x.Keep }) {
				add("replicas on other nodes get an empty volume %s. The label %s=true keeps all with the data, and false ends this warning",
					u.Name, labels.KeepData)
			}
		}
	}
	for _, o := range v.ReplicaVolumes(spec.Name) {
		if o.Kept && o.Directory() == "" && !slot.Fits(spec, o.Replica) && (old == nil || slot.Fits(old.Spec, o.Replica)) {
			add("the data at %s is in the volume %s, which the new mount there hides. To go on with that data, run "+
				"'skep volume rename %[2]s NAME' with the name of the mounted volume", o.Replica.Target, o.Name)
		}
	}
	return warnings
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
		out.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating, StartedAt: &s.UpdatedAt, Message: statustext.WaitsForMove}
		if t.Err == "" {
			return // a move without an error takes precedence over failed ones
		}
		out.UpdateStatus.Message = statustext.DataCannotGo + t.Err
	}
}
