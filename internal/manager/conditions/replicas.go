package conditions

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/reconcile"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
)

// shortLife is the time within which a task must fail to count as a crash. It allows for a health check that never passes.
const shortLife = 5 * time.Minute

// replicas returns what keeps a replica with the current spec from running: it has no node, or its tasks fail.
func replicas(now time.Time, v store.View, s *cluster.Service, tasks []*cluster.Task) (detail string, again time.Time) {
	if !slices.ContainsFunc(tasks, func(t *cluster.Task) bool { return unplaced(t) || failed(t.Seen()) }) {
		return "", again
	}
	// The tasks of a job that run will make room for those that wait.
	queued := cluster.Job(s.Spec) && slices.ContainsFunc(tasks, (*cluster.Task).MayBeAlive)
	outdated := slot.NewOutdated(s, v)
	for _, pl := range slot.Places(tasks) {
		pl.Tasks = slices.DeleteFunc(pl.Tasks, func(t *cluster.Task) bool {
			return t.Desired == cluster.StateRemove || t.Iteration != s.JobIteration || outdated.Has(t)
		})
		wanted := pl.Wanted()
		if len(wanted) == 0 {
			last := pl.Finished(func(*cluster.Task) slot.Restart { return slot.RestartOf(s.Spec) })
			if last != nil && failed(last) && s.HookOf == nil { // a hook has its own condition
				return "a replica has failed and is not restarted: " + reason(last), again
			}
			continue
		}
		t := wanted[len(wanted)-1]
		if unplaced(t) && !queued {
			end := reconcile.After(t.CreatedAt, patience, now)
			if !end.After(now) {
				return "a replica waits: " + t.Status.Err, again
			}
			again = reconcile.Sooner(again, end)
		}
		last := lastCrash(pl)
		if last == nil {
			continue
		}
		if t.Status.State != cluster.StateRunning {
			return "a replica keeps failing: " + reason(last), again
		}
		if proven := reconcile.After(t.Status.At, max(patience, 2*lifetime(last)), now); proven.After(now) {
			return "a replica keeps failing: " + reason(last), reconcile.Sooner(again, proven)
		}
	}
	return "", again
}

// lastCrash returns the last task of a place that has ended, if it and the one before have failed early. Otherwise it
// returns nil.
func lastCrash(pl slot.Place) *cluster.Task {
	ended := slices.DeleteFunc(slices.Clone(pl.Tasks), func(t *cluster.Task) bool { return !t.Status.State.Terminal() })
	n := len(ended)
	if n < 2 || slices.ContainsFunc(ended[n-2:], func(t *cluster.Task) bool { return !failed(t) || lifetime(t) > shortLife }) {
		return nil
	}
	return ended[n-1]
}

// lifetime returns the time from when a task was allowed to start until its end.
func lifetime(t *cluster.Task) time.Duration {
	if t.NotBefore.After(t.CreatedAt) {
		return t.Status.At.Sub(t.NotBefore)
	}
	return t.Status.At.Sub(t.CreatedAt)
}

func unplaced(t *cluster.Task) bool {
	return t.Status.State < cluster.StateAssigned && t.Status.Err != ""
}

func failed(t *cluster.Task) bool {
	return t.Status.State == cluster.StateFailed || t.Status.State == cluster.StateRejected
}

func reason(t *cluster.Task) string { return cmp.Or(t.Status.Err, t.Status.Message) }
