package services

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/command"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestChangesThatCannotWork checks that such a change is refused before a task stops, or ends its command with the reason.
func TestChangesThatCannotWork(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	f.Do("m1", "tag busybox:1 localhost:5999/box")
	t.Run("services", func(t *testing.T) {
		for name, test := range map[string]func(*fleet.Fleet){
			"values and rollbacks": refusedBeforeATaskStops, "automatic rollback": rollbackThatCannotWork, "exit codes": failedWaits,
			"undone deploy": undoneDeploy, "stacks": stackMessages, "old API": networksBesideTheTemplate,
		} {
			t.Run(name, func(t *testing.T) {
				fleet.Parallel(t)
				test(f.In(t))
			})
		}
	})
	t.Run("drain", func(t *testing.T) { drainWithoutAnotherNode(f.In(t)) })
}

const (
	createQuick = "service create -d --no-resolve-image --stop-signal KILL --restart-delay 100ms --rollback-monitor 1ms "
	updateLocal = "service update -q --no-resolve-image "
	boxSleeping = " localhost:5999/box sleep 1d"
	deployLocal = "stack deploy --resolve-image never -c "
)

// ends runs a command that may hang, and checks its exit code and output.
func ends(f *fleet.Fleet, exit int, words, line string) {
	f.T.Helper()
	_, wait := command.Start(f, "m1", line)
	command.EndsWith(f, wait, exit, words)
}

// withRemovedSecret creates a service, and updates it so that its previous spec has a secret that is gone.
func withRemovedSecret(f *fleet.Fleet, name, create, update string) {
	f.Do("m1", "secret create "+name, f.File("x"))
	f.Do("m1", createQuick+create+" --name "+name+" --secret "+name+boxSleeping)
	f.Running("m1", name, 2)
	f.Do("m1", updateLocal+"-d "+update+" --secret-rm "+name+" "+name)
	f.Do("m1", "secret rm "+name)
}

func refusedBeforeATaskStops(f *fleet.Fleet) {
	withRemovedSecret(f, "rotated", "--replicas 2 --update-parallelism 0", "")
	ends(f, 1, "secret not found: rotated", "service rollback -d rotated")
	ends(f, 1, "invalid signal: SIGNOPE", updateLocal+"-d --stop-signal SIGNOPE rotated")
	ends(f, 1, "must be absolute", deployLocal+f.File("services: {a: {image: 'localhost:5999/box', working_dir: /, tmpfs: [data]}}")+" --dry-run dry")
}

func rollbackThatCannotWork(f *fleet.Fleet) {
	const failsOnRequest = "--replicas 2 --update-failure-action rollback --update-monitor 1h --update-delay 1h"
	withRemovedSecret(f, "auto", failsOnRequest, "--args tail --tty")
	f.Eventually("the new task is killed", func() string {
		for _, id := range strings.Fields(f.Do("m1", "ps -q --filter label=com.docker.swarm.service.name=auto")) {
			if f.Try("m1", "inspect --format {{.Path}} "+id).Out == "tail\n" {
				return f.Try("m1", "kill "+id).Err
			}
		}
		return "it does not run yet"
	})
	f.Prints("m1", "service inspect auto --format {{.UpdateStatus}}", "paused", "it cannot be rolled back: secret not found: auto")

	withRemovedSecret(f, "hooked", "--replicas 2 --update-failure-action rollback --update-parallelism 0 --update-monitor 3s", "--post-update false")
	f.Prints("m1", "service inspect hooked --format {{.UpdateStatus}}", "the post-update command has failed",
		"it cannot be rolled back: secret not found: hooked")
}

func failedWaits(f *fleet.Fleet) {
	f.Do("m1", createQuick+"--name back --update-failure-action rollback"+boxSleeping)
	f.Running("m1", "back", 1)
	ends(f, 2, "was rolled back: rollback completed\nback.1 has ended: task: non-zero exit (1)", updateLocal+"--args false back")
	ends(f, 0, "", updateLocal+"--update-monitor 1ms back")
	ends(f, 2, "rollback completed: the post-update command has failed", updateLocal+"--force --post-update false back")
	ends(f, 0, "", updateLocal+"--force back")
	ends(f, 0, "", "service rollback -q back")
	ends(f, 2, " times: task: non-zero exit (1)", "service create -q --no-resolve-image --restart-delay 100ms "+
		"--name crashes localhost:5999/box false")
	f.Do("m1", "service rm crashes")
}

