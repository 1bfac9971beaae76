package control

import (
	"fmt"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

// slowStop is how long a replacement waits for the old task before it says so.
const slowStop = 3 * time.Second

// awaitedTask returns a message about the old task that a replacement waits for, or "".
func awaitedTask(v store.View, t *cluster.Task) string {
	if t.Desired > cluster.StateReady || t.Status.State != cluster.StateReady || time.Since(t.CreatedAt) < slowStop {
		return ""
	}
	for _, old := range v.TasksAt(t.ServiceID, t.Key()) {
		s, n := v.Service(t.ServiceID), v.Node(old.NodeID)
		if s != nil && old.Desired > cluster.StateRunning && old.Seen().MayBeAlive() && !n.Down() {
			return fmt.Sprintf("%stask %s on %s to stop", statustext.WaitsFor, old.Name(s.Spec.Name), hostname(n))
		}
	}
	return ""
}
