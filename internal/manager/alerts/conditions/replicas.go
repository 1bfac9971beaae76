package conditions

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

const (
	// shortLife is the time within which a task must fail to count as a crash. It allows for a health check that never
	// passes.
	shortLife = 5 * time.Minute
	// instantExit is the same for exit code 0, and includes the restart delay. A task that exits with 0 later
	// is assumed to do so on purpose.
	instantExit = 10 * time.Second
	// mediumLife is shortLife for three failures in a row, as of a program that runs out of memory.
	mediumLife = 30 * time.Minute
	// slowStart is how long a task may take from its assignment until it runs, besides the start period of its health check.
	slowStart = 10 * time.Minute
)

// replicas returns what keeps a replica with the current spec from running: it has no node, does not start, or fails,
// or its service is held.
func replicas(now time.Time, v store.View, s *cluster.Service, tasks []*cluster.Task) (detail string, wakeAt time.Time) {
	if r := s.Spec.Mode.Replicated; s.Hold != "" && r != nil && (r.Replicas == nil || *r.Replicas > 0) {
		return "it is stopped, since " + s.Hold, wakeAt
	}
	if !slices.ContainsFunc(tasks, func(t *cluster.Task) bool { return unplaced(t) || starting(t) || t.Seen().EndedByItself() }) {
		return "", wakeAt
	}
	// The tasks of a job that run will make room for those that wait.
	queued := cluster.Job(s.Spec) && slices.ContainsFunc(tasks, (*cluster.Task).MayBeAlive)
	outdated := slot.NewOutdated(s, v)
	for _, pl := range slot.Places(tasks) {
		pl.Tasks = slices.DeleteFunc(pl.Tasks, func(t *cluster.Task) bool {
			return t.Desired == cluster.StateRemove || t.Iteration != s.JobIteration || outdated.Has(t)
		})
		detail, at := failing(now, v, s, pl)
		if wakeAt = reconcile.Sooner(wakeAt, at); detail != "" {
			return detail, wakeAt
		}
		for _, t := range pl.Wanted() {
			var end time.Time
			switch {
			case unplaced(t) && !queued:
				end, detail = reconcile.After(t.CreatedAt, patience, now), "a replica waits"+waitSuffix(t.Status)
			case starting(t) && t.Status.StartsSlowly():
				return "a replica " + reason(v, t), wakeAt
			case starting(t):
				end, detail = reconcile.After(t.UpdatedAt, startTime(s), now), fmt.Sprintf("a replica has not started within %v", startTime(s))
			default:
				continue
			}
			if !end.After(now) {
				return detail, wakeAt
			}
			wakeAt = reconcile.Sooner(wakeAt, end)
		}
	}
	return "", wakeAt
}

// starting reports whether a task has a node and may run, but does not yet.
func starting(t *cluster.Task) bool {
	return t.Desired == cluster.StateRunning && t.NodeID != "" && t.Status.State >= cluster.StateAssigned && t.Status.State < cluster.StateRunning
}

func startTime(s *cluster.Service) time.Duration {
	if c := s.Spec.TaskTemplate.ContainerSpec; c != nil && c.Healthcheck != nil {
		return slowStart + c.Healthcheck.StartPeriod + c.Healthcheck.Interval
	}
	return slowStart
}

// waitSuffix turns the error of a task without a node into the rest of the sentence "a replica waits".
func waitSuffix(st cluster.Status) string {
	if st.Reason() == statustext.TaskWaits {
		return " for " + strings.TrimPrefix(st.Err, statustext.WaitsFor)
	}
	return ": " + st.Err
}

