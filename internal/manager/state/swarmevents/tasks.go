package swarmevents

import (
	"strconv"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// ofTask returns the event of a task. Its attributes include the labels that the task's container
// has.
func ofTask(s *store.TaskStep) events.Message {
	t := s.Task
	attrs := map[string]string{
		"name": t.Name(s.Service), "state": t.Status.State.String(), "desired": t.Desired.String(),
	}
	for key, value := range map[string]string{
		"reason": t.Status.Err, cluster.LabelServiceID: t.ServiceID, cluster.LabelServiceName: s.Service, cluster.LabelNodeID: t.NodeID,
	} {
		if value != "" {
			attrs[key] = value
		}
	}
	if t.Status.State.Terminal() && t.Status.ContainerID != "" {
		attrs["exitCode"] = strconv.Itoa(t.Status.ExitCode)
	}
	action := events.ActionUpdate
	switch {
	case s.New:
		action = events.ActionCreate
	case s.Gone:
		action = events.ActionRemove
	}
	return events.Message{Type: eventbus.Task, Action: action, Actor: events.Actor{ID: t.ID, Attributes: attrs}}
}

// diffTasks returns the events for the changes between two states of the tasks. If the first one
// is empty, only tasks created at since or later cause events.
func diffTasks(old, current store.View, since time.Time) (out []events.Message) {
	for _, t := range old.Tasks() {
		if current.Task(t.ID) == nil {
			out = append(out, ofTask(&store.TaskStep{Task: t, Service: old.ServiceNameOf(t), Gone: true}))
		}
	}
	for _, t := range current.Tasks() {
		was := old.Task(t.ID)
		created := was == nil && (old.Index() > 0 || !t.CreatedAt.Before(since))
		if created || was != nil && store.IsNews(was, t) {
			out = append(out, ofTask(&store.TaskStep{Task: t, Service: current.ServiceNameOf(t), New: was == nil}))
		}
	}
	return out
}
