package fleet

import (
	"fmt"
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

// Leader returns the leader, as reported by machine.
func (f *Fleet) Leader(machine string) string {
	f.T.Helper()
	for line := range strings.Lines(f.Try(machine, "node ls", "--format", "{{.Hostname}} {{.ManagerStatus}}").Out) {
		if p := strings.Fields(line); len(p) == 2 && p[1] == "Leader" {
			return p[0]
		}
	}
	return ""
}

// Task is a row of service ps.
type Task struct{ ID, Name, Node, Desired, State, Err string }

// Tasks returns the tasks of a service that match the filters, or nil if the machine cannot answer now.
func (f *Fleet) Tasks(machine, service string, filters ...string) []Task {
	f.T.Helper()
	args := []string{"--format", "{{.ID}}|{{.Name}}|{{.Node}}|{{.DesiredState}}|{{.CurrentState}}|{{.Error}}"}
	for _, x := range filters {
		args = append(args, "--filter", x)
	}
	r := f.Try(machine, "service ps --no-trunc "+service, args...)
	var ts []Task
	for line := range strings.Lines(r.Out) {
		p := strings.SplitN(strings.TrimSuffix(line, "\n"), "|", 6)
		if len(p) == 6 {
			ts = append(ts, Task{p[0], p[1], p[2], p[3], p[4], p[5]})
		}
	}
	return ts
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
