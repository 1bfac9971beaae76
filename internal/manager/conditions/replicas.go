package conditions

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/reconcile"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
)

const (
	// shortLife is the time within which a task must fail to count as a crash. It allows for a health check that never
	// passes.
	shortLife = 5 * time.Minute
	// instantExit is the same for exit code 0, and includes the restart delay. Longer cycles are taken for intended.
	instantExit = 10 * time.Second
)

// replicas returns what keeps a replica with the current spec from running: it has no node, or its tasks fail.
func replicas(now time.Time, v store.View, s *cluster.Service, tasks []*cluster.Task) (detail string, again time.Time) {
	if !slices.ContainsFunc(tasks, func(t *cluster.Task) bool { return unplaced(t) || t.Seen().EndedByItself() }) {
		return "", again
	}
	// The tasks of a job that run will make room for those that wait.
	queued := cluster.Job(s.Spec) && slices.ContainsFunc(tasks, (*cluster.Task).MayBeAlive)
	outdated := slot.NewOutdated(s, v)
	for _, pl := range slot.Places(tasks) {
		pl.Tasks = slices.DeleteFunc(pl.Tasks, func(t *cluster.Task) bool {
			return t.Desired == cluster.StateRemove || t.Iteration != s.JobIteration || outdated.Has(t)
		})
		detail, at := failing(now, s, pl)
		if again = reconcile.Sooner(again, at); detail != "" {
			return detail, again
		}
		for _, t := range pl.Wanted() {
			if !unplaced(t) || queued {
				continue
			}
			end := reconcile.After(t.CreatedAt, patience, now)
			if !end.After(now) {
				return "a replica waits" + waitsWhy(t.Status.Err), again
			}
			again = reconcile.Sooner(again, end)
		}
	}
	return "", again
}

func waitsWhy(err string) string {
	if what, found := strings.CutPrefix(err, cluster.WaitsFor); found {
		return " for " + what
	}
	return ": " + err
}

// failing returns how the tasks of a place fail, and when that is over if the running one lasts.
func failing(now time.Time, s *cluster.Service, pl slot.Place) (detail string, over time.Time) {
	ended := slices.DeleteFunc(slices.Clone(pl.Tasks), func(t *cluster.Task) bool { return !t.Status.State.Terminal() })
	if len(ended) == 0 || s.HookOf != nil { // a hook has its own condition
		return "", over
	}
	last, wanted := ended[len(ended)-1], pl.Wanted()
	if len(wanted) == 0 {
		if failed(last) && pl.Finished(func(*cluster.Task) slot.Restart { return slot.RestartOf(s.Spec) }) != nil {
			detail = "a replica has failed and is not restarted: " + reason(last)
		}
		return detail, over
	}
	next := wanted[len(wanted)-1]
	switch {
	case len(ended) >= 2 && crashed(last) && crashed(ended[len(ended)-2]):
		if next.Status.State == cluster.StateRunning {
			if over = reconcile.After(next.Status.At, max(patience, 2*lifetime(last)), now); !over.After(now) {
				return "", time.Time{}
			}
		}
		return "a replica keeps failing: " + reason(last), over
	case failed(last) && next.Desired == cluster.StateReady && next.NotBefore.Sub(next.CreatedAt) > patience:
		return "a replica has failed and waits for its restart delay: " + reason(last), over
	}
	return "", over
}

// crashed reports whether a task has ended too early.
func crashed(t *cluster.Task) bool {
	return failed(t) && lifetime(t) <= shortLife || t.Status.State == cluster.StateComplete && t.Status.At.Sub(t.CreatedAt) <= instantExit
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

func reason(t *cluster.Task) string {
	if t.Status.State == cluster.StateComplete {
		return "its program exits"
	}
	return cmp.Or(t.Status.Err, t.Status.Message)
}
