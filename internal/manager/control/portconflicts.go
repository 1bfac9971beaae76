package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

// takenPorts has, by published port, messages about nodes on which another program uses the port.
type takenPorts map[string][]string

// findTakenPorts returns the port conflicts that nodes report in their engine labels. It skips nodes that are down.
func findTakenPorts(v store.View) takenPorts {
	out := takenPorts{}
	for _, n := range v.Nodes() {
		if n.Down() || n.Description == nil {
			continue
		}
		for _, label := range slices.Sorted(maps.Keys(n.Description.Engine.Labels)) {
			if port := cluster.TakenPort(label); port != "" {
				out[port] = append(out[port], fmt.Sprintf("node %s does not serve port %s: %s holds it",
					hostname(n), port, n.Description.Engine.Labels[label]))
			}
		}
	}
	return out
}

// warnings returns the messages about the ports of a service.
func (t takenPorts) warnings(ports []swarm.PortConfig) (out []string) {
	if len(t) == 0 {
		return nil
	}
	for _, p := range ports {
		if !cluster.HostPort(p) {
			out = append(out, t[cluster.PortName(p)]...)
		}
	}
	return out
}

// portConflictWait limits how long Services.Create waits for nodes that cannot publish a port. They
// usually answer in half that time.
const portConflictWait = 150 * time.Millisecond

// awaitPortConflicts waits up to portConflictWait for nodes that cannot publish the ports of a new service, and returns
// their messages.
func awaitPortConflicts(ctx context.Context, st *store.Store, ports []swarm.PortConfig) []string {
	isFixed := func(p swarm.PortConfig) bool { return p.PublishedPort != 0 && !cluster.HostPort(p) }
	if !slices.ContainsFunc(ports, isFixed) || !slices.ContainsFunc(st.View().Nodes(), (*cluster.Node).Ready) {
		return nil
	}
	wake, stop := st.Watch(store.KindNode)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, portConflictWait)
	defer cancel()
	for {
		if warnings := findTakenPorts(st.View()).warnings(ports); len(warnings) > 0 {
			return warnings
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return nil
		}
	}
}

// taskErr returns the error of a task. If there is none and the task is running, it returns the
// messages about its published ports. For a replacement that waits, it names the old task.
func (t takenPorts) taskErr(v store.View, task *cluster.Task) string {
	if task.CheckFailure != "" {
		return statustext.FailedCheck + task.CheckFailure
	}

	task = task.Seen()
	if reason := awaitedTask(v, task); reason != "" {
		return reason
	}
	if _, output, found := strings.Cut(task.Status.Message, statustext.LastCheck); found {
		return task.Status.Err + statustext.LastCheck + output
	}
	if statustext.IsKilled(task.Status.Message) && hasRevisions(v, v.Service(task.ServiceID)) {
		return task.Status.Message // other tasks have no error then, as in Docker
	}
	if len(t) == 0 || task.Status.Err != "" || task.Desired != cluster.StateRunning || task.Status.State != cluster.StateRunning {
		return task.Status.Err
	}
	if s := v.Service(task.ServiceID); s != nil {
		return strings.Join(t.warnings(s.Ports), "; ")
	}
	return ""
}

// hasRevisions reports whether a service is of a stack that 'skep stack' has deployed. s may be nil.
func hasRevisions(v store.View, s *cluster.Service) bool {
	if s == nil {
		return false
	}

	stack := v.StackOf(s)
	return stack != nil && stack.Revision > 0
}
