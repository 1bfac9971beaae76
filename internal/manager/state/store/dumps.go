package store

import (
	"errors"
	"strings"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
)

// AwaitsDump returns an error if a restore has started a service empty, and its dump is not known to be
// loaded. Dumps of the empty service would expire the one that it needs.
func AwaitsDump(v View, s *cluster.Service) error {
	if v.Cluster() == nil || len(v.Cluster().UnloadedDumps[s.ID]) == 0 {
		return nil
	}
	var hints []string
	for _, id := range v.Cluster().UnloadedDumps[s.ID] {
		if b := Backups.Get(v, id); b != nil {
			hints = append(hints, advice.LoadDumpHint(s.Spec.Name, b, v.Cluster().DumpLoads[id]))
		}
	}
	if len(hints) == 0 {
		hints = []string{"load a dump, and then run 'skep backup accept " + s.Spec.Name + "'"}
	}
	return errors.New("it started empty in a restore: " + strings.Join(hints, "; "))
}
