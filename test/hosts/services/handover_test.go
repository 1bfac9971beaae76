//go:build root

package services

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestTasksThatAreStopped checks on a single node what follows when managers or the host stop a task.
func TestTasksThatAreStopped(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	t.Run("volume", func(t *testing.T) { volumeHandover(f.In(t)) })
	t.Run("reboot", func(t *testing.T) { tasksAfterReboot(f.In(t)) })
}

// hasTask waits until a service has a task with these words in its state and error.
func hasTask(f *fleet.Fleet, machine, service, state, err string) {
	f.T.Helper()
	f.Eventually(fmt.Sprintf("%s has a task that is %s with %q", service, state, err), func() string {
		all := f.Tasks(machine, service)
		if slices.ContainsFunc(all, func(t fleet.Task) bool { return strings.HasPrefix(t.State, state) && strings.Contains(t.Err, err) }) {
			return ""
		}
		return fmt.Sprintf("%+v", all)
	})
}

func volumeHandover(f *fleet.Fleet) {
	// After its stop signal, a task ends when the test allows it.
	const script = `trap 'trap "" TERM; until rm /d/end; do sleep 0.1; done 2>/dev/null; echo end >>/d/log; exit' TERM
		echo start >>/d/log; sleep 1d & wait`
	create := func() {
		f.Do("m1", "service create -d --no-resolve-image --name db -p 8080:80 --stop-grace-period 10m --mount src=data,dst=/d "+
			"--health-cmd true --health-interval 100ms busybox sh -c", script)
	}
	inVolume := func(command string) string {
		return f.Do("m1", "run --rm --pull never --network none -v data:/d busybox sh -c", command)
	}
	create()
	f.Running("m1", "db", 1)
	f.Do("m1", "service rm db")
	create()
	hasTask(f, "m1", "db", "Ready", "waits for task db.1.")
	f.Inside("m1", "p=$(cat /run/skep.pid); kill $p; while kill -0 $p 2>/dev/null; do sleep 0.05; done")
	hasTask(f, "m1", "db", "Ready", "waits for task db.1.")
	inVolume("touch /d/end")
	f.Running("m1", "db", 1)
	if log := inVolume("cat /d/log"); log != "start\nend\nstart" {
		f.T.Errorf("the tasks wrote %q", log)
	}
	old := f.Running("m1", "db", 1)[0]
	f.Do("m1", "service update -d --no-resolve-image --stop-grace-period 1s db")
	hasTask(f, "m1", "db", "Shutdown", "")
	if next := f.Running("m1", "db", 1)[0]; next.ID == old.ID {
		f.T.Errorf("the task was not replaced: %+v", next)
	}
	f.Do("m1", "service rm db")
}

func tasksAfterReboot(f *fleet.Fleet) {
	services := map[string]string{
		"onfailure": "--restart-condition on-failure", "never": "--restart-condition none", "job": "--mode replicated-job",
	}
	for name, flags := range services {
		f.Do("m1", "service create -d --no-resolve-image --name "+name+" "+flags+" busybox sh -c", `trap "exit 0" TERM; sleep 1d & wait`)
	}
	for name := range services {
		hasTask(f, "m1", name, "Running", "")
	}
	f.Skep("machine", "stop", "m1")
	f.Skep("machine", "start", "m1")
	for name := range services {
		hasTask(f, "m1", name, "Shutdown", "")
		hasTask(f, "m1", name, "Running", "")
	}
}
