package scenarios

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/command"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// These scenarios let schedules, following and hooks fail, and look at them from a manager that does not lead.

const warnings = "info --format {{.Warnings}}"

func TestAFailedRunIsShown(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m2", fleet.CreateQuiet+"--label com.docker.stack.namespace=bank --name nightly --env CODE=7 --schedule @yearly busybox sh -c", "exit $CODE")
		f.Says("waits for schedule", "m2", "service ls")
		f.Refused(1, "job nightly has failed: task: non-zero exit (7)", "m2", "job run nightly")
		f.Says("failed (exit 7)", "m2", "job ls")
		f.Prints("m2", warnings, "service nightly: its scheduled run has failed: task: non-zero exit (7)")
		for stack, want := range map[string]bool{"bank": true, "shop": false} {
			client := tenant.Of(f, "m2", stack)
			f.Do("m2", "access socket --role read --stack "+stack+" "+client.Socket)
			if got := client.Do(warnings); strings.Contains(got, "nightly") != want {
				t.Errorf("the client of %s sees %s", stack, got)
			}
		}
		f.Do("m2", updateLocal+"--env-add CODE=0 nightly")
		f.Do("m2", "job run nightly")
		await.Warning(f, "m2", false, "service nightly")
	})
}

func TestJobRunEndsAlthoughRetriesHaveNoLimit(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m2", fleet.CreateQuiet+"--name again --restart-condition on-failure --restart-delay 500ms --schedule @yearly busybox false")
		f.Refused(1, "job again has failed 3 times", "m2", "job run again")
		f.Do("m2", "service rm again")
	})
}

func TestARunWithoutANodeIsShown(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m2", fleet.CreateQuiet+"--name nowhere --constraint node.labels.x==y --schedule", "@every 1s", "busybox", "true")
		f.Prints("m2", "job ls", "waiting: no suitable node")
		f.Prints("m2", "job history nowhere", "skipped: the last run had not ended")
		f.Prints("m2", warnings, "service nowhere: its scheduled run waits: no suitable node")
		f.Do("m2", "service rm nowhere")
	})
}

func TestTheLabelsOfSwarmCronjobMakeAJob(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		f.Says("in UTC", "m2", fleet.CreateQuiet+"--name dump --replicas 0 --restart-condition none -l swarm.cronjob.enable=true -l",
			"swarm.cronjob.schedule=0 0 3 1 1 *", "busybox", "echo", "dumped")
		f.Do("m2", "job run dump")
		f.Do("m2", updateLocal+"--replicas 0 --env-add A=b dump")
		f.Do("m2", "job run dump")
		if got := f.Do("m2", "job history dump"); strings.Count(got, "dumped") != 2 {
			t.Errorf("want two runs:\n%s", got)
		}
	})
}

func TestARefusingRegistryAndAFailedHookAreShown(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m2", fleet.CreateQuiet+"--name web --replicas 0 --follow --pre-update false localhost:5999/busybox:1 sleep 1000")
		f.Prints("m2", warnings, "service web: its image cannot be followed: localhost:5999/busybox:1: ")
		f.Do("m2", updateLocal+"-d --env-add A=b web")
		f.Prints("m2", warnings, "service web: the pre-update command has failed")
		f.Do("m2", "service rm web")
		await.Warning(f, "m2", false, "service web")
	})
}

func TestCrashesAndAHookWithoutANodeAreShown(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m2", fleet.CreateQuiet+"--name crash --restart-delay 500ms --pre-update true busybox false")
		f.Prints("m2", warnings, "service crash: a replica keeps failing: task: non-zero exit (1)")
		f.Prints("m2", "doctor", "service crash: a replica keeps failing")
		f.Do("m2", updateLocal+"-d --env-add A=b --constraint-add node.labels.x==y crash")
		f.Prints("m2", "service inspect --format {{.UpdateStatus}} crash", "pre-update command, which cannot start: no suitable node")
		f.Do("m2", "service rm crash")
		await.Warning(f, "m2", false, "service crash")
	})
}

func TestAnUpdateOfASleepingServiceIsTried(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m2", fleet.CreateQuiet+"--name idle --replicas 0 --scale 0..1 -p 8080:80 busybox sleep 1000")
		f.Refused(1, "follows the load", "m2", "service scale -d idle=1")
		if r := f.Try("m2", updateLocal+"--args false idle"); r.Exit == 0 || !strings.Contains(r.Out+r.Err, "paused") {
			t.Errorf("an update to a command that fails: %+v", r)
		}
	})
}

func TestCommandsStopWaitingWithoutALeader(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		const onM2 = " --constraint node.hostname==m2 "
		f.Do("m2", "gateway enable --no-acme")
		f.Do("m2", fleet.CreateQuiet+onM2+"--name long --schedule @yearly busybox sleep 1d")
		_, job := command.Start(f, "m2", "job run long")
		_, service := command.Start(f, "m2", "service create -q --no-resolve-image"+onM2+"--name slow --health-cmd false --health-start-period 1h busybox sleep 1d")
		f.Prints("m2", "ps --format {{.Names}}", "long.", "slow.")
		f.Refused(1, "job long is running", "m2", "job run -d long")
		f.Skep("machine", "kill", "m1")
		command.EndsWith(f, job, 1, "the swarm has no leader")
		command.EndsWith(f, service, 1, "the swarm has no leader")
		f.Refused(1, "no leader", "m2", "network doctor")
		f.Refused(2, "no leader", "m2", "gateway status")
	})
}
