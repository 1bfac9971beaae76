package backup

import (
	"maps"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// ConfirmDump returns the writes that end store.AwaitsDump.
func ConfirmDump(v store.View, s *cluster.Service) []store.Change {
	if store.AwaitsDump(v, s) == nil {
		return nil
	}
	c := *v.Cluster()
	c.UnloadedDumps = maps.Clone(c.UnloadedDumps)
	delete(c.UnloadedDumps, s.ID)
	return []store.Change{store.PutCluster(&c)}
}
