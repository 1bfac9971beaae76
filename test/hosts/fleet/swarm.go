package fleet

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// CreateQuiet is the beginning of a command that creates a service without waiting or asking a registry.
const CreateQuiet = "service create -d -q --no-resolve-image --stop-grace-period 0s "

// QuickUpdates has the flags of a service whose updates end soon after its tasks run.
const QuickUpdates = " --update-monitor 100ms --rollback-monitor 100ms "

// Swarm initializes a swarm on the first manager, with flags, and joins the other machines to it.
func (f *Fleet) Swarm(managers, workers []string, flags ...string) {
	f.T.Helper()
	f.Do(managers[0], "swarm init --advertise-addr eth0", flags...)
	for _, group := range []struct {
		role  string
		names []string
	}{{"manager", managers[1:]}, {"worker", workers}} {
		token := f.Do(managers[0], "swarm join-token -q "+group.role)
		for _, n := range group.names {
			f.Do(n, "swarm join --advertise-addr eth0 --token "+token+" "+f.IP(managers[0])+":2377")
		}
	}
}

// Nodes returns the nodes, sorted by host name, or nil if the machine cannot answer now.
func (f *Fleet) Nodes(machine string) (nodes []swarm.Node) {
	f.look(machine, "/nodes", &nodes)
	slices.SortFunc(nodes, func(a, b swarm.Node) int { return cmp.Compare(a.Description.Hostname, b.Description.Hostname) })
	return nodes
}

// look reads from the API for a wait, and reports whether that has worked. A failed test shows the error.
func (f *Fleet) look(machine, path string, out any) bool {
	err := f.Call(machine, "GET", path, nil, out)
	if err != nil {
		f.commands.add(machine+" GET "+path, Result{Err: err.Error(), Exit: 1})
	}
	return err == nil
}

// Leader returns the leader, as reported by machine.
func (f *Fleet) Leader(machine string) string {
	for _, n := range f.Nodes(machine) {
		if n.ManagerStatus != nil && n.ManagerStatus.Leader {
			return n.Description.Hostname
		}
	}
	return ""
}

// Task is a task, with the names and states that service ps shows.
type Task struct{ ID, Name, Node, Desired, State, Err string }

// Tasks returns the tasks of services that match the filters, or nil if the machine cannot answer now. The tasks of a
// service are sorted by slot, and the newest of a slot comes first.
func (f *Fleet) Tasks(machine, services string, filters ...string) (all []Task) {
	for _, service := range strings.Fields(services) {
		query := map[string][]string{"service": {service}}
		for _, filter := range filters {
			key, value, _ := strings.Cut(filter, "=")
			query[key] = append(query[key], value)
		}
		text, _ := json.Marshal(query)
		var tasks []swarm.Task
		var nodes []swarm.Node
		if !f.look(machine, "/tasks?filters="+url.QueryEscape(string(text)), &tasks) || !f.look(machine, "/nodes", &nodes) {
			return nil
		}
		slices.SortFunc(tasks, func(a, b swarm.Task) int {
			return cmp.Or(a.Slot-b.Slot, cmp.Compare(slotOf(a), slotOf(b)), b.CreatedAt.Compare(a.CreatedAt))
		})
		for _, t := range tasks {
			node := t.NodeID
			if i := slices.IndexFunc(nodes, func(n swarm.Node) bool { return n.ID == t.NodeID }); i >= 0 {
				node = nodes[i].Description.Hostname
			}
			all = append(all, Task{t.ID, service + "." + slotOf(t), node, Title(t.DesiredState), Title(t.Status.State), t.Status.Err})
		}
	}
	return all
}

// slotOf returns the number of a replica, or the node of a global service's task.
func slotOf(t swarm.Task) string {
	if t.Slot == 0 {
		return t.NodeID
	}
	return strconv.Itoa(t.Slot)
}

// Title returns a state of the API with a capital letter, as commands print it.
func Title[S ~string](state S) string {
	first := min(1, len(state))
	return strings.ToUpper(string(state[:first])) + string(state[first:])
}

// Running waits until exactly n tasks of a service have the desired state running, and all of them run.
func (f *Fleet) Running(machine, service string, n int) []Task {
	f.T.Helper()
	var up []Task
	f.Eventually(fmt.Sprintf("%s at %d running tasks", service, n), func() string {
		up = nil
		all := f.Tasks(machine, service, "desired-state=running")
		for _, t := range all {
			if strings.HasPrefix(t.State, "Running") {
				up = append(up, t)
			}
		}
		if len(up) == n && len(all) == n {
			return ""
		}
		return fmt.Sprintf("%d running of %d wanted: %+v", len(up), len(all), all)
	})
	return up
}

// Container returns the id of a running task's container.
func (f *Fleet) Container(x Task) string {
	f.T.Helper()
	return f.Do(x.Node, "ps -q --filter label=com.docker.swarm.task.id="+x.ID)
}

// PerNode counts tasks by node.
func PerNode(ts []Task) map[string]int {
	n := map[string]int{}
	for _, t := range ts {
		n[t.Node]++
	}
	return n
}

// Ended reports whether a task in this state will never run again.
func Ended(s swarm.TaskState) bool {
	switch s {
	case swarm.TaskStateComplete, swarm.TaskStateShutdown, swarm.TaskStateFailed, swarm.TaskStateRejected, swarm.TaskStateRemove, swarm.TaskStateOrphaned:
		return true
	}
	return false
}
