package dashboard

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

func day(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }

// served returns a deploy by hand that has served.
func served(number int, configID string) *cluster.Revision {
	return &cluster.Revision{Number: number, Cause: cluster.ByHand, Who: cluster.Root, Phase: cluster.Served, Applied: true, ConfigID: configID}
}

func undo(number, backTo int, configID string) *cluster.Revision {
	r := served(number, configID)
	r.Cause, r.Who, r.BackTo = cluster.ByAutoRollback, "", backTo

	return r
}

// failedMigration returns a revision that has failed after a backup and a migration, and that the next one has undone.
func failedMigration(number int, configID string) *cluster.Revision {
	return &cluster.Revision{
		Number: number, Cause: cluster.ByHand, ConfigID: configID, Applied: true, Phase: cluster.Failed, RolledBackBy: number + 1,
		Steps:    []cluster.PhaseStep{{Phase: cluster.Starting, At: day(1)}, {Phase: cluster.Failed, At: day(3)}},
		Failure:  &cluster.Failure{Code: cluster.FailedStart, Service: "shop_web", Detail: "it crashed", Output: "no <column>\n"},
		Migrates: true, RestorePoints: []cluster.RestorePoint{{Service: "shop_db", Backups: []string{"b1"}, Done: true}},
	}
}

// ofCommit makes a push the cause of a revision.
func ofCommit(r *cluster.Revision, id, subject string) *cluster.Revision {
	r.Cause, r.Who, r.Build = cluster.ByCommit, "", &cluster.Build{ID: "job-" + id}
	r.Commit = cluster.Commit{ID: id, Subject: subject, Author: "Ann"}

	return r
}

// setHistory sets the revisions of the stack shop.
func (d *daemon) setHistory(h cluster.History) {
	for _, r := range h {
		r.Stack = "shop"
	}

	newest := h.Find(func(r *cluster.Revision) bool { return r.ConfigID != "" })
	d.setJSON(pathRevisions, skepapi.History{Revisions: h, LiveConfig: h.Live().ConfigID})
	d.setJSON(pathStacks, []skepapi.StackStatus{{Name: "shop", Newest: *newest, Live: h.Live().Number}})
}

// setContents stores Compose files as the contents of the stack shop, with the ids f1, f2 and so on.
func (d *daemon) setContents(t *testing.T, files ...string) {
	t.Helper()

	var configs []swarm.Config
	for i, file := range files {
		content := deployed(t, file)
		content.Number = i + 1
		spec, err := content.Spec()
		if err != nil {
			t.Fatal(err)
		}
		configs = append(configs, swarm.Config{ID: fmt.Sprint("f", i+1), Spec: spec})
	}

	d.setJSON("/configs", configs)
}

func (d *daemon) setJSON(path string, answer any) {
	text, _ := json.Marshal(answer) // the types of the API can be encoded
	d.set(path, string(text))
}

// swarmWithHistory has the revisions of a stack without git, and three contents.
func swarmWithHistory(t *testing.T, h ...*cluster.Revision) *daemon {
	t.Helper()

	d := swarmOfTwo()
	d.setContents(t, "services: {web: {image: a}}", "services: {web: {image: b}}", "services: {web: {image: c}}")
	d.setHistory(h)

	return d
}

// swarmWithReleases has a commit that served, one with a migration that was undone, and one that lacks settings.
func swarmWithReleases(t *testing.T) *daemon {
	t.Helper()

	first, back := ofCommit(served(1, "f1"), "aaa", "Open"), undo(3, 1, "f1")
	back.Commit = first.Commit
	last := ofCommit(&cluster.Revision{Number: 4, Phase: cluster.Failed}, "ccc", "Mail")
	last.Failure = &cluster.Failure{Code: cluster.FailedBuild, Detail: "run 'skep stack set'"}
	last.Build.Obstacles = []cluster.Obstacle{
		{Text: "MAIL is not set", Needs: cluster.NeedsVariable, Subject: "MAIL"}, {Text: "port 25", Needs: "port", Subject: "25"},
	}
	h := cluster.History{first, ofCommit(failedMigration(2, "f2"), "bbb", "Migrate"), back, last}

	d := swarmWithHistory(t, h...)
	d.setJSON(pathFollows, []skepapi.GitStatus{{Stack: "shop", Follow: &skepapi.FollowStatus{}, Runs: h.Commits()}})

	return d
}

// releaseRows returns the rows of the tab Releases by the numbers of their revisions.
func releaseRows(t *testing.T, d *daemon) map[int]string {
	t.Helper()

	_, page := open(t, d).get("/ui/stacks/shop/releases")
	rows := map[int]string{}
	for _, row := range strings.Split(page, `<li id="revision-`)[1:] {
		number, text, _ := strings.Cut(row, `"`)
		n, _ := strconv.Atoi(number)
		rows[n], _, _ = strings.Cut(text, "</ol>")
	}
	if len(rows) == 0 {
		t.Fatalf("no releases in\n%s", page)
	}

	return rows
}

