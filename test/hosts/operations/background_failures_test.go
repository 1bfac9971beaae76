package operations

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/command"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestFailuresInTheBackgroundAreShown lets schedules, following and hooks fail, and looks at them from a manager that
// does not lead.
func TestFailuresInTheBackgroundAreShown(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "m2")
	f.Load("busybox", "m1", "m2")
	f.Swarm([]string{"m1", "m2"}, nil)
	for _, m := range []string{"m1", "m2"} {
		f.Do(m, "tag busybox localhost:5999/busybox:1") // a registry that refuses at once
	}
	const (
		create = "service create -d --no-resolve-image --stop-grace-period 0s "
		update = "service update --no-resolve-image "
		image  = " localhost:5999/busybox:1 "
		yearly = " --schedule @yearly "
	)
	// shows waits until the output of a command has a text, or does not have it.
	shows := func(f *fleet.Fleet, want bool, line, text string) {
		f.T.Helper()
		f.Eventually(line+": "+text, func() string {
			if r := f.Try("m2", line); strings.Contains(r.Out+r.Err, text) != want {
				return r.Out + r.Err + "."
			}
			return ""
		})
	}
	const warnings = "info --format {{.Warnings}}"

	t.Run("a run fails", func(t *testing.T) {
		f := f.In(t)
		f.Do("m2", create+"--label com.docker.stack.namespace=bank --name nightly --env CODE=7"+yearly+image+"sh -c", "exit $CODE")
		f.Says("waits for schedule", "m2", "service ls")
		f.Refused(1, "job nightly has failed: task: non-zero exit (7)", "m2", "job run nightly")
		f.Says("failed (exit 7)", "m2", "job ls")
		shows(f, true, warnings, "service nightly: its scheduled run has failed: task: non-zero exit (7)")
		for stack, want := range map[string]bool{"bank": true, "shop": false} {
			client := tenant.Of(f, "m2", stack)
			f.Do("m2", "access socket --role read --stack "+stack+" "+client.Socket)
			if got := client.Do(warnings); strings.Contains(got, "nightly") != want {
				t.Errorf("the client of %s sees %s", stack, got)
			}
		}
		f.Do("m2", update+"--env-add CODE=0 nightly")
		f.Do("m2", "job run nightly")
		shows(f, false, warnings, "service nightly")
	})
	t.Run("retries have no limit", func(t *testing.T) {
		f := f.In(t)
		f.Do("m2", create+"--name again --restart-condition on-failure --restart-delay 500ms"+yearly+image+"false")
		f.Refused(1, "job again has failed 3 times", "m2", "job run again")
		f.Do("m2", "service rm again")
	})
	t.Run("a run has no node", func(t *testing.T) {
		f := f.In(t)
		f.Do("m2", create+"--name nowhere --constraint node.labels.x==y --schedule", "@every 1s", strings.TrimSpace(image), "true")
		shows(f, true, "job ls", "waiting: no suitable node")
		shows(f, true, "job history nowhere", "skipped: the last run had not ended")
		shows(f, true, warnings, "service nowhere: its scheduled run waits: no suitable node")
		f.Do("m2", "service rm nowhere")
	})
	t.Run("the labels of swarm-cronjob", func(t *testing.T) {
		f := f.In(t)
		f.Says("in UTC", "m2", create+"--name dump --replicas 0 --restart-condition none -l swarm.cronjob.enable=true -l",
			"swarm.cronjob.schedule=0 0 3 1 1 *", strings.TrimSpace(image), "echo", "dumped")
		f.Do("m2", "job run dump")
		f.Do("m2", update+"--replicas 0 --env-add A=b dump")
		f.Do("m2", "job run dump")
		if got := f.Do("m2", "job history dump"); strings.Count(got, "dumped") != 2 {
			t.Errorf("want two runs:\n%s", got)
		}
	})
	t.Run("a registry refuses and a hook fails", func(t *testing.T) {
		f := f.In(t)
		f.Do("m2", create+"--name web --replicas 0 --follow --pre-update false"+image+"sleep 1000")
		shows(f, true, warnings, "service web: its image cannot be followed: localhost:5999/busybox:1: ")
		f.Do("m2", update+"-d --env-add A=b web")
		shows(f, true, warnings, "service web: the pre-update command has failed")
		f.Do("m2", "service rm web")
		shows(f, false, warnings, "service web")
	})
	t.Run("replicas crash and a hook has no node", func(t *testing.T) {
		f := f.In(t)
		f.Do("m2", create+"--name crash --restart-delay 500ms --pre-update true"+image+"false")
		shows(f, true, warnings, "service crash: a replica keeps failing: task: non-zero exit (1)")
		shows(f, true, "doctor", "service crash: a replica keeps failing")
		f.Do("m2", update+"-d --env-add A=b --constraint-add node.labels.x==y crash")
		shows(f, true, "service inspect --format {{.UpdateStatus}} crash", "pre-update command, which cannot start: no suitable node")
		f.Do("m2", "service rm crash")
		shows(f, false, warnings, "service crash")
	})
	t.Run("a service is scaled to zero", func(t *testing.T) {
		f := f.In(t)
		f.Do("m2", create+"--name idle --replicas 0 --scale 0..1 -p 8080:80"+image+"sleep 1000")
		f.Refused(1, "follows the load", "m2", "service scale -d idle=1")
		if r := f.Try("m2", update+"--args false idle"); r.Exit == 0 || !strings.Contains(r.Out+r.Err, "paused") {
			t.Errorf("an update to a command that fails: %+v", r)
		}
	})
	t.Run("the leader is lost", func(t *testing.T) { waitsWithoutALeader(f.In(t), create, image) })
}

// waitsWithoutALeader cuts the power of one of two managers while commands wait on the other.
func waitsWithoutALeader(f *fleet.Fleet, create, image string) {
	const onM2 = " --constraint node.hostname==m2 "
	f.Do("m2", "gateway enable --no-acme")
	f.Do("m2", create+onM2+"--name long --schedule @yearly"+image+"sleep 1d")
	_, job := command.Start(f, "m2", "job run long")
	_, service := command.Start(f, "m2", "service create -q --no-resolve-image"+onM2+"--name slow --health-cmd false --health-start-period 1h"+image+"sleep 1d")
	f.Prints("m2", "ps --format {{.Names}}", "long.", "slow.")
	f.Refused(1, "job long is running", "m2", "job run -d long")
	f.Skep("machine", "kill", "m1")
	command.EndsWith(f, job, 1, "the swarm has no leader")
	command.EndsWith(f, service, 1, "the swarm has no leader")
	f.Refused(1, "no leader", "m2", "network doctor")
	f.Refused(2, "no leader", "m2", "gateway status")
}
