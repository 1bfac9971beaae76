package cluster

import (
	"math"
	"time"
)

// Step is a completed step in the start of a task. The time is from the clock of the manager or
// node that has seen it.
type Step struct {
	At   time.Time
	Took time.Duration `json:",omitempty"` // duration, if the start of the step is known
	What string
	Node bool `json:",omitempty"` // seen by the node
}

// At returns a copy of p that records when the task reached a state. after is the time since its creation.
func (p Passed) At(s State, after time.Duration) Passed {
	ms := uint32(min(max(after.Milliseconds(), 1), math.MaxUint32)) // 0 would mean unknown
	switch s {
	case StatePending:
		p.Pending = ms
	case StateAssigned:
		p.Assigned = ms
	}
	return p
}

// Steps returns the steps that managers have seen.
func (t *Task) Steps() []Step {
	steps := []Step{{At: t.CreatedAt, What: "created"}}
	for _, s := range []struct {
		ms   uint32
		what string
	}{{t.Passed.Pending, "allocated: it has its addresses and waits for a node"}, {t.Passed.Assigned, "assigned to a node"}} {
		if s.ms > 0 {
			steps = append(steps, Step{At: t.CreatedAt.Add(time.Duration(s.ms) * time.Millisecond), What: s.what})
		}
	}
	return steps
}