func TestEachRevisionIsARelease(t *testing.T) {
	rows := releaseRows(t, swarmWithReleases(t))
	if len(rows) != 4 {
		t.Fatalf("want four releases: %v", rows)
	}

	contains(t, rows[4], "MAIL is not set", "Set it", "Allow the port")
	omits(t, rows[4], "skep stack set")
	contains(t, rows[3], "Back to revision 1", "“Open”", "by skep", ">live<", "Restore its data too", `name="revision" value="1"`)
	contains(t, rows[2], "no &lt;column&gt;", "it crashed", "the stack was rolled back to revision 1", "Logs of that time")
	omits(t, rows[2], "/rollback")
	contains(t, rows[1], "/rollback-data")
	omits(t, rows[1], `/rollback"`) // its files run already
	omits(t, rows[1]+rows[2]+rows[4], ">live<")

	if strings.Index(rows[2], "no &lt;column") > strings.Index(rows[2], "it crashed") {
		t.Error("the program's own lines are not first")
	}
}

func TestAReleaseNamesWhoAskedApartFromTheAuthor(t *testing.T) {
	pushed := ofCommit(served(1, "f1"), "aaa", "Open")
	pushed.Commit.Author = "root"
	changed := ofCommit(failedMigration(2, "f2"), "aaa", "Open")
	changed.Cause, changed.Who, changed.Values = cluster.ByValues, "bob", []string{"MAIL", "WORD"}
	both := ofCommit(served(3, "f3"), "bbb", "Close")
	both.Values = []string{"KEY"}

	rows := releaseRows(t, swarmWithHistory(t, pushed, changed, both))
	contains(t, rows[1], "<span>Open <", "· by git ·", "written by root")
	contains(t, rows[2], "<span>Values: MAIL, WORD <", "· by bob ·", "“Open”, written by Ann")
	contains(t, rows[3], "<span>Close <", "new values of\nKEY")
}

func TestAMigrationWithoutABackupIsNotGreen(t *testing.T) {
	backedUp, bare := served(2, "f2"), served(3, "f3")
	backedUp.Migrates, bare.Migrates = true, true
	backedUp.RestorePoints = []cluster.RestorePoint{{Done: true}}

	rows := releaseRows(t, swarmWithHistory(t, served(1, "f1"), backedUp, bare))
	contains(t, rows[3], `class="name busy"`, "without a backup", "cannot be undone")
	contains(t, rows[2], `class="name ok"`, "Roll back")
	omits(t, rows[2], "without a backup", "/rollback-data")
	contains(t, rows[1], "/rollback-data")
}

func TestAHeldDeployByHandIsAcceptedOrCancelled(t *testing.T) {
	risks := []cluster.Risk{{Code: cluster.DataUnmounted, Text: "the volume orders is left behind"}}
	accepted := served(1, "f1")
	accepted.Blocked, accepted.Accepted = risks, risks
	held := &cluster.Revision{Number: 2, Cause: cluster.ByHand, Who: cluster.Root, ConfigID: "f2", Phase: cluster.Blocked, Blocked: risks}
	d := swarmWithHistory(t, accepted, held)

	rows := releaseRows(t, d)
	contains(t, rows[2], ">blocked<", "orders is left behind", "/accept", "/cancel", "deploy a correction")
	omits(t, rows[1], "left behind", "/accept", "/cancel")

	b := open(t, d)
	b.get("/ui/stacks")
	question, _ := b.confirm("/ui/stacks/shop/accept", url.Values{})
	contains(t, question, "blocked revision 2", "Risk: the volume orders is left behind")
	d.sent(t, "POST /skep/stacks/shop/accept")

	d.set("/skep/access/self", `{"Role":"operate","Stacks":["shop"]}`)
	omits(t, releaseRows(t, d)[2], "/accept", "/cancel")
	held.Who = "ci"
	d.setHistory(cluster.History{accepted, held})
	contains(t, releaseRows(t, d)[2], "/accept", "/cancel")
}

func TestARevisionCanBeCancelledUntilItServesOrRestores(t *testing.T) {
	for phase, want := range map[cluster.Phase]bool{
		cluster.Building: true, cluster.BackingUp: true, cluster.Checking: true, cluster.Restoring: false, cluster.Monitoring: false,
	} {
		row := releaseRows(t, swarmWithHistory(t, &cluster.Revision{Number: 1, Cause: cluster.ByHand, Phase: phase}))[1]
		if strings.Contains(row, "/cancel") != want || strings.Contains(row, "/accept") {
			t.Errorf("the phase %s has the wrong buttons: %s", phase, row)
		}
	}
}

