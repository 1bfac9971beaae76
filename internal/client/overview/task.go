package overview

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/statustext"
)

// Task is the status of a task. Word is its state.
type Task struct {
	Status
	Name    string // that of the service, with the slot or the node
	Current bool
}

// TaskOf describes a task. service is the spec of its service, and node a name; both may be empty.
func TaskOf(t swarm.Task, service swarm.ServiceSpec, node string) Task {
	out := Task{Name: cmp.Or(service.Name, t.ServiceID, "container"), Current: Current(t)}
	if node = cmp.Or(node, t.NodeID); t.Slot != 0 {
		out.Name += "." + strconv.Itoa(t.Slot)
	} else if node != "" && service.Mode.ReplicatedJob == nil { // a replicated job's slots begin at 0
		out.Name += "." + node
	}
	out.Word, out.Why = string(t.Status.State), t.Status.Err
	if out.Why == "" && t.Status.State != swarm.TaskStateRunning && !strings.EqualFold(t.Status.Message, out.Word) {
		out.Why = t.Status.Message
	}
	switch t.Status.State {
	case swarm.TaskStateRunning:
		if out.Mark = Good; !out.Current {
			out.Mark, out.Word = Busy, "stopping"
		}
	case swarm.TaskStateComplete:
		out.Mark = Good
	case swarm.TaskStateFailed, swarm.TaskStateRejected, swarm.TaskStateOrphaned:
		out.Mark = Bad
	case swarm.TaskStateShutdown, swarm.TaskStateRemove:
		out.Mark = Off
	default:
		if out.Mark = Busy; t.Status.Err != "" && statustext.ReasonOfTask(t.Status.Err) != statustext.TaskWaits {
			out.Mark = Bad
		}
	}
	return out
}

// Current reports whether a task is meant to run, or is the last one of a job. A task that has failed, was rejected or
// was shut down is never current.
func Current(t swarm.Task) bool {
	switch t.DesiredState {
	case swarm.TaskStateShutdown, swarm.TaskStateRemove, swarm.TaskStateOrphaned:
		return false
	}
	return t.Status.State != swarm.TaskStateFailed && t.Status.State != swarm.TaskStateRejected && t.Status.State != swarm.TaskStateShutdown
}
