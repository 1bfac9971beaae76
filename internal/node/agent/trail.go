package agent

import (
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/skepapi"
)

// Limits of the task history.
const (
	maxSteps = 64  // for each task; the first and the last steps are kept
	maxEnded = 256 // removed tasks whose steps are kept
)

// trail records the steps of the node's tasks, including the most recently removed ones.
type trail struct {
	mu    sync.Mutex
	steps map[string][]skepapi.Step
	ended []string // IDs of removed tasks, oldest first
}

// add records a step that has just finished. If began is not zero, the duration is recorded too.
func (t *trail) add(id, what string, began time.Time) {
	s := skepapi.Step{At: time.Now(), What: what, Node: true}
	if !began.IsZero() {
		s.Took = s.At.Sub(began)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	all := t.steps[id]
	if len(all) == maxSteps {
		all = slices.Delete(slices.Clone(all), maxSteps/2, maxSteps/2+1)
	}
	t.set(id, append(all, s))
}

// load restores the steps that an earlier daemon has saved.
func (t *trail) load(id string, steps []skepapi.Step) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.set(id, steps[:min(len(steps), maxSteps)])
}

func (t *trail) set(id string, steps []skepapi.Step) {
	if t.steps == nil {
		t.steps = map[string][]skepapi.Step{}
	}
	t.steps[id] = steps
}

// end marks a task as removed. Its steps are dropped after maxEnded more tasks were removed.
func (t *trail) end(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended = append(t.ended, id); len(t.ended) > maxEnded {
		delete(t.steps, t.ended[0])
		t.ended = slices.Delete(t.ended, 0, 1)
	}
}

func (t *trail) of(id string) []skepapi.Step {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.steps[id])
}

// Steps returns the steps that this node has recorded for a task, or nil if there are none.
func (a *Agent) Steps(id string) []skepapi.Step { return a.trail.of(id) }
