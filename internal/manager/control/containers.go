package control

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	// minPrefix is the length of the shortest prefix of an id that Container accepts. Clients send the
	// names of containers that do not exist, for example to remove them, and a short name could begin the
	// id of some task of a large swarm.
	minPrefix = 6
	// newerWait limits how long Container waits for the leader, which may know newer tasks.
	newerWait = time.Second
	// maxNamed is the number of containers that the error for an ambiguous reference names.
	maxNamed = 5
)

// Container returns the container of a task. ref is the id of the container or of the task, the beginning
// of either, the name of the container, or its name without the id of the task, such as web.1. Of several
// containers with that name, one that should run is preferred, then the last one.
func (a *Tasks) Container(ctx context.Context, ref string) (skepapi.TaskContainer, error) {
	if c, err := a.container(ctx, refReq{ref}); err == nil && c.Running {
		return c, nil
	}
	ctx, cancel := context.WithTimeout(ctx, newerWait)
	defer cancel()
	return calls.Ask(ctx, a.calls, "task.container", refReq{ref}, a.container)
}

func (a *Tasks) container(_ context.Context, r refReq) (skepapi.TaskContainer, error) {
	v := a.store.View()
	var found []*cluster.Task
	for _, t := range v.Tasks() {
		if t.Attach != nil || t.Status.ContainerID == "" || !refersTo(v, t, r.Ref) {
			continue
		}
		if len(found) > 0 && precedence(t) > precedence(found[0]) {
			found = found[:0]
		}
		if len(found) == 0 || precedence(t) == precedence(found[0]) {
			found = append(found, t)
		}
	}
	// If all tasks with a name such as web.1 have ended, take the last one. A prefix of an id stays ambiguous.
	if len(found) > 1 && precedence(found[0]) == 0 && strings.Contains(r.Ref, ".") {
		last := slices.MaxFunc(found, func(a, b *cluster.Task) int {
			return cmp.Or(a.Status.At.Compare(b.Status.At), cmp.Compare(a.ID, b.ID))
		})
		found = []*cluster.Task{last}
	}
	switch len(found) {
	case 0:
		return skepapi.TaskContainer{}, errs.NotFoundf("No such container: %s", r.Ref)
	case 1:
		t := found[0]
		return skepapi.TaskContainer{
			ID: t.Status.ContainerID, Name: taskName(v, t), TaskID: t.ID, ServiceID: t.ServiceID, NodeID: t.NodeID,
			Running: t.Status.State == cluster.StateRunning,
		}, nil
	}
	var names []string
	for _, t := range found {
		names = append(names, cmp.Or(taskName(v, t), t.ID))
	}
	slices.Sort(names)
	if omitted := len(names) - maxNamed; omitted > 0 {
		return skepapi.TaskContainer{}, errs.Invalidf("%s is ambiguous: it can be %s and %d others", r.Ref, strings.Join(names[:maxNamed], ", "), omitted)
	}
	return skepapi.TaskContainer{}, errs.Invalidf("%s is ambiguous: it can be %s", r.Ref, strings.Join(names, " or "))
}

// precedence ranks the tasks that a reference can mean. The highest wins: 3 if the task runs, 2 if it starts, 1 if it
// is being stopped, and 0 if it has ended.
func precedence(t *cluster.Task) int {
	switch {
	case t.Status.State > cluster.StateRunning:
		return 0
	case t.Desired > cluster.StateRunning:
		return 1
	case t.Status.State < cluster.StateRunning:
		return 2
	}
	return 3
}

// refersTo reports whether ref can mean the container of a task; see Container.
func refersTo(v store.View, t *cluster.Task, ref string) bool {
	if !strings.Contains(ref, ".") {
		return ref == t.ID || len(ref) >= minPrefix && (strings.HasPrefix(t.Status.ContainerID, ref) || strings.HasPrefix(t.ID, ref))
	}
	s := v.Service(t.ServiceID)
	if s == nil || !strings.HasPrefix(ref, s.Spec.Name+".") {
		return false
	}
	withoutID, hasID := strings.CutSuffix(ref, "."+t.ID)
	name := strings.TrimSuffix(t.Name(s.Spec.Name), "."+t.ID)
	if withoutID == name {
		return true
	}
	// The task of a global service can also be named SERVICE.HOSTNAME.
	n := v.Node(t.NodeID)
	return !hasID && t.Slot == 0 && n != nil && ref == s.Spec.Name+"."+hostname(n)
}
