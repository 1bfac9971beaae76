package agent

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/statustext"
)

// handover keeps a task from starting while its predecessor still has one of its volumes. Managers cannot ensure
// that: they do not wait for a task whose node seemed down, and they treat a service that is removed and created again
// as two unrelated services.
type handover struct {
	mu      sync.Mutex
	users   map[string]volumeUser // tasks that have not ended, by ID; guarded by mu
	changed chan struct{}         // closed at the next change of users, or nil; guarded by mu
}

// volumeUser is a task and its storage on the host.
type volumeUser struct {
	task    *nodeapi.WantedTask
	storage []mount.Mount
	gone    bool // it is no longer assigned to this node
}

// storageOf returns the named volumes and bind mounts of a task, with their sources expanded.
func storageOf(t *nodeapi.WantedTask, describe func() swarm.NodeDescription) (all []mount.Mount) {
	if t.Spec.ContainerSpec == nil {
		return nil
	}
	var node swarm.NodeDescription
	if slices.ContainsFunc(t.Spec.ContainerSpec.Mounts, func(m mount.Mount) bool { return strings.Contains(m.Source, "{{") }) {
		node = describe() // only for templates: describe looks for plugins, which is too slow for every task
	}
	data := templateDataOf(t, &node)
	for _, m := range t.Spec.ContainerSpec.Mounts {
		source, err := data.expand(m.Source) // after an error, the task is rejected
		if err == nil && source != "" && (m.Type == mount.TypeVolume || m.Type == mount.TypeBind) {
			all = append(all, mount.Mount{Type: m.Type, Source: path.Clean(source), ReadOnly: m.ReadOnly})
		}
	}
	return all
}

// add records a task that has not ended.
func (h *handover) add(u volumeUser) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.users == nil {
		h.users = map[string]volumeUser{}
	}
	h.users[u.task.ID] = u
}

// update records a change of a task. If t is nil, the task is no longer assigned.
func (h *handover) update(id string, t *nodeapi.WantedTask) {
	h.mu.Lock()
	defer h.mu.Unlock()
	u, known := h.users[id]
	if !known {
		return
	}
	if u.gone = t == nil; !u.gone {
		u.task = t
	}
	h.users[id] = u
	h.wake()
}

// end records that a task's container has stopped.
func (h *handover) end(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, known := h.users[id]; known {
		delete(h.users, id)
		h.wake()
	}
}

// wake wakes the tasks that wait. mu is held.
func (h *handover) wake() {
	if h.changed != nil {
		close(h.changed)
		h.changed = nil
	}
}

// obstacle returns why a task must not start yet, and a channel that is closed when that may have changed. If the task
// may start, it returns "".
func (h *handover) obstacle(id string) (reason string, changed <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	next, known := h.users[id]
	if !known || len(next.storage)+len(next.task.Data.Volumes) == 0 {
		return "", nil
	}
	for oldID, old := range h.users {
		if oldID == id || !old.precedes(next) {
			continue
		}
		if shared := old.sharedWith(next); shared != "" { // max makes the choice independent of the map's order
			reason = max(reason, fmt.Sprintf("%stask %s to stop: it has %s", statustext.WaitsFor, old.task.Name, shared))
		}
	}
	if reason != "" && h.changed == nil {
		h.changed = make(chan struct{})
	}
	return reason, h.changed
}

// precedes reports whether u is stopping or removed, and was never meant to run beside next. Other replicas, other
// services and start-first updates share volumes on purpose.
func (u volumeUser) precedes(next volumeUser) bool {
	old, t := u.task, next.task
	stops := old.Stopping || old.Desired >= cluster.StateShutdown
	switch {
	case u.gone:
		return true
	case old.ServiceID == t.ServiceID:
		return stops && old.Slot == t.Slot && !t.StartsFirst
	}
	return old.ServiceRemoved
}

// sharedWith returns storage that both tasks have and u can write, or "". Bind mounts count only for services of
// one name, because unrelated ones share sockets and files of the host.
func (u volumeUser) sharedWith(next volumeUser) string {
	for _, v := range next.task.Data.Volumes {
		// The volume of a replica may be an anonymous one of its predecessor, which the managers have not told of.
		if v.Target != "" && (u.task.ServiceName == next.task.ServiceName && u.task.Slot == next.task.Slot || slices.Contains(u.task.Data.Volumes, v)) {
			return "volume " + v.Name
		}
	}
	for _, a := range u.storage {
		for _, b := range next.storage {
			switch {
			case a.Type != b.Type || a.Source != b.Source || a.ReadOnly: // a reader must not hold up the volume's owner
			case a.Type == mount.TypeVolume:
				return "volume " + a.Source
			case u.task.ServiceName == next.task.ServiceName:
				return a.Source
			}
		}
	}
	return ""
}
