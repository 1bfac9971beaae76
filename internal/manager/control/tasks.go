package control

import (
	"context"
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Tasks implements the calls about tasks. All of them only read.
type Tasks struct {
	calls *calls.Table
	store *store.Store
}

// List lists the tasks of services. It leaves out attachments of other containers.
func (a *Tasks) List(ctx context.Context, f Filters) ([]swarm.Task, error) {
	return calls.Ask(ctx, a.calls, "tasks", listReq{f}, a.list)
}

func (a *Tasks) list(_ context.Context, r listReq) ([]swarm.Task, error) {
	v := a.store.View()
	tasks, err := findTasks(v, r.Filters)
	if err != nil {
		return nil, err
	}
	var out []swarm.Task
	conflicts := findTakenPorts(v)
	for _, t := range tasks {
		out = append(out, showTask(v, t, conflicts))
	}
	return out, nil
}

// findTasks returns the tasks of services that match the filters.
func findTasks(v store.View, f Filters) ([]*cluster.Task, error) {
	if err := filters.Check(f, filters.Tasks); err != nil {
		return nil, err
	}
	services, err := resolveRefs(f["service"], func(ref string) (string, error) {
		s, err := findService(v, ref)
		if err != nil {
			return "", err
		}
		return s.ID, nil
	})
	if err != nil {
		return nil, err
	}
	nodes, err := resolveRefs(f["node"], func(ref string) (string, error) {
		n, err := findNode(v, ref)
		if err != nil {
			return "", err
		}
		return n.ID, nil
	})
	if err != nil {
		return nil, err
	}
	for want := range f["desired-state"] {
		switch s := swarm.TaskState(strings.ToLower(want)); s {
		case swarm.TaskStateRunning, swarm.TaskStateShutdown, swarm.TaskStateAccepted, swarm.TaskStateReady,
			swarm.TaskStateComplete, swarm.TaskStateRemove:
		default:
			return nil, errs.Invalidf("invalid filter 'desired-state=%s'", want)
		}
	}
	if len(f["runtime"]) > 0 && !f["runtime"]["container"] {
		return nil, nil
	}
	all := candidates(v, services, nodes)
	out := make([]*cluster.Task, 0, len(all))
	for _, t := range all {
		if t.Attach == nil && (services == nil || services[t.ServiceID]) && (nodes == nil || nodes[t.NodeID]) && taskMatches(v, f, t) {
			out = append(out, t)
		}
	}
	return out, nil
}

// resolveRefs returns the ids for the values of a filter, or nil without the filter.
func resolveRefs(values map[string]bool, find func(string) (string, error)) (map[string]bool, error) {
	if len(values) == 0 {
		return nil, nil
	}
	out := map[string]bool{}
	for ref := range values {
		id, err := find(ref)
		if err != nil {
			return nil, err
		}
		out[id] = true
	}
	return out, nil
}

// candidates returns the tasks of some services or nodes, or all tasks.
func candidates(v store.View, services, nodes map[string]bool) []*cluster.Task {
	var out []*cluster.Task
	switch {
	case services != nil:
		for id := range services {
			out = append(out, v.TasksOf(id)...)
		}
	case nodes != nil:
		for id := range nodes {
			out = append(out, v.TasksOn(id)...)
		}
	default:
		return v.Tasks()
	}
	return out
}

// taskMatches applies the filters id, name, desired-state, label and up-to-date to a task.
func taskMatches(v store.View, f Filters, t *cluster.Task) bool {
	if !filters.Prefixed(f, "id", t.ID) || len(f["name"]) > 0 && !filters.Prefixed(f, "name", taskName(v, t)) {
		return false
	}
	if desired := string(desiredAPI(t)); len(f["desired-state"]) > 0 && !f["desired-state"][desired] && !f["desired-state"][strings.ToUpper(desired)] {
		return false
	}
	if len(f["label"]) > 0 && !filters.Labels(f, "label", labelsOf(v, t)) {
		return false
	}
	for _, key := range []string{"up-to-date", "_up-to-date"} {
		if len(f[key]) == 0 {
			continue
		}
		s := v.Service(t.ServiceID)
		current := s != nil && t.Iteration == s.JobIteration && !slot.NewOutdated(s, v).Has(t) && !waitsForHook(v, s, t)
		if !f[key][fmt.Sprint(current)] && !f[key][map[bool]string{true: "1", false: "0"}[current]] {
			return false
		}
	}
	return true
}

// labelsOf returns the labels of a task's service, since tasks have none of their own.
func labelsOf(v store.View, t *cluster.Task) map[string]string {
	if s := v.Service(t.ServiceID); s != nil {
		return s.Spec.Labels
	}
	if sv := v.SpecOf(t.ServiceID, t.SpecVersion); sv != nil { // the service was removed
		return sv.Spec.Labels
	}
	return nil
}

// Get returns a task.
func (a *Tasks) Get(ctx context.Context, ref string) (swarm.Task, error) {
	return calls.Ask(ctx, a.calls, "task", refReq{ref}, a.get)
}

func (a *Tasks) get(_ context.Context, r refReq) (swarm.Task, error) {
	v := a.store.View()
	t, err := findTask(v, r.Ref)
	if err != nil {
		return swarm.Task{}, err
	}
	return showTask(v, t, findTakenPorts(v)), nil
}

// showTask returns a task for the API. Its error may be about the published ports of the service.
func showTask(v store.View, t *cluster.Task, conflicts takenPorts) swarm.Task {
	out := taskAPI(v, t)
	out.Status.Err = conflicts.taskErr(v, t)
	return out
}

// Steps returns the steps of a task that managers have seen.
func (a *Tasks) Steps(ctx context.Context, ref string) ([]skepapi.Step, error) {
	return calls.Ask(ctx, a.calls, "task.steps", refReq{ref}, a.steps)
}

func (a *Tasks) steps(_ context.Context, r refReq) ([]skepapi.Step, error) {
	t, err := findTask(a.store.View(), r.Ref)
	if err != nil {
		return nil, err
	}
	return skepapi.StepsOf(t), nil
}