func undoneDeploy(f *fleet.Fleet) {
	file := func(health string) string {
		return f.File(fmt.Sprintf("services: {a: {image: 'localhost:5999/box', command: sleep 1d, stop_signal: KILL, "+
			"healthcheck: {test: '%s', start_period: 1h, start_interval: 1s}}}", health))
	}
	f.Do("m1", deployLocal+file("true")+" -d undone")
	_, wait := command.Start(f, "m1", deployLocal+file("false")+" undone")
	f.Prints("m1", "service inspect undone_a --format {{.Spec.TaskTemplate.ContainerSpec.Healthcheck.Test}}", "false")
	f.Do("m1", "stack rollback -d undone")
	command.EndsWith(f, wait, 2, "another client has changed service undone_a meanwhile: the stack is at revision 3 (back to 1)")
}

func stackMessages(f *fleet.Fleet) {
	f.Do("m1", "create --name plain localhost:5999/box")
	f.Do("m1", "commit --change", `VOLUME ["/data", "/covered"]`, "plain", "localhost:5999/data")
	file := func(volume string) string {
		return f.File(fmt.Sprintf("services: {s: {image: 'localhost:5999/data', deploy: {replicas: 0}, volumes: ['%[1]s:/covered/']}}\n"+
			"volumes: {%[1]s: }\nnetworks: {default: {attachable: true}}", volume))
	}
	ends(f, 0, "no mount covers the image's VOLUME /data, so", deployLocal+file("b_v")+" -d a")
	ends(f, 0, "the stack a also has a volume a_b_v", deployLocal+file("v")+" -d a_b")
	f.Do("m1", "run -d --pull never --name visitor --network a_default"+boxSleeping)
	ends(f, 1, "the container visitor on node m1", "stack rm a")
}

func networksBesideTheTemplate(f *fleet.Fleet) {
	id := f.Do("m1", "network create -d overlay beside")
	create := func(version, name string) string {
		_, answer := apiclient.NewRaw(f, "m1").Send("POST", version+"/services/create", strings.NewReader(`{"Name":"`+name+`","Networks":[{"Target":"beside"}],
			"Mode":{"Replicated":{"Replicas":0}},"TaskTemplate":{"ContainerSpec":{"Image":"skep/whoami"}}}`))
		return string(answer) + f.Do("m1", "service inspect --format {{.Spec.TaskTemplate.Networks}} "+name)
	}
	if got := create("/v1.43", "older"); !strings.Contains(got, id) {
		f.T.Errorf("API 1.43: the service is not in the network: %s", got)
	}
	if got := create("/v1.44", "newer"); !strings.Contains(got, "Networks is ignored") || strings.Contains(got, id) {
		f.T.Errorf("API 1.44: %s", got)
	}
}

func drainWithoutAnotherNode(f *fleet.Fleet) {
	f.Do("m1", "service rm "+f.Do("m1", "service ls -q --filter mode=replicated"))
	f.Do("m1", createQuick+"--name pinned"+boxSleeping)
	f.Running("m1", "pinned", 1)
	const drain = "node update --availability drain --wait m1"
	if os.Getenv("SKEP_LONG") != "" {
		ends(f, 2, "pinned.1 waits: no suitable node", drain)
		f.Do("m1", "node update --availability active m1")
		f.Running("m1", "pinned", 1)
	}
	says := func(output string) func() string {
		return func() string {
			if text, _ := os.ReadFile(output); !strings.Contains(string(text), "no suitable node") {
				return "it has printed: " + string(text)
			}
			return ""
		}
	}
	output, wait := command.Start(f, "m1", drain)
	f.Eventually("the drain says why it waits", says(output))
	output, repeated := command.Start(f, "m1", drain)
	f.Eventually("so does a second one", says(output))
	f.Do("m1", "node update --availability active m1")
	command.EndsWith(f, wait, 1, "no longer drained")
	command.EndsWith(f, repeated, 1, "no longer drained")
}

func TestDrainReportsAMovedTaskThatCrashes(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1", "w1")
	f.Do("m1", "tag busybox:1 localhost:5999/box")
	f.Do("w1", "tag busybox:1 localhost:5999/box")
	f.Do("m1", "node update --availability pause m1")
	script := filepath.Join(t.TempDir(), "script")
	fleet.WriteFile(t, script, `[ "$NODE" = w1 ] && exec sleep 1d; sleep 0.7; exit 3`)
	f.Do("m1", "config create script "+script)
	f.Do("m1", createQuick+"--restart-delay 2s --name app --config script -e NODE={{.Node.Hostname}} localhost:5999/box sh /script")
	f.Running("m1", "app", 1)
	f.Do("m1", "node update --availability active m1")
	ends(f, 2, "non-zero exit (3)", "node update --availability drain --wait w1")
}
