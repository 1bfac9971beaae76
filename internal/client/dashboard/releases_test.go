package dashboard

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// swarmWithReleases has a commit that served, one with a migration that was rolled back, and one that lacks settings.
func swarmWithReleases() *daemon {
	d := swarmThatFollows()
	d.answers[pathFollows] = `[{"Stack":"shop","Follow":{},"Runs":[
		{"ID":"r1","Commit":"aaa","Subject":"Open","Outcome":"served","Revision":1,"Queued":"2026-01-01T00:00:00Z"},
		{"ID":"r2","Commit":"bbb","Subject":"Migrate","Outcome":"failed","Revision":2,"Reason":"it crashed","Queued":"2026-01-02T00:00:00Z"},
		{"ID":"r3","Commit":"ccc","Subject":"Mail","Outcome":"failed","Reason":"run 'skep stack set'","Queued":"2026-01-04T00:00:00Z","Obstacles":[
			{"Text":"MAIL is not set","Needs":"variable","Subject":"MAIL"},{"Text":"port 25","Needs":"port","Subject":"25"}]}]}]`
	d.answers[pathStacks] = `[{"Name":"shop","Revision":3,"Outcome":"served","Commit":"aaa","History":[{"Revision":1,"Outcome":"served"},
		{"Revision":2,"Outcome":"failed","Service":"shop_web","TaskID":"t9","Progress":{"Planned":true,"Backups":["b1"]}},
		{"Revision":3,"Outcome":"served","BackTo":1,"Commit":"aaa","Started":"2026-01-03T00:00:00Z","Progress":{"Planned":true}}]}]`
	d.answers["/tasks/t9"] = `{"ID":"t9","Spec":{"ContainerSpec":{"TTY":true}},"Status":{"State":"failed","ContainerStatus":{"ContainerID":"c9"}}}`
	d.answers["/tasks/t9/logs"] = "no <column>\n"
	return d
}

func TestRunsAndRevisionsAreOneList(t *testing.T) {
	page := open(t, swarmWithReleases()).await("/ui/stacks/shop/releases", "no &lt;column&gt;")
	rows := strings.Split(page, "\n<li id=")[1:]
	if len(rows) != 4 || strings.Count(page, ">live<") != 1 {
		t.Fatalf("want four releases, of which one is live:\n%s", page)
	}
	contains(t, rows[0], "MAIL is not set", "Set it", "Allow the port")
	omits(t, rows[0], "skep stack set")
	contains(t, rows[1], "Back to revision 1: Open", ">live<", "/rollback-data", `name="revision" value="1"`)
	contains(t, rows[3], `/rollback"`, "/rollback-data")
	if omits(t, rows[2], "/rollback"); strings.Index(rows[2], "no &lt;column") > strings.Index(rows[2], "it crashed") {
		t.Error("the program's own lines are not first")
	}
}

func TestAReleaseThatAnswersWithErrorsShowsThoseOfItsServices(t *testing.T) {
	d := swarmWithReleases()
	d.answers[pathStacks] = strings.Replace(d.answers[pathStacks], `"Service":"shop_web","TaskID":"t9"`, `"Ended":"2026-01-03T00:00:00Z"`, 1)
	for _, line := range []string{"2026-01-02T00:00:00.000000000Z no template\n", "2026-01-04T00:00:00.000000000Z later\n"} {
		d.answers["/services/s1/logs"] += "\x02\x00\x00\x00\x00\x00\x00" + string(rune(len(line))) + line
	}
	omits(t, open(t, d).await("/ui/stacks/shop/releases", "web | no template"), "later")
}

func TestARunWithoutAChangeLeavesTheRowOfARollback(t *testing.T) {
	a := application{Git: gitStatus{skepapi.GitStatus{Runs: []cluster.GitRun{{Revision: 2, Subject: "Open"}}}}}
	a.Deploys.Deploy = cluster.Deploy{Revision: 2, BackTo: 1, Outcome: cluster.OutcomeServed}
	got := releasesOf(a, []deploy.Revision{{Number: 2, Deploy: a.Deploys.Deploy}})
	if !slices.ContainsFunc(got, func(r release) bool { return r.Live && r.Run == nil && strings.HasPrefix(r.Title, "Back to") }) {
		t.Errorf("%+v", got)
	}
}

func TestAfterTwoFailedMigrationsTheUserChoosesTheData(t *testing.T) {
	failed := func(n int) deploy.Revision {
		d := cluster.Deploy{Revision: n, Outcome: cluster.OutcomeFailed, Progress: cluster.DeployProgress{Planned: true, Backups: []string{"b"}}}
		return deploy.Revision{Number: n, Deploy: d, Labels: map[string]string{labels.StackOutcome: labels.OutcomeFailed}}
	}
	served := func(n, backTo int) deploy.Revision {
		return deploy.Revision{Number: n, Deploy: cluster.Deploy{Revision: n, Outcome: cluster.OutcomeServed, BackTo: backTo}}
	}
	revisions, a := []deploy.Revision{served(5, 3), failed(4), served(3, 1), failed(2), served(1, 0)}, application{}
	for _, r := range slices.Backward(revisions) {
		a.Deploys.History = append(a.Deploys.History, r.Deploy)
	}
	if got := releasesOf(a, revisions); len(got[0].Back) > 0 || len(got[2].Back) != 2 || len(got[4].Back) != 2 {
		t.Errorf("the live release offers %v, revision 3 %v, and revision 1 %v", got[0].Back, got[2].Back, got[4].Back)
	}
}

func TestAValueCanGoToTheCommitThatFailed(t *testing.T) {
	d := swarmWithReleases()
	b := open(t, d)
	_, page := b.get("/ui/stacks/shop/values")
	contains(t, page, "Try the failed commit again with it: Mail")
	b.confirm("/ui/stacks/shop/values", filled(page, "variables", "C=1", "newest", "yes"))
	d.sent(t, "POST /skep/stacks/shop/redeploy")
}

func TestAFindingLeadsToItsRemedy(t *testing.T) {
	d := swarmWithReleases()
	b := open(t, d)
	_, page := b.get("/ui/stacks/shop/values")
	contains(t, page, `name="variable.MAIL"`, "needed by the newest commit")
	plan, _ := b.confirm("/ui/stacks/shop/port", url.Values{"port": {"25"}})
	contains(t, plan, "can connect to the port 25")
	contains(t, d.sent(t, "POST /skep/stacks/shop/seal"), `"Ports":[25]`)
	d.sent(t, "POST /skep/stacks/shop/redeploy") // the stack may have been rolled back since the commit failed
}

func TestAReaderGetsReleasesWithoutRemedies(t *testing.T) {
	d := swarmWithReleases()
	d.answers["/skep/access/self"] = `{"Role":"read"}`
	_, page := open(t, d).get("/ui/stacks/shop/releases")
	contains(t, page, "Migrate", ">live<")
	omits(t, page, "Set it", "Allow the port", "/values")
}
