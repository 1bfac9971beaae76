package slot

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// CrashLoop is the number of ended tasks in a row that it takes to notice a slow crash loop.
const CrashLoop = 3

// Restart is a restart policy with its defaults filled in.
type Restart struct {
	Condition   swarm.RestartPolicyCondition
	Delay       time.Duration
	MaxAttempts int           // 0 means no limit
	Window      time.Duration // only attempts within this time count; 0 means all
}

// RestartOf returns the restart policy of a service.
func RestartOf(spec *swarm.ServiceSpec) Restart {
	r := Restart{Condition: swarm.RestartPolicyConditionAny, Delay: 5 * time.Second}
	if spec == nil {
		return r
	}
	if p := spec.TaskTemplate.RestartPolicy; p != nil {
		if p.Condition != "" {
			r.Condition = p.Condition
		}
		if p.Delay != nil {
			r.Delay = *p.Delay
		}
		if p.MaxAttempts != nil {
			r.MaxAttempts = int(*p.MaxAttempts)
		}
		if p.Window != nil {
			r.Window = *p.Window
		}
	}
	if TriedOnce(spec) {
		r.Condition = swarm.RestartPolicyConditionNone
	}
	if cluster.Job(spec) && r.Condition == swarm.RestartPolicyConditionAny {
		r.Condition = swarm.RestartPolicyConditionOnFailure // a task of a job that succeeded does not run again
	}
	return r
}

// ShouldReplace reports whether a task that ended must be replaced. It counts attempts in the
// history of the place: earlier tasks of the same version and job run that ended by themselves.
// Restart delays do not count towards the window. Otherwise a delay longer than the window would
// disable the limit.
func (r Restart) ShouldReplace(task *cluster.Task, place []*cluster.Task) bool {
	if TimedOut(task) {
		return false
	}
	switch r.Condition {
	case swarm.RestartPolicyConditionAny:
	case swarm.RestartPolicyConditionOnFailure:
		if task.Status.State == cluster.StateComplete {
			return false
		}
	default:
		return false
	}
	if r.MaxAttempts <= 0 {
		return true
	}
	attempts := 0
	for i, t := range place {
		if t == task || t.ID == task.ID || t.SpecVersion != task.SpecVersion || t.Iteration != task.Iteration || !t.EndedByItself() ||
			t.CreatedAt.After(task.CreatedAt) {
			continue
		}
		if r.Window > 0 && task.Status.At.Sub(t.Status.At)-totalDelay(place[i+1:], task) > r.Window {
			continue
		}
		attempts++
	}
	return attempts < r.MaxAttempts
}

// totalDelay returns the total restart delay of the tasks of a place, up to last.
func totalDelay(tasks []*cluster.Task, last *cluster.Task) (d time.Duration) {
	for _, t := range tasks {
		if !t.NotBefore.IsZero() && !t.CreatedAt.After(last.CreatedAt) {
			d += max(0, t.NotBefore.Sub(t.CreatedAt))
		}
	}
	return d
}

// PauseAfter returns the restart delay after a task has ended. delay is that of the restart
// policy. If the task ran for longer than the longest delay, the next one starts with the shortest
// delay again.
func PauseAfter(task *cluster.Task, s *cluster.Service, delay time.Duration) time.Duration {
	longest := s.Options().RestartBackoff
	if longest == 0 || task.NotBefore.IsZero() {
		return delay
	}
	if task.Status.At.Sub(task.NotBefore) > longest {
		return delay
	}
	// NotBefore was computed shortly before the task was created.
	lastDelay := task.NotBefore.Sub(task.CreatedAt).Round(100 * time.Millisecond)
	return max(delay, min(longest, 2*max(lastDelay, time.Second)))
}
