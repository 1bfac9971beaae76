package stacks

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestFailedDeploysAreNotTakenForGood deploys a service that keeps failing, again and again.
func TestFailedDeploysAreNotTakenForGood(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Load("busybox", "m1")
	f.Swarm([]string{"m1"}, nil)
	deploy := func(command string) string {
		file := filepath.Join(t.TempDir(), "compose.yaml")
		text := fmt.Sprintf(`services: {a: {image: busybox, init: true, command: %q,
  deploy: {restart_policy: {delay: 100ms}, update_config: {monitor: 8s}}}}`, command)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return "stack deploy --resolve-image never -c " + file + " shop"
	}
	f.Do("m1", deploy("sleep 1d"))
	f.Refused(2, "non-zero exit", "m1", deploy("false"))
	const crash = "sh -c 'sleep 1; exit 3'" // it runs most of the time
	f.Refused(2, "non-zero exit (3)", "m1", deploy(crash))

	t.Run("the same file again", func(t *testing.T) { f.In(t).Refused(2, "non-zero exit (3)", "m1", deploy(crash)) })
	t.Run("rollback skips failed revisions", func(t *testing.T) {
		f := f.In(t)
		f.Says("Stack shop serves", "m1", "stack rollback shop")
		want := "4 back to 1\n3 (failed) a: args\n2 (failed) a: args\n1 a is new"
		if got := f.Do("m1", "stack history shop --format", "{{.Revision}} {{.Changes}}"); strings.ReplaceAll(got, "command", "args") != want {
			t.Errorf("history:\n%s\nwant:\n%s", got, want)
		}
		f.Refused(1, "equal the last", "m1", "stack rollback shop")
	})
	t.Run("a failure of a detached deploy is marked", func(t *testing.T) {
		f := f.In(t)
		f.Do("m1", deploy("false")+" --detach")
		f.Prints("m1", "stack history shop --format {{.Revision}}{{.Changes}}", "5(failed)")
	})
	t.Run("an interrupted wait", func(t *testing.T) {
		f := f.In(t)
		file := filepath.Join(t.TempDir(), "compose.yaml")
		never := `services: {a: {image: busybox, init: true, command: sleep 1d, healthcheck: {test: "false", start_period: 1h}}}`
		if err := os.WriteFile(file, []byte(never), 0o600); err != nil {
			t.Fatal(err)
		}
		r := f.Shell("m1", "$CLI stack deploy --resolve-image never -c "+file+" slow & "+
			`until $CLI ps -q -f name=slow_a | grep -q .; do sleep 0.1; done; kill $!; wait; $CLI stack history slow`)
		if !strings.Contains(r.Out, "(deploying) a is new") {
			t.Errorf("history:\n%s%s", r.Out, r.Err)
		}
	})
	t.Run("a crash within the monitor period", func(t *testing.T) {
		f := f.In(t)
		f.Do("m1", deploy("sleep 1d"))
		f.Refused(2, "non-zero exit (7)", "m1", deploy("sh -c 'sleep 3; exit 7'"))
	})
	t.Run("a failing service that the file does not have", func(t *testing.T) {
		f := f.In(t)
		f.Do("m1", "service create -d --no-resolve-image --name shop_old -l com.docker.stack.namespace=shop --restart-delay 100ms busybox false")
		defer f.Do("m1", "service rm shop_old")
		f.Says("Stack shop serves", "m1", deploy("sleep 1d")+" --timeout 1m")
	})
	t.Run("an interrupted service create", func(t *testing.T) {
		r := f.In(t).Shell("m1", "$CLI service create --no-resolve-image --name c --constraint node.labels.x==y busybox & "+
			`until $CLI service ps c 2>&1 | grep -q suitable; do sleep 0.1; done; kill $!; wait $!; echo exit $?`)
		if !strings.Contains(r.Out, "exit 143") || !strings.Contains(r.Err, "Interrupted.") {
			t.Errorf("%s%s", r.Out, r.Err)
		}
	})
	t.Run("an update that ignores failures", func(t *testing.T) {
		f := f.In(t)
		f.Do("m1", "service create --no-resolve-image --name b --init busybox sleep 1d")
		f.Refused(2, "non-zero exit (1)", "m1", "service update --no-resolve-image --update-failure-action continue --args false b")
	})
	t.Run("an update that another client undoes", func(t *testing.T) {
		f := f.In(t)
		f.Do("m1", "service create -d --no-resolve-image --name d --init busybox sleep 1d")
		r := f.Shell("m1", `$CLI service update --no-resolve-image --constraint-add node.labels.x==y d & `+
			`until $CLI service ps d | grep -q suitable; do sleep 0.1; done; sleep 1; `+
			`$CLI service update -d --no-resolve-image --constraint-rm node.labels.x==y d; wait $!; echo exit $?`)
		if !strings.Contains(r.Out, "exit 2") || !strings.Contains(r.Err, "changed again meanwhile") {
			t.Errorf("%s%s", r.Out, r.Err)
		}
	})
	t.Run("a failed update beside old tasks", func(t *testing.T) {
		f := f.In(t)
		f.Refused(2, "0 of 1 new tasks run, and 1 of the previous version", "m1",
			"service update --no-resolve-image --update-order start-first --update-failure-action continue --restart-delay 100ms --init=false --entrypoint /none d")
	})
}
