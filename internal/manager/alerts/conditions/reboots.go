package conditions

import (
	"cmp"
	"time"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// rebootPatience is how long a node may need a reboot before that is an alert.
const rebootPatience = 7 * 24 * time.Hour

// reboots returns the conditions of reboots by node id, and when they change if the state does not.
func reboots(now time.Time, v store.View) (found map[health.Kind]map[string]string, wakeAt time.Time) {
	found = map[health.Kind]map[string]string{
		health.Reboot: {}, health.RebootQueued: {}, health.RebootFailed: {}, health.RebootNeeded: {}, health.RebootOverdue: {},
	}
	for _, n := range v.Nodes() {
		switch r, overdue := n.Reboot, reconcile.After(n.OutdatedSince, rebootPatience, now); {
		case r.Err != "":
			found[health.RebootFailed][n.ID] = r.Err
		case n.Boot.Outdated && !n.Down() && !overdue.After(now):
			found[health.RebootOverdue][n.ID] = whyNoReboot(v.Cluster(), n)
		case r.Begun() && r.Waits != "":
			found[health.Reboot][n.ID] = string(r.Phase) + ", " + statustext.WaitsFor + r.Waits
		case r.Begun():
			found[health.Reboot][n.ID] = string(r.Phase)
		case r.Phase == cluster.RebootQueued && r.Waits != "":
			found[health.RebootQueued][n.ID] = r.Waits
		case r.Phase == cluster.RebootQueued: // behind another node
		case n.Boot.Outdated && !n.Down():
			found[health.RebootNeeded][n.ID], wakeAt = whyNoReboot(v.Cluster(), n), reconcile.Sooner(wakeAt, overdue)
		}
	}
	return found, wakeAt
}

func whyNoReboot(c *cluster.Cluster, n *cluster.Node) string {
	reason := "the swarm has no reboot window"
	if window := c.Spec.Labels[labels.RebootWindow]; window != "" && n.Reboot.Waits != "" {
		reason = "in the last window it waited for " + n.Reboot.Waits
	} else if window != "" {
		reason = "the reboot window is " + window + ", but not within a day of its last or canceled reboot"
	}
	return cmp.Or(advice.RebootRefusal(n, c), reason)
}
