package httpapi

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/servicelogs"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Tasks contains the tasks of the swarm.
type Tasks interface {
	// ListJSON returns a list as JSON, because it may be long.
	ListJSON(ctx context.Context, filters Filters) (json.RawMessage, error)
	Get(ctx context.Context, ref string) (swarm.Task, error)
}

// TaskLogs reads the logs and steps of tasks on all nodes. *servicelogs.Reader implements it.
type TaskLogs interface {
	// Logs reads the logs of the tasks of a service, or of one task: either service or task is set.
	// head and yield are those of ContainerStreams.Logs.
	Logs(ctx context.Context, service, task string, opts servicelogs.Options, head func(tty bool), yield func(servicelogs.Entry) error) error
	// Trace returns the steps of a task. missing says why those on its node are not included.
	Trace(ctx context.Context, task string) (steps []skepapi.Step, missing, err error)
}

// taskHandlers serves the tasks of the swarm.
type taskHandlers struct {
	control func() (Tasks, error)
	logs    TaskLogs
}

func (h *taskHandlers) routes() []route {
	return []route{
		{"GET /tasks", reads, listing, 0, h.list},
		{"GET /tasks/{id}", reads, quick, 0, inspectObject(h.control, taskOrFormer)},
		{"GET /tasks/{id}/logs", reads, streaming, 0, h.readLogs},
		{"GET /skep/tasks/{id}/logs", reads, streaming, 0, h.readLogs},
		{"GET /tasks/{id}/trace", reads, slow, 0, h.trace}, // calls a node
	}
}

func (h *taskHandlers) list(w http.ResponseWriter, r *http.Request) error {
	filters, err := knownFilters(r, filters.Tasks)
	if err != nil {
		return err
	}
	if err := rightsOf(r).Filters(r.Context(), filters); err != nil {
		return err
	}
	c, err := h.control()
	if err != nil {
		return err
	}
	list, err := c.ListJSON(r.Context(), filters)
	if err != nil {
		return err
	}
	if rightsOf(r).Limited() { // decode the list, so that writeJSON can remove what the client may not see
		var all []swarm.Task
		if err := json.Unmarshal(list, &all); err != nil {
			return err
		}
		return writeJSON(w, r, http.StatusOK, all)
	}
	return sendJSON(w, http.StatusOK, append(list, '\n'))
}

// taskOrFormer returns a task. For a skepapi.FormerTaskRef, whose task the managers no longer have, it returns a
// removed task with the id and the slot in the reference.
func taskOrFormer(c Tasks, ctx context.Context, ref string) (swarm.Task, error) {
	id, slot, former := skepapi.ParseFormerTaskRef(ref)
	if !former {
		return c.Get(ctx, ref)
	}
	return swarm.Task{
		ID: id, Slot: slot, Spec: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{}},
		DesiredState: swarm.TaskStateRemove, Status: swarm.TaskStatus{State: swarm.TaskStateRemove},
	}, nil
}

func (h *taskHandlers) readLogs(w http.ResponseWriter, r *http.Request) error {
	return streamTaskLogs(h.logs, w, r, "", r.PathValue("id"))
}

// streamTaskLogs streams the logs of the tasks of a service, or of one task. With details, each line
// contains the ids of its task, service and node, from which the command line makes the prefix.
func streamTaskLogs(logs TaskLogs, w http.ResponseWriter, r *http.Request, service, task string) error {
	details, grep := boolParam(r.URL.Query(), "details"), r.URL.Query().Get("grep")
	return streamLogs(w, r, func(opts engine.LogsOptions, head func(tty bool), yield func(engine.LogEntry) error) error {
		return logs.Logs(r.Context(), service, task, servicelogs.Options{LogsOptions: opts, Grep: grep}, head, func(e servicelogs.Entry) error {
			if details {
				if e.Former {
					e.TaskID = skepapi.FormerTaskRef(e.TaskID, e.Slot)
				}
				// Set last, so that labels and variables of the container cannot replace them.
				attrs := maps.Clone(e.Attrs)
				if attrs == nil {
					attrs = map[string]string{}
				}
				attrs[cluster.LabelNodeID], attrs[cluster.LabelServiceID], attrs[cluster.LabelTaskID] = e.NodeID, e.ServiceID, e.TaskID
				e.Attrs = attrs
			}
			return yield(e.LogEntry)
		})
	})
}

// taskTrace is the answer to GET /tasks/{id}/trace.
type taskTrace struct {
	Steps   []skepapi.Step
	Missing string `json:",omitempty"` // why the steps on the node are not included
}

func (h *taskHandlers) trace(w http.ResponseWriter, r *http.Request) error {
	steps, missing, err := h.logs.Trace(r.Context(), r.PathValue("id"))
	if err != nil {
		return err
	}
	t := taskTrace{Steps: steps}
	if missing != nil {
		t.Missing = missing.Error()
	}
	return writeJSON(w, r, http.StatusOK, access.Public{Value: t})
}
