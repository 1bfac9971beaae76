package skepapi

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// RunRequest is the body of POST /skep/services/{id}/run. If a field is empty, the service's setting applies.
type RunRequest struct {
	Entrypoint []string // if it is set, the service's arguments are not used
	Args       []string
	Env        []string // added to the service's variables
	User, Dir  string
	TTY, Stdin bool // the service's settings never apply
	// Detach makes the node start the container. Otherwise the client starts it, and must renew the job.
	Detach bool
	// Volumes also mounts the data that the service keeps.
	Volumes bool

	// Author and Version are set by package access for a limited client: the label skep.author of the job, and the
	// version of the service that it has checked.
	Author  string `json:"-"`
	Version uint64 `json:"-"`
}

// RunResponse describes the job of a one-off command.
type RunResponse struct {
	ID, Name string
	// Skipped has the paths in the container at which the service's data is not mounted.
	Skipped []string
}

// TaskContainer is the container of a task.
type TaskContainer struct {
	ID        string
	Name      string // see Task.Name
	TaskID    string
	ServiceID string
	NodeID    string
	Running   bool
}

// Step is a completed step in the start of a task. The time is from the clock of the manager or
// node that has seen it.
type Step struct {
	At   time.Time
	Took time.Duration `json:",omitempty"` // duration, if the start of the step is known
	What string
	Node bool `json:",omitempty"` // seen by the node
}

// StepsOf returns the steps of a task that managers have seen.
func StepsOf(t *cluster.Task) []Step {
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
