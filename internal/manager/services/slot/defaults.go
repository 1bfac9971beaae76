package slot

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/cronspec"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// keepDefault says what a service without the label skep.keep-data keeps.
type keepDefault int

const (
	keepNone keepDefault = iota // the swarm has the label with false
	// keepNamed covers the named volumes and the databases of a single replica, so that the other services of Docker's users
	// still fail over.
	keepNamed
	// keepAll is for the stacks of `skep stack`. It also covers each replica's own volumes, and all anonymous volumes and
	// directories of a single replica.
	keepAll
	keepByLabel // the same, because the swarm has the label with true
)

func defaultOf(v DataView, s *cluster.Service) keepDefault {
	if c := v.Cluster(); c != nil && c.Spec != nil && c.Spec.Labels[labels.KeepData] != "" {
		if keep := labels.Parse(c.Spec.Labels).KeepData; keep != nil && *keep {
			return keepByLabel
		}
		return keepNone
	}

	if stack := v.StackOf(s); stack != nil && stack.Revision > 0 {
		return keepAll
	}
	if s.Spec.Name == cluster.RegistryService { // a constraint ties it to its node, and `registry enable` replaces a lost one
		return keepNone
	}

	return keepNamed
}

// covers reports whether the default keeps a volume that a replica has to itself. alone means that the service has no
// other replica. Unless a user has asked for keeping, it does not choose between copies that may differ.
func (d keepDefault) covers(u Use, alone bool) bool {
	if d == keepNone || d == keepByLabel {
		return d == keepByLabel
	}

	o := u.Volume
	undecided := o != nil && !o.Kept && (o.Left != "" || o.Home == "" && len(o.Copies) > 1)
	isReplicas := o != nil && o.Replica != nil // its caller has decided

	return !undecided && (d == keepAll || isReplicas || alone && u.Writes)
}

// coversDatabase reports whether the default keeps a volume without a name because of its database.
func (d keepDefault) coversDatabase(o *cluster.LocalVolume, alone bool) bool {
	hasDatabase := func(c cluster.VolumeCopy) bool { return c.Database != "" && !c.Volatile }
	return d == keepNamed && alone && slices.ContainsFunc(o.Copies, hasDatabase)
}

// looksForDatabases reports whether the node of a task must search its anonymous volumes for coversDatabase.
func looksForDatabases(v DataView, s *cluster.Service, t *cluster.Task) bool {
	o := s.Options()
	isServer := t.Slot > 0 && s.HookOf == nil && !cluster.Job(s.Spec)

	return isServer && o.KeepData == nil && single(s, o) && defaultOf(v, s) == keepNamed
}

// BackupSchedule returns when a service is backed up, or "". Without the label, that is each night if it has a kept volume
// and its target can be written to.
func BackupSchedule(v DataView, s *cluster.Service) string {
	o := s.Options()
	if o.Backup != "" {
		return o.Backup
	}

	if target := v.Target(o.BackupTarget); !WantsBackups(v, s) || target == nil && o.BackupTarget == "" || target != nil && target.ReadOnly {
		return ""
	}

	return cronspec.InZone(labels.DefaultBackup, cmp.Or(o.Timezone, "UTC"))
}

// HasBackups reports whether a service has a BackupSchedule.
func HasBackups(v DataView, s *cluster.Service) bool { return BackupSchedule(v, s) != "" }

// WantsBackups reports whether a service would have backups if the swarm had a target.
func WantsBackups(v DataView, s *cluster.Service) bool {
	o := s.Options()
	if o.Backup != "" || o.NoBackup() || s.HookOf != nil || IsDisposable(v, s) {
		return o.Backup != ""
	}

	return slices.ContainsFunc(FirstUses(v, s), func(u Use) bool {
		if !u.Keep || u.Volume == nil || !u.Volume.Kept || u.Volume.Directory() != "" {
			return false
		}

		return u.Volume.Service == s.Spec.Name || v.ServiceByName(u.Volume.Service) == nil
	})
}

// IsDisposable reports whether a service is part of a preview or an isolated copy, which has no data to lose.
func IsDisposable(v DataView, s *cluster.Service) bool { return v.StackOf(s).IsDisposable() }
