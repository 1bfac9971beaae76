//go:build root

package upgrades

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// The functions of this file cover what testdata/stored/2af86d4.sh has stored.

// rememberDeploys records the generated values and the timeline, and returns a check for after the upgrade.
func rememberDeploys(f *fleet.Fleet, hasRevisions bool) (check func()) {
	if !hasRevisions {
		f.Prints("m1", "status", "blog_left") // the volume that a deploy has left behind
	}
	f.Prints("m1", "timeline blog", "blog")
	unchanged := remember(f, "/skep/stacks/vault/values?reveal=1")
	before := deploysInTimeline(f)

	return func() {
		unchanged()
		f.Prints("m2", "stack history --format json blog", "blog_left")

		after := deploysInTimeline(f)
		for deploy, n := range before {
			if after[deploy] != n {
				f.T.Errorf("the timeline had %q %d times, and has it %d times", deploy, n, after[deploy])
			}
		}
	}
}

// deploysInTimeline counts the entries of each deploy. That of a commit is known by its number, since it now begins with
// the build.
func deploysInTimeline(f *fleet.Fleet) map[string]int {
	all := map[string]int{}
	for _, h := range apiclient.List[cluster.Happening](f, "m1", "/skep/timeline") {
		if name, _, ofCommit := strings.Cut(h.Title, ", commit "); h.Kind == cluster.HappenedDeploy && ofCommit {
			all[name]++
		} else if h.Kind == cluster.HappenedDeploy {
			all[h.Time.String()+" "+h.Stack]++
		}
	}
	if len(all) == 0 {
		f.T.Fatal("the timeline has no deploys")
	}

	return all
}

// checkSealedVolume replaces a sealed task whose volume has its host name in a label, which the release could not do. The
// successor has the same host name, password and door.
func checkSealedVolume(f *fleet.Fleet) {
	f.Do("m2", "service update --quiet --force vault_app")
	f.OutputIs(f.Do("m1", "exec vault_app cat /uploads/file"), "m1", "exec vault_app sh -c", `echo "$(hostname) $PASSWORD"`)
	f.Says("Task", "m1", "exec vault_app wget -qO- http://web2/")
}

// checkWrittenUploads deploys changed files to a folder that a task of the release has written to.
func checkWrittenUploads(f *fleet.Fleet, project string) {
	fleet.WriteFile(f.T, filepath.Join(project, "public", "changed"), "second\n")
	if err := os.Remove(filepath.Join(project, "public", "removed")); err != nil {
		f.T.Fatal(err)
	}

	file := filepath.Join(project, "compose.yaml")
	text, err := os.ReadFile(file)
	if err != nil {
		f.T.Fatal(err)
	}
	fleet.WriteFile(f.T, file, newLabelNames.Replace(string(text))) // as the changelog asks

	db := f.Running("m1", "blog_db", 1)
	f.Do("m2", "stack deploy --quiet -c "+file+" blog")
	f.OutputIs("added:written\nchanged:second\nedited:written", "m1", "exec blog_web sh -c", "cd /public; grep . *")
	if now := f.Running("m1", "blog_db", 1); !sameTasks(now, db) {
		f.T.Errorf("the database was not changed, and its tasks %v have become %v", db, now)
	}
}

// checkRollbackWithData returns to a revision with the former names of labels, and to the backup before its migration.
func checkRollbackWithData(f *fleet.Fleet) {
	f.Do("m2", "stack rollback --quiet --data --yes blog 1")
	f.OutputIs("before the migration\nleft behind", "m1", "exec blog_db cat /data/file /left/file")
	checkLabel(f, "blog_db", "skep.backup.freeze-timeout", "20s")
	checkLabel(f, "blog_nightly", "skep.timezone", "Asia/Tokyo")
}

func checkLabel(f *fleet.Fleet, service, name, want string) {
	f.T.Helper()
	f.OutputIs(want, "m1", "service inspect "+service+" --format", `{{index .Spec.Labels "`+name+`"}}`)
}