// failing returns how the tasks of a place fail, and when that condition expires if the running task keeps running.
func failing(now time.Time, v store.View, s *cluster.Service, pl slot.Place) (detail string, expires time.Time) {
	endedTasks := slices.DeleteFunc(slices.Clone(pl.Tasks), func(t *cluster.Task) bool { return !t.Status.State.Terminal() })
	if len(endedTasks) == 0 || s.HookOf != nil { // a hook has its own condition
		return "", expires
	}
	last, wanted := endedTasks[len(endedTasks)-1], pl.Wanted()
	if len(wanted) == 0 {
		switch policy := slot.RestartOf(s.Spec); {
		case pl.Finished(func(*cluster.Task) slot.Restart { return policy }) == nil:
		case failed(last):
			detail = "a replica has failed and is not restarted: " + reason(v, last)
		case policy.Condition != swarm.RestartPolicyConditionNone && !cluster.Job(s.Spec) && (cluster.IngressPorts(s.Spec) || cluster.HostPorts(s.Spec)):
			detail = "a replica with a published port exited with 0 and is not restarted" + onNode(v, last)
		}
		return detail, expires
	}
	next := wanted[len(wanted)-1]
	switch {
	// A later task was given up while it ran, as when its node is lost. Earlier failures do not explain that.
	case slices.ContainsFunc(pl.Tasks[slices.Index(pl.Tasks, last)+1:], func(t *cluster.Task) bool { return t.Desired > cluster.StateRunning }):
	// A crash loop ends when the next task has run twice as long as the last one, and at least for patience.
	case allOfLast(endedTasks, 2, crashed), allOfLast(endedTasks, slot.CrashLoop, crashedLate):
		if next.Status.State == cluster.StateRunning {
			if expires = reconcile.After(next.Status.At, max(patience, 2*lifetime(last)), now); !expires.After(now) {
				return "", time.Time{}
			}
		}
		// More time rarely helps a version that is no longer being rolled out.
		return "a replica keeps failing: " + strings.Replace(reason(v, last), statustext.StartPeriodHint, "", 1), expires
	case failed(last) && next.Desired == cluster.StateReady && next.NotBefore.Sub(next.CreatedAt) > patience:
		return "a replica has failed and waits for its restart delay: " + reason(v, last), expires
	}
	return "", expires
}

// allOfLast reports whether there are n tasks, and the last n match.
func allOfLast(tasks []*cluster.Task, n int, match func(*cluster.Task) bool) bool {
	return len(tasks) >= n && !slices.ContainsFunc(tasks[len(tasks)-n:], func(t *cluster.Task) bool { return !match(t) })
}

// crashed reports whether a task has ended too early.
func crashed(t *cluster.Task) bool {
	return crashedLate(t) && lifetime(t) <= shortLife || t.Status.State == cluster.StateComplete && t.Status.At.Sub(t.CreatedAt) <= instantExit
}

// crashedLate reports whether a task has failed by itself within mediumLife.
func crashedLate(t *cluster.Task) bool {
	return failed(t) && !t.LostWithHost() && lifetime(t) <= mediumLife
}

// lifetime returns the time from when a task was allowed to start until its end.
func lifetime(t *cluster.Task) time.Duration {
	if t.NotBefore.After(t.CreatedAt) {
		return t.Status.At.Sub(t.NotBefore)
	}
	return t.Status.At.Sub(t.CreatedAt)
}

// unplaced reports whether a task has no node yet, and an error that says why.
func unplaced(t *cluster.Task) bool {
	return t.Status.State < cluster.StateAssigned && t.Status.Err != ""
}

func failed(t *cluster.Task) bool {
	return t.Status.State == cluster.StateFailed || t.Status.State == cluster.StateRejected
}

func reason(v store.View, t *cluster.Task) string {
	if t.Status.State == cluster.StateComplete {
		return "its program exits" + onNode(v, t)
	}

	message, _, _ := strings.Cut(t.Status.Message, statustext.LastCheck) // only the role logs gets the rest
	return cmp.Or(t.Status.Err, message) + onNode(v, t)
}

func onNode(v store.View, t *cluster.Task) string {
	if n := v.Node(t.NodeID); n != nil {
		return " (on node " + n.Hostname() + ")"
	}
	return ""
}
