package hosts

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestTasksThatAreStopped checks on a single node what follows when managers or the host stop a task.
func TestTasksThatAreStopped(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1")
	f.swarm([]string{"m1"}, nil)
	f.load("busybox", "m1")
	t.Run("volume", func(t *testing.T) { f.in(t).volumeHandover() })
	t.Run("reboot", func(t *testing.T) { f.in(t).tasksAfterReboot() })
}

// hasTask waits until a service has a task with these words in its state and error.
func (f *fleet) hasTask(machine, service, state, err string) {
	f.t.Helper()
	f.eventually(fmt.Sprintf("%s has a task that is %s with %q", service, state, err), func() string {
		all := f.tasks(machine, service)
		if slices.ContainsFunc(all, func(t task) bool { return strings.HasPrefix(t.state, state) && strings.Contains(t.err, err) }) {
			return ""
		}
		return fmt.Sprintf("%+v", all)
	})
}

func (f *fleet) volumeHandover() {
	// After its stop signal, a task ends when the test allows it.
	const script = `trap 'trap "" TERM; until rm /d/end; do sleep 0.1; done 2>/dev/null; echo end >>/d/log; exit' TERM
		echo start >>/d/log; sleep 1d & wait`
	create := func() {
		f.do("m1", "service create -d --no-resolve-image --name db -p 8080:80 --stop-grace-period 10m --mount src=data,dst=/d "+
			"--health-cmd true --health-interval 100ms busybox sh -c", script)
	}
	inVolume := func(command string) string {
		return f.do("m1", "run --rm --pull never --network none -v data:/d busybox sh -c", command)
	}
	create()
	f.running("m1", "db", 1)
	f.do("m1", "service rm db")
	create()
	f.hasTask("m1", "db", "Ready", "waits for task db.1.")
	f.inside("m1", "p=$(cat /run/skep.pid); kill $p; while kill -0 $p 2>/dev/null; do sleep 0.05; done")
	f.hasTask("m1", "db", "Ready", "waits for task db.1.")
	inVolume("touch /d/end")
	f.running("m1", "db", 1)
	if log := inVolume("cat /d/log"); log != "start\nend\nstart" {
		f.t.Errorf("the tasks wrote %q", log)
	}
	old := f.running("m1", "db", 1)[0]
	f.do("m1", "service update -d --no-resolve-image --stop-grace-period 1s db")
	f.hasTask("m1", "db", "Shutdown", "")
	if next := f.running("m1", "db", 1)[0]; next.id == old.id {
		f.t.Errorf("the task was not replaced: %+v", next)
	}
	f.do("m1", "service rm db")
}

func (f *fleet) tasksAfterReboot() {
	services := map[string]string{
		"onfailure": "--restart-condition on-failure", "never": "--restart-condition none", "job": "--mode replicated-job",
	}
	for name, flags := range services {
		f.do("m1", "service create -d --no-resolve-image --name "+name+" "+flags+" busybox sh -c", `trap "exit 0" TERM; sleep 1d & wait`)
	}
	for name := range services {
		f.hasTask("m1", name, "Running", "")
	}
	f.skep("machine", "stop", "m1")
	f.skep("machine", "start", "m1")
	for name := range services {
		f.hasTask("m1", name, "Shutdown", "")
		f.hasTask("m1", name, "Running", "")
	}
}
