package stack

import (
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/specdiff"
)

// Snapshot has the fields that the spec of a service had at one time.
type Snapshot map[string]string

// SnapshotOf returns the fields of a spec.
func SnapshotOf(spec swarm.ServiceSpec) Snapshot { return specdiff.Fields(spec, nil) }

// Undone returns an error if a field that an update has changed has its former value again.
func Undone(before, after Snapshot, current swarm.ServiceSpec) error {
	present, names := SnapshotOf(current), maps.Clone(before)
	maps.Copy(names, after)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if before[name] != after[name] && present[name] == before[name] {
			return fmt.Errorf("service %s was changed again meanwhile, and its field %s is as before", current.Name, name)
		}
	}
	return nil
}
