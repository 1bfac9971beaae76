package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestChangesThatCannotWork checks that such a change is refused before a task stops, or ends its command with the reason.
func TestChangesThatCannotWork(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1")
	f.swarm([]string{"m1"}, nil)
	f.load("busybox", "m1")
	f.do("m1", "tag busybox:1 localhost:5999/box")
	t.Run("services", func(t *testing.T) {
		for name, test := range map[string]func(*fleet){
			"values and rollbacks": refusedBeforeATaskStops, "automatic rollback": rollbackThatCannotWork, "exit codes": failedWaits,
			"undone deploy": undoneDeploy, "stacks": stackMessages, "old API": networksBesideTheTemplate,
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test(f.in(t))
			})
		}
	})
	t.Run("drain", func(t *testing.T) { drainWithoutAnotherNode(f.in(t)) })
}

const (
	createQuick = "service create -d --no-resolve-image --stop-signal KILL --restart-delay 100ms --rollback-monitor 1ms "
	updateLocal = "service update -q --no-resolve-image "
	boxSleeping = " localhost:5999/box sleep 1d"
	deployLocal = "stack deploy --resolve-image never -c "
)

// begin starts a command of skep. The function that it returns waits for its end. The file has its output.
func (f *fleet) begin(machine, line string) (output string, wait func() result) {
	f.t.Helper()
	out, err := os.Create(filepath.Join(f.t.TempDir(), "output"))
	if err != nil {
		f.t.Fatal(err)
	}
	defer out.Close()
	cmd := exec.CommandContext(f.t.Context(), "timeout", append([]string{"90", skepBin()}, strings.Fields(line)...)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+filepath.Join(f.root, machine, "skep.sock"))
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		f.t.Fatal(err)
	}
	return out.Name(), func() result {
		_ = cmd.Wait() // the exit code says the same
		text, _ := os.ReadFile(out.Name())
		return result{out: string(text), exit: cmd.ProcessState.ExitCode()}
	}
}

// endsWith waits for a command and checks its exit code and output.
func (f *fleet) endsWith(wait func() result, exit int, words string) {
	f.t.Helper()
	if r := wait(); r.exit != exit || !strings.Contains(r.out, words) {
		f.t.Errorf("exit %d, want %d and %q in:\n%s", r.exit, exit, words, r.out)
	}
}

// ends runs a command that may hang, and checks its exit code and output.
func (f *fleet) ends(exit int, words, line string) {
	f.t.Helper()
	_, wait := f.begin("m1", line)
	f.endsWith(wait, exit, words)
}

// withRemovedSecret creates a service, and updates it so that its previous spec has a secret that is gone.
func withRemovedSecret(f *fleet, name, create, update string) {
	f.do("m1", "secret create "+name, f.file("x"))
	f.do("m1", createQuick+create+" --name "+name+" --secret "+name+boxSleeping)
	f.running("m1", name, 2)
	f.do("m1", updateLocal+"-d "+update+" --secret-rm "+name+" "+name)
	f.do("m1", "secret rm "+name)
}

func refusedBeforeATaskStops(f *fleet) {
	withRemovedSecret(f, "rotated", "--replicas 2 --update-parallelism 0", "")
	f.ends(1, "secret not found: rotated", "service rollback -d rotated")
	f.ends(1, "invalid signal: SIGNOPE", updateLocal+"-d --stop-signal SIGNOPE rotated")
	f.ends(1, "must be absolute", deployLocal+f.file("services: {a: {image: 'localhost:5999/box', working_dir: /, tmpfs: [data]}}")+" --dry-run dry")
}

func rollbackThatCannotWork(f *fleet) {
	const failsOnRequest = "--replicas 2 --update-failure-action rollback --update-monitor 1h --update-delay 1h"
	withRemovedSecret(f, "auto", failsOnRequest, "--args tail --tty")
	f.eventually("the new task is killed", func() string {
		for _, id := range strings.Fields(f.do("m1", "ps -q --filter label=com.docker.swarm.service.name=auto")) {
			if f.try("m1", "inspect --format {{.Path}} "+id).out == "tail\n" {
				return f.try("m1", "kill "+id).err
			}
		}
		return "it does not run yet"
	})
	f.prints("m1", "service inspect auto --format {{.UpdateStatus}}", "paused", "it cannot be rolled back: secret not found: auto")

	withRemovedSecret(f, "hooked", "--replicas 2 --update-failure-action rollback --update-parallelism 0 --update-monitor 3s", "--post-update false")
	f.prints("m1", "service inspect hooked --format {{.UpdateStatus}}", "the post-update command has failed",
		"it cannot be rolled back: secret not found: hooked")
}

func failedWaits(f *fleet) {
	f.do("m1", createQuick+"--name back --update-failure-action rollback"+boxSleeping)
	f.running("m1", "back", 1)
	f.ends(2, "was rolled back: rollback completed\nback.1 has ended: task: non-zero exit (1)", updateLocal+"--args false back")
	f.ends(0, "", updateLocal+"--update-monitor 1ms back")
	f.ends(2, "rollback completed: the post-update command has failed", updateLocal+"--force --post-update false back")
	f.ends(0, "", updateLocal+"--force back")
	f.ends(0, "", "service rollback -q back")
	f.ends(2, " times: task: non-zero exit (1)", "service create -q --no-resolve-image --restart-delay 100ms "+
		"--name crashes localhost:5999/box false")
	f.do("m1", "service rm crashes")
}

