package conditions

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// layerDatabases describes the databases in the layers of containers, by the names of their services.
func layerDatabases(v store.View) map[string]string {
	const most = 4 // of a service
	found, counts := map[string]string{}, map[string]int{}

	for _, d := range store.LayerDatabases(v) {
		s := v.ServiceByName(d.Service)
		if s == nil || d.Volume != "" && d.Err == "" {
			continue
		}

		text := fmt.Sprintf("%s is only in the container %s on node %s", d.LayerDatabase, d.ShortID(), d.Node.Hostname())
		switch {
		case d.Volume != "":
			text = fmt.Sprintf("%s cannot be copied to the volume %s: %s", d.LayerDatabase, d.Volume, d.Err)
		case cluster.Job(s.Spec) && (cluster.KeepsPath(s.Spec, d.Path) || isKept(v, s, d.Path)):
			continue
		case cluster.Job(s.Spec):
			text = fmt.Sprintf("it has written %s in its own container, where no other service sees that", d.LayerDatabase)
		case !d.Runs():
			text += ", which has ended and is deleted on " + d.Ended.Add(cluster.LayerRetention).Format(time.DateOnly)
		}

		if counts[d.Service]++; counts[d.Service] == 1 {
			found[d.Service] = text
		} else if counts[d.Service] <= most {
			found[d.Service] += "; " + text
		}
	}

	return found
}

// isKept reports whether a setting of a job's stack gives the job a volume for a path with its next run.
func isKept(v store.View, job *cluster.Service, path string) bool {
	record := store.Stacks.Get(v, job.Spec.Labels[cluster.LabelStack])
	return record != nil && slices.ContainsFunc(record.Settings.Kept, func(kept cluster.KeptPath) bool { return kept.Path == path })
}
