package scenarios

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/command"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const (
	createQuick = "service create -d --no-resolve-image --stop-signal KILL --restart-delay 100ms --rollback-monitor 1ms "
	updateLocal = "service update -q --no-resolve-image "
	boxSleeping = " busybox sleep 1d"
	deployLocal = "stack deploy --resolve-image never -c "
)

// withRemovedSecret creates a service, and updates it so that its previous spec has a secret that is gone.
func withRemovedSecret(f *fleet.Fleet, name, create, update string) {
	f.Do("m1", "secret create "+name, f.File("x"))
	f.Do("m1", createQuick+create+" --name "+name+" --secret "+name+boxSleeping)
	f.Running("m1", name, 2)
	f.Do("m1", updateLocal+"-d "+update+" --secret-rm "+name+" "+name)
	f.Do("m1", "secret rm "+name)
}

func TestDrainReportsAMovedTaskThatCrashes(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "node update --availability pause m1")
		f.Do("m1", createQuick+"--restart-delay 2s --name app -e NODE={{.Node.Hostname}} busybox sh -c",
			`[ "$NODE" = w1 ] && exec sleep 1d; sleep 0.7; exit 3`)
		f.Running("m1", "app", 1)
		f.Do("m1", "node update --availability active m1")
		f.Refused(2, "non-zero exit (3)", "m1", "node update --availability drain --wait w1")
	})
}

func TestABadChangeIsRefusedBeforeATaskStops(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		withRemovedSecret(f, "rotated", "--replicas 2 --update-parallelism 0", "")
		f.Refused(1, "secret not found: rotated", "m1", "service rollback -d rotated")
		f.Refused(1, "invalid signal: SIGNOPE", "m1", updateLocal+"-d --stop-signal SIGNOPE rotated")
		f.Refused(1, "must be absolute", "m1", deployLocal+f.File("services: {a: {image: 'busybox', working_dir: /, tmpfs: [data]}}")+" --dry-run dry")
	})
}

func TestARollbackThatCannotWorkSaysWhy(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const failsOnRequest = "--replicas 2 --update-failure-action rollback --update-monitor 1h --update-delay 1h"
		withRemovedSecret(f, "auto", failsOnRequest, "--args 2d --entrypoint sleep")
		f.Eventually("the new task is killed", func() string {
			for _, id := range strings.Fields(f.Do("m1", "ps -q --filter label=com.docker.swarm.service.name=auto")) {
				if f.Try("m1", "inspect --format {{.Args}} "+id).Out == "[2d]\n" {
					return f.Try("m1", "kill "+id).Err
				}
			}
			return "it does not run yet"
		})
		f.Prints("m1", "service inspect auto --format {{.UpdateStatus}}", "paused", "it cannot be rolled back: secret not found: auto")

		withRemovedSecret(f, "hooked", "--replicas 2 --update-failure-action rollback --update-parallelism 0 --update-monitor 3s", "--post-update false")
		f.Prints("m1", "service inspect hooked --format {{.UpdateStatus}}", "the post-update command has failed",
			"it cannot be rolled back: secret not found: hooked")
	})
}

func TestAFailedUpdateEndsItsCommand(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", createQuick+"--name back --update-failure-action rollback"+boxSleeping)
		f.Running("m1", "back", 1)
		f.Refused(2, "was rolled back: rollback completed\nback.1 has ended: task: non-zero exit (1)", "m1", updateLocal+"--args false back")
		f.Refused(0, "", "m1", updateLocal+"--update-monitor 1ms back")
		f.Refused(2, "rollback completed: the post-update command has failed", "m1", updateLocal+"--force --post-update false back")
		f.Refused(0, "", "m1", updateLocal+"--force back")
		f.Refused(0, "", "m1", "service rollback -q back")
		f.Refused(2, " times: task: non-zero exit (1)", "m1", "service create -q --no-resolve-image --restart-delay 100ms "+
			"--name crashes busybox false")
		f.Do("m1", "service rm crashes")
	})
}

func TestADeployThatAnotherClientUndoesFails(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		file := func(health string) string {
			return f.File(fmt.Sprintf("services: {a: {image: 'busybox', command: sleep 1d, stop_signal: KILL, "+
				"healthcheck: {test: '%s', start_period: 1h, start_interval: 1s}}}", health))
		}
		f.Do("m1", deployLocal+file("true")+" undone")
		_, wait := command.Start(f, "m1", deployLocal+file("false")+" undone")
		f.Prints("m1", "service inspect undone_a --format {{.Spec.TaskTemplate.ContainerSpec.Healthcheck.Test}}", "false")
		f.Do("m1", "stack rollback -d undone")
		command.EndsWith(f, wait, 2, "another client has changed the stack meanwhile")
	})
}

func TestNetworksBesideTheTemplateCountInOlderAPIs(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		id := f.Do("m1", "network create -d overlay beside")
		create := func(version, name string) string {
			_, answer := apiclient.NewRaw(f, "m1").Send("POST", version+"/services/create", strings.NewReader(`{"Name":"`+name+`","Networks":[{"Target":"beside"}],
			"Mode":{"Replicated":{"Replicas":0}},"TaskTemplate":{"ContainerSpec":{"Image":"skep/whoami"}}}`))
			return string(answer) + f.Do("m1", "service inspect --format {{.Spec.TaskTemplate.Networks}} "+name)
		}
		if got := create("/v1.43", "older"); !strings.Contains(got, id) {
			t.Errorf("API 1.43: the service is not in the network: %s", got)
		}
		if got := create("/v1.44", "newer"); !strings.Contains(got, "Networks is ignored") || strings.Contains(got, id) {
			t.Errorf("API 1.44: %s", got)
		}
	})
}

func TestADrainWithoutAnotherNodeSaysWhyItWaits(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", createQuick+"--name pinned"+boxSleeping)
		f.Running("m1", "pinned", 1)
		const drain = "node update --availability drain --wait m1"
		f.Refused(2, "pinned.1 waits: no suitable node", "m1", drain)
		f.Do("m1", "node update --availability active m1")
		f.Running("m1", "pinned", 1)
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
	})
}

func TestTheManagersRefuseAllServicesBeforeABuild(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", createQuick+"--name other -p 81:80 -p 82:80"+boxSleeping)
		r := f.Try("m1", deployLocal+f.File(`services:
  web: {build: {dockerfile_inline: FROM busybox}, ports: ["81:80"]}
  db: {image: busybox, ports: ["82:80"]}`)+" shop")
		if contains(t, r.Err, "port '81' is already in use", "port '82' is already in use"); strings.Contains(r.Out, "Building") {
			t.Errorf("it has built first:\n%s", r.Out)
		}
	})
}