func undoneDeploy(f *fleet) {
	file := func(health string) string {
		return f.file(fmt.Sprintf("services: {a: {image: 'localhost:5999/box', command: sleep 1d, stop_signal: KILL, "+
			"healthcheck: {test: '%s', start_period: 1h, start_interval: 1s}}}", health))
	}
	f.do("m1", deployLocal+file("true")+" -d undone")
	_, wait := f.begin("m1", deployLocal+file("false")+" undone")
	f.prints("m1", "service inspect undone_a --format {{.Spec.TaskTemplate.ContainerSpec.Healthcheck.Test}}", "false")
	f.do("m1", "stack rollback -d undone")
	f.endsWith(wait, 2, "another client has changed service undone_a meanwhile: the stack is at revision 3 (back to 1)")
}

func stackMessages(f *fleet) {
	f.do("m1", "create --name plain localhost:5999/box")
	f.do("m1", "commit --change", `VOLUME ["/data", "/covered"]`, "plain", "localhost:5999/data")
	file := func(volume string) string {
		return f.file(fmt.Sprintf("services: {s: {image: 'localhost:5999/data', deploy: {replicas: 0}, volumes: ['%[1]s:/covered/']}}\n"+
			"volumes: {%[1]s: }\nnetworks: {default: {attachable: true}}", volume))
	}
	f.ends(0, "no mount covers the image's VOLUME /data, so", deployLocal+file("b_v")+" -d a")
	f.ends(0, "the stack a also has a volume a_b_v", deployLocal+file("v")+" -d a_b")
	f.do("m1", "run -d --pull never --name visitor --network a_default"+boxSleeping)
	f.ends(1, "the container visitor on node m1", "stack rm a")
}

func networksBesideTheTemplate(f *fleet) {
	id := f.do("m1", "network create -d overlay beside")
	create := func(version, name string) string {
		_, answer := f.api("m1").send("POST", version+"/services/create", strings.NewReader(`{"Name":"`+name+`","Networks":[{"Target":"beside"}],
			"Mode":{"Replicated":{"Replicas":0}},"TaskTemplate":{"ContainerSpec":{"Image":"skep/whoami"}}}`))
		return string(answer) + f.do("m1", "service inspect --format {{.Spec.TaskTemplate.Networks}} "+name)
	}
	if got := create("/v1.43", "older"); !strings.Contains(got, id) {
		f.t.Errorf("API 1.43: the service is not in the network: %s", got)
	}
	if got := create("/v1.44", "newer"); !strings.Contains(got, "Networks is ignored") || strings.Contains(got, id) {
		f.t.Errorf("API 1.44: %s", got)
	}
}

func drainWithoutAnotherNode(f *fleet) {
	f.do("m1", "service rm "+f.do("m1", "service ls -q --filter mode=replicated"))
	f.do("m1", createQuick+"--name pinned"+boxSleeping)
	f.running("m1", "pinned", 1)
	const drain = "node update --availability drain --wait m1"
	if os.Getenv("SKEP_LONG") != "" {
		f.ends(2, "pinned.1 waits: no suitable node", drain)
		f.do("m1", "node update --availability active m1")
		f.running("m1", "pinned", 1)
	}
	says := func(output string) func() string {
		return func() string {
			if text, _ := os.ReadFile(output); !strings.Contains(string(text), "no suitable node") {
				return "it has printed: " + string(text)
			}
			return ""
		}
	}
	output, wait := f.begin("m1", drain)
	f.eventually("the drain says why it waits", says(output))
	output, repeated := f.begin("m1", drain)
	f.eventually("so does a second one", says(output))
	f.do("m1", "node update --availability active m1")
	f.endsWith(wait, 1, "no longer drained")
	f.endsWith(repeated, 1, "no longer drained")
}

func TestDrainReportsAMovedTaskThatCrashes(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.swarm([]string{"m1"}, []string{"w1"})
	f.load("busybox", "m1", "w1")
	f.do("m1", "tag busybox:1 localhost:5999/box")
	f.do("w1", "tag busybox:1 localhost:5999/box")
	f.do("m1", "node update --availability pause m1")
	script := filepath.Join(t.TempDir(), "script")
	writeFile(t, script, `[ "$NODE" = w1 ] && exec sleep 1d; sleep 0.7; exit 3`)
	f.do("m1", "config create script "+script)
	f.do("m1", createQuick+"--restart-delay 2s --name app --config script -e NODE={{.Node.Hostname}} localhost:5999/box sh /script")
	f.running("m1", "app", 1)
	f.do("m1", "node update --availability active m1")
	f.ends(2, "non-zero exit (3)", "node update --availability drain --wait w1")
}
