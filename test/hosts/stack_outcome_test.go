package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestFailedDeploysAreNotTakenForGood deploys a service that keeps failing, again and again.
func TestFailedDeploysAreNotTakenForGood(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1")
	f.load("busybox", "m1")
	f.swarm([]string{"m1"}, nil)
	deploy := func(command string) string {
		file := filepath.Join(t.TempDir(), "compose.yaml")
		text := fmt.Sprintf(`services: {a: {image: busybox, init: true, command: %q, deploy: {restart_policy: {delay: 100ms}}}}`, command)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return "stack deploy --resolve-image never -c " + file + " shop"
	}
	f.do("m1", deploy("sleep 1d"))
	f.refused(2, "non-zero exit", "m1", deploy("false"))
	const crash = "sh -c 'sleep 1; exit 3'" // it runs most of the time
	f.refused(2, "non-zero exit (3)", "m1", deploy(crash))

	t.Run("the same file again", func(t *testing.T) { f.in(t).refused(2, "non-zero exit (3)", "m1", deploy(crash)) })
	t.Run("rollback skips failed revisions", func(t *testing.T) {
		f := f.in(t)
		f.says("Stack shop serves", "m1", "stack rollback shop")
		want := "4 back to 1\n3 (failed) a: args\n2 (failed) a: args\n1 a is new"
		if got := f.do("m1", "stack history shop --format", "{{.Revision}} {{.Changes}}"); strings.ReplaceAll(got, "command", "args") != want {
			t.Errorf("history:\n%s\nwant:\n%s", got, want)
		}
	})
	t.Run("an update that ignores failures", func(t *testing.T) {
		f := f.in(t)
		f.do("m1", "service create --no-resolve-image --name b --init --restart-delay 100ms --update-monitor 1s busybox sleep 1d")
		f.refused(2, "non-zero exit (3)", "m1", "service update --no-resolve-image --update-failure-action continue b --args", "sh -c 'sleep 1; exit 3'")
	})
}