func TestAReleaseThatAnswersWithErrorsShowsThoseOfItsServices(t *testing.T) {
	failed := failedMigration(1, "f1")
	failed.Failure = &cluster.Failure{Code: cluster.FailedCheck, Service: "shop_proxy", Output: "bad gateway"}
	d := swarmWithHistory(t, failed)
	for _, line := range []string{"2026-01-02T00:00:00.000000000Z no template\n", "2026-01-04T00:00:00.000000000Z afterwards\n"} {
		d.answers["/services/s1/logs"] += "\x02\x00\x00\x00\x00\x00\x00" + string(rune(len(line))) + line
	}

	page := open(t, d).await("/ui/stacks/shop/releases", "web | no template")
	contains(t, page, "bad gateway")
	omits(t, page, "afterwards")
}

func TestAFailedBuildShowsTheEndOfItsLog(t *testing.T) {
	failed := ofCommit(&cluster.Revision{Number: 1}, "aaa", "Open")
	failed.Enter(cluster.Building, day(1))
	failed.Fail(cluster.Failure{Code: cluster.FailedBuild, Detail: "the build has failed"}, day(1))
	d := swarmWithHistory(t, failed)
	d.setJSON(runLogRoute("shop", "job-aaa"), cluster.RunLog{Text: []byte("#5 no compiler\n#5 ERROR: exit 1\nthe build has failed\nbye\n")})

	page := open(t, d).await("/ui/stacks/shop/releases", "no compiler")
	contains(t, page, "/runs/job-aaa/logs")
	omits(t, page, "bye")
}

func TestAfterTwoFailedMigrationsTheUserChoosesTheData(t *testing.T) {
	d := swarmWithHistory(t, served(1, "f1"), failedMigration(2, "f2"), undo(3, 1, "f1"), failedMigration(4, "f3"), undo(5, 3, "f1"))

	rows := releaseRows(t, d)
	omits(t, rows[5], "/rollback")
	contains(t, rows[3], "/rollback-data", `name="revision" value="3"`)
	contains(t, rows[1], "/rollback-data", `name="revision" value="1"`)
}

func TestARollbackNeedsTheContentAndItsData(t *testing.T) {
	restored := undo(4, 2, "f1")
	restored.Cause, restored.Restores = cluster.ByRollback, []cluster.Restore{{Backup: "b1", Done: true}}

	rows := releaseRows(t, swarmWithHistory(t, served(1, "removed"), served(2, "f1"), served(3, "f2"), restored))
	omits(t, rows[1], "/rollback", "/file")
	contains(t, rows[3], "/rollback-jobs", "/file?revision=3")
	omits(t, rows[3], `/rollback"`)
	contains(t, rows[4], "Back to revision 2 with its data")
	omits(t, rows[4], "/rollback")
}

func TestARestorePointNamesItsRevision(t *testing.T) {
	d := swarmWithReleases(t)
	d.setJSON(pathBackups, []cluster.Backup{{ID: "b1", Service: "shop_db", BeforeDeploy: true, State: cluster.BackupDone}})

	_, page := open(t, d).get("/ui/backups?all=1")
	contains(t, page, "Made before revision 2, “Migrate”")
}

func TestAValueCanGoToTheCommitThatFailed(t *testing.T) {
	d := swarmWithReleases(t)
	b := open(t, d)
	_, page := b.get("/ui/stacks/shop/values")
	contains(t, page, "Try the failed commit again with it: Mail")
	b.confirm("/ui/stacks/shop/values", filled(page, "variables", "C=1", "newest", "yes"))
	d.sent(t, "POST /skep/stacks/shop/redeploy")
}

func TestAFindingLeadsToItsRemedy(t *testing.T) {
	d := swarmWithReleases(t)
	b := open(t, d)
	_, page := b.get("/ui/stacks/shop/values")
	contains(t, page, `name="variable.MAIL"`, "needed by the newest commit")
	plan, _ := b.confirm("/ui/stacks/shop/port", url.Values{"port": {"25"}})
	contains(t, plan, "can connect to the port 25")
	contains(t, d.sent(t, "POST /skep/stacks/shop/seal"), `"Ports":[25]`)
	d.sent(t, "POST /skep/stacks/shop/redeploy") // the stack may have been rolled back since the commit failed
}

func TestAReaderGetsReleasesWithoutRemedies(t *testing.T) {
	d := swarmWithReleases(t)
	d.answers["/skep/access/self"] = `{"Role":"read"}`
	_, page := open(t, d).get("/ui/stacks/shop/releases")
	contains(t, page, "Migrate", ">live<")
	omits(t, page, "Set it", "Allow the port", "/values")
}
