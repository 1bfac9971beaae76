package migrations

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// convertRegistryBackup gives the swarm's registry the schedule of backups that skep 1.1 did not set. A target without an
// owner shows that the state is that old; in a later one, the user has removed the label.
func convertRegistryBackup(v store.View) ([]store.Change, error) {
	unclaimed := func(t *cluster.BackupTarget) bool { return !t.ReadOnly && t.Owner.Serial == 0 }
	if !slices.ContainsFunc(store.BackupTargets.List(v), unclaimed) {
		return nil, nil
	}

	old := v.ServiceByName(cluster.RegistryService)
	if old == nil {
		return nil, nil
	}
	if _, set := old.Spec.Labels[labels.Backup]; set || len(cluster.NamedVolumes(old.Spec)) == 0 {
		return nil, nil
	}

	spec := *old.Spec
	spec.Labels = map[string]string{labels.Backup: cluster.RegistryBackup}
	maps.Copy(spec.Labels, old.Spec.Labels)

	s := *old
	s.Spec = &spec

	return []store.Change{store.Services.Update(&s)}, nil
}
