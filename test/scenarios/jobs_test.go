package scenarios

import (
	"os"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// migrated is a stack whose web service depends on a migration job.
const migrated = `
services:
  web: {image: "busybox:1", command: sleep 1000, init: true, depends_on: {migrate: {condition: service_completed_successfully}}}
  migrate: {image: "busybox:1", command: 'sh -c "sleep 1; echo making tables; exit $FAILS"'}
`

// TestJobs checks that a job completes exactly once even if nodes are drained or lost, and that a
// stack waits for it.
func TestJobs(t *testing.T) {
	inSwarm(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet) {
		file := f.File(migrated)
		deploy := "stack deploy -c " + file + " app"

		f.Env = []string{"FAILS=3"}
		const failed = "service app_web waits for migrate (depends_on): job app_migrate is not done: 0 of 1 tasks completed\n" +
			"app_migrate has ended: task: non-zero exit (3)\n  | making tables"
		f.Refused(2, failed, "m1", deploy)
		contains(t, f.Do("m1", "stack diff -c "+file+" app", "--resolve-image", "never"), "runs again: it has failed")
		f.Refused(2, failed, "m1", deploy)
		if got := f.Do("m1", "service ls --format", "{{.Name}} {{.Replicas}}"); got != "app_migrate 0/1 (0/1 completed)" {
			t.Errorf("after a job that failed:\n%s", got)
		}
		f.Env = []string{"FAILS=0"}
		contains(t, f.Do("m1", deploy), "Stack app serves: 2 services, 2 tasks")
		was := f.Do("m1", "stack ps -q --no-trunc app")
		contains(t, f.Do("m1", deploy), "nothing had to change")
		if now := f.Do("m1", "stack ps -q --no-trunc app"); now != was {
			t.Errorf("the same file again touched tasks:\n%s\nwas\n%s", now, was)
		}
		f.CLI = "docker" // docker's own parser does not infer jobs
		if err := os.WriteFile(file, []byte(`{version: "3.8", services: {rows: {image: "busybox:1", command: "true", deploy: {mode: replicated-job, replicas: 2}}, each: {image: "busybox:1", command: "true", deploy: {mode: global-job}}}}`), 0o644); err != nil {
			t.Fatal(err)
		}
		f.Do("m1", "stack deploy --detach=false --resolve-image never -c "+file+" plain")
		if got := f.Do("m1", "stack services --format", "{{.Name}} {{.Replicas}}", "plain"); got != "plain_each 0/0 (3/3 completed)\nplain_rows 0/2 (2/2 completed)" {
			t.Errorf("docker's own stack:\n%s", got)
		}

		f.Do("m1", "service create -d -q --no-resolve-image --name rows --mode replicated-job --replicas 6 --max-concurrent 3 busybox:1 sleep 4")
		rows := func(want string) {
			t.Helper()
			f.Eventually("the job", func() string {
				if got := f.Do("m1", "service ls --filter name=rows --format {{.Replicas}}"); !strings.HasPrefix(got, want) {
					return got + ", want " + want
				}
				return ""
			})
		}
		rows("3/3 (")
		f.Do("m1", "node update --availability drain w2")
		f.Skep("machine", "kill", "w1")
		rows("0/3 (6/6 completed)")
	})
}
