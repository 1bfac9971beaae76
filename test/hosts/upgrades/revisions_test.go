//go:build root

package upgrades

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// The functions of this file cover what testdata/stored/71eca1e.sh has stored.

// stacksWithRevisions are those of the scripts, except for the preview.
var stacksWithRevisions = strings.Fields(
	"stack data shop project vault blog held notes promoted rehearsal kept loose removed wiki")

// rememberStacks records the revisions, values and settings of stacks, and returns a check for after the upgrade.
func rememberStacks(f *fleet.Fleet) (check func()) {
	f.Prints("m1", "stack history held", "blocked")
	checkAllCauses(f)

	paths := []string{"/skep/removals", "/skep/stacks/wiki/maintenance", "/skep/stacks/wiki/settings"}
	for _, stack := range []string{"notes", "promoted", "rehearsal", "removed"} {
		paths = append(paths, "/skep/stacks/"+stack+"/values?reveal=1")
	}
	unchanged, before := remember(f, paths...), revisionsAtRest(f)

	return func() {
		unchanged()
		checkUnchanged(f, before, revisionsAtRest(f))
	}
}

// checkAllCauses checks that the scripts have made a revision of each cause.
func checkAllCauses(f *fleet.Fleet) {
	var all cluster.History
	for _, stack := range stacksWithRevisions {
		all = append(all, historyOf(f, stack)...)
	}

	for _, cause := range []cluster.Cause{
		cluster.ByHand, cluster.ByCommit, cluster.ByValues, cluster.ByRestart,
		cluster.ByRollback, cluster.ByPromotion, cluster.ByCopy, cluster.ByAutoRollback,
	} {
		if !slices.ContainsFunc(all, func(r *cluster.Revision) bool { return r.Cause == cause }) {
			f.T.Errorf("the release has stored no revision of the cause %s", cause)
		}
	}
}

// revisionsAtRest returns the revisions as the API has them. Of one that serves, it drops what the end of its
// monitoring changes.
func revisionsAtRest(f *fleet.Fleet) map[string]any {
	f.T.Helper()
	all := map[string]any{}

	for _, stack := range stacksWithRevisions {
		var history struct{ Revisions []map[string]any }
		if err := f.Call("m1", "GET", "/skep/stacks/"+stack+"/revisions", nil, &history); err != nil {
			f.T.Fatal(err)
		}

		for _, r := range history.Revisions {
			if cluster.Phase(fmt.Sprint(r["Phase"])).Serves() {
				r["Phase"] = cluster.Served
				r["Steps"] = r["Steps"].([]any)[0]
				for _, field := range []string{"Version", "UpdatedAt", "Waits"} {
					delete(r, field)
				}
			}
			all[fmt.Sprint("revision ", r["Number"], " of ", stack)] = r
		}
	}

	return all
}

// rememberStandby waits for the standby of a volume, and returns a check that it is still there after the upgrade.
func rememberStandby(f *fleet.Fleet) (check func()) {
	await := func(what string, suits func(skepapi.Loss) bool) (found skepapi.Loss) {
		f.Eventually(what, func() string {
			all := apiclient.List[skepapi.Loss](f, "m1", "/skep/losses")
			for _, found = range all {
				if slices.Contains(found.Volumes, "notes_db") && suits(found) {
					return ""
				}
			}
			return fmt.Sprintf("%+v", all)
		})
		return found
	}

	was := await("notes_db has a standby", func(l skepapi.Loss) bool { return l.Standby != "" })

	return func() {
		await("notes_db has its standby on "+was.Standby, func(l skepapi.Loss) bool {
			return l.Standby == was.Standby && !l.At.Before(was.At)
		})
	}
}

// rememberRequests waits for a failed request, and returns a check that it is found after the upgrade.
func rememberRequests(f *fleet.Fleet) (check func()) {
	check = func() { f.Prints("m1", "requests --id stored", "PATCH", "/edit") }
	check()

	return check
}

// checkRevisionsUsable goes on from what the release has left of each stack.
func checkRevisionsUsable(f *fleet.Fleet, dir string) {
	f.Do("m2", "stack accept held")
	f.Running("m1", "held_app", 1)

	const show = "echo $VERSION $MODE $(cat /data/*)"
	f.OutputIs("first promoted first", "m1", "exec promoted_db sh -c", show)
	f.OutputIs("first second first", "m1", "exec rehearsal_db sh -c", show)
	f.Do("m2", "stack rollback --quiet --data --yes notes")
	f.OutputIs("first second first an address", "m1", "exec notes_db sh -c", show)
	f.Do("m2", "stack restart notes")
	f.OutputIs("pending", "m1", "exec notes_db sh -c", "echo $MODE")

	f.Refused(1, "/db is in no volume", "m2", "stack restart loose")
	f.Do("m2", "stack restart kept")
	f.Says("SQLite format 3", "m1", "exec kept_app head -c 15 /db/app.sqlite3")

	f.Do("m2", "stack restore-values purged")
	for _, stack := range []string{"removed", "purged"} {
		f.Do("m2", "stack deploy --quiet -c "+filepath.Join(dir, "ended", "compose.yaml")+" "+stack)
		f.OutputIs(stack, "m1", "exec "+stack+"_app sh -c", "echo $MODE")
	}

	checkSite(f, "wiki", http.StatusServiceUnavailable, "back soon")
	f.Do("m2", "stack maintenance wiki off")
	f.Do("m2", "stack deploy --quiet -c "+filepath.Join(dir, "wiki", "compose.yaml")+" wiki")
	checkSite(f, "wiki", http.StatusOK, "first none")
	checkLabel(f, "wiki_web", "skep.http.host", "wiki.example.test,www.wiki.example.test")
	f.Running("m1", "wiki_web", 2)
}

// isMixedStack reports whether an element of a list from the API is the stack that deployWithBoth adds.
func isMixedStack(element any) bool {
	fields, _ := element.(map[string]any)
	return fields["Name"] == "mixed"
}

// deployWithBoth changes a site with the release's command line at an upgraded manager, and with the current one at
// another manager.
func (s *oldSwarm) deployWithBoth(f *fleet.Fleet, upgraded, other string) {
	old := f.In(f.T)
	old.CLI = s.bin
	old.Do(upgraded, "stack set mixed SITE=mixed MODE=old VERSION="+upgraded)
	old.Do(upgraded, "stack deploy --quiet -c "+filepath.Join(s.dir, "wiki", "compose.yaml")+" mixed")
	checkSite(f, "mixed", http.StatusOK, upgraded+" old")

	f.Do(other, "stack maintenance mixed on")
	checkSite(f, "mixed", http.StatusServiceUnavailable, "")
	f.Do(other, "stack maintenance mixed off")

	f.Do(other, "stack set --apply mixed MODE=new")
	checkSite(f, "mixed", http.StatusOK, upgraded+" new")
}

// checkSite waits until a site with a certificate of the local CA answers with a status, and checks its page.
func checkSite(f *fleet.Fleet, name string, status int, text string) {
	f.T.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(f.Do("m1", "gateway ca")))

	answer := webclient.Served(f, "m3", "https://"+name+".example.test/", roots, status)
	if !strings.Contains(answer.Text, text) {
		f.T.Errorf("the site %s lacks %q: %s", name, text, answer.Text)
	}
}
