package dashboard

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestTheFirstPageHasTheApplications(t *testing.T) {
	d := swarmWithGateway()
	d.answers[pathProblemList] = `[{"Condition":"commit","Stack":"shop","Severity":"error","Title":"A <commit> failed"}]`
	starting := &cluster.Revision{Number: 2, Phase: cluster.Starting, Applied: true, ConfigID: "f2"}
	d.answers[pathFollows] = `[{"Stack":"shop","Follow":{}}]`
	d.setHistory(cluster.History{ofCommit(served(1, "f1"), "c0ffee", "<b>Open"), ofCommit(starting, "bad", "Break")})
	d.answers["/skep/figures"] = `{"Series":[{"Service":"shop_web","Requests":[null,30],"Failed":[null,2],"Seconds":[null,1]},
		{"Service":"shop_web","Requests":[5,7],"Failed":[0,1],"Seconds":[1,1]},{"Service":"other","Requests":[9,9],"Seconds":[1,1]}]}`
	d.answers["/skep/volumes"] = `[{"Kept":true,"Services":["shop_web"],"LastBackup":"2026-03-04T00:00:00Z"},
		{"Kept":true,"Services":["shop_web"],"LastBackup":"2026-01-02T00:00:00Z"},{"Kept":true,"Services":["other"]}]`
	b := open(t, d)
	page := b.await("/ui/stacks", "42 requests") + b.await("/ui/stacks", "2026-01-02")
	contains(t, page, ">3 failed<", `href="https://shop.test"`, "&lt;b&gt;Open", ">deploying<", "A &lt;commit&gt; failed", "Add a target")
	omits(t, page, "Break", "2026-03-04", "Deploy from git", `id="problems"`)
}

func TestOnlyAnAdminGetsTheNextSteps(t *testing.T) {
	for role, want := range map[string]bool{"admin": true, "operate": false} {
		d := swarmOfTwo()
		d.answers["/services"], d.answers["/skep/access/self"] = "[]", `{"Role":"`+role+`"}`
		if _, page := open(t, d).get("/ui/stacks"); strings.Contains(page, "Turn on HTTPS") != want {
			t.Errorf("%s gets the steps: %v", role, !want)
		}
	}
}

func TestTheResponseTimeOfAnApplicationIsWeightedByRequests(t *testing.T) {
	d := swarmOfTwo()
	d.answers["/skep/figures"] = `{"Step":60,"Series":[{"Requests":[0,30],"Seconds":[0,1],"Memory":[4,null]},
		{"Requests":[null,10],"Seconds":[null,5],"Memory":[3,null]}]}`
	d.answers["/skep/timeline"] = `[{"Kind":"deploy","Title":"Deploy"},{"Kind":"leader","Title":"Leader"}]`
	_, answer := open(t, d).get("/ui/figures?stack=shop")
	contains(t, answer, `"Requests":[0,40]`, `"Seconds":[null,2]`, `"Memory":[7,null]`, `"Title":"Deploy"`)
	omits(t, answer, "Leader")
}

func TestAdviceForTheCommandLineIsSetApart(t *testing.T) {
	for message, want := range map[string]explanation{
		"Error response from daemon: it failed":          {Text: "it failed"},
		"it failed. Run 'skep a'. Or 'skep b'\nso it is": {"it failed.\nso it is", "Run 'skep a'. Or 'skep b'"},
		"data changed. 'skep a' undoes it; rolled back":  {"data changed; rolled back", "'skep a' undoes it"},
		"only 'skep a' can do this\nthen run: skep b":    {"only 'skep a' can do this", "then run: skep b"},
		"no node; see 'skep a'; no task: see `skep b`":   {"no node; no task", "see 'skep a'\nsee `skep b`"},
		"\nSee 'skep a'.": {"", "See 'skep a'."},
	} {
		if got := explain(message); got != want {
			t.Errorf("%q: got %q, want %q", message, got, want)
		}
	}
}

func TestTheLiveRevisionIsTheOneThatVisitorsGet(t *testing.T) {
	for name, c := range map[string]struct {
		second cluster.Revision
		want   int
	}{
		"refused":      {cluster.Revision{Phase: cluster.Failed}, 1},
		"checked":      {cluster.Revision{Phase: cluster.Checking, Applied: true}, 1},
		"being undone": {cluster.Revision{Phase: cluster.Failed, Applied: true, RolledBackBy: 3}, 1},
		"not undone":   {cluster.Revision{Phase: cluster.Failed, Applied: true}, 2},
		"watched":      {cluster.Revision{Phase: cluster.Monitoring, Applied: true}, 2},
	} {
		c.second.Number = 2
		if live := liveRevision(cluster.History{served(1, "f1"), &c.second}).Number; live != c.want {
			t.Errorf("%s: revision %d is live", name, live)
		}
	}

	if liveRevision(cluster.History{{Number: 1, Phase: cluster.Failed, Applied: true}}).Number != 0 {
		t.Error("a stack that has never served has a live revision")
	}
}

func TestAnInstantOfTheTimelineLeadsToTheLogsAfterIt(t *testing.T) {
	d := swarmWithGateway()
	d.answers["/skep/timeline"] = `[{"Kind":"deploy","Stack":"shop","Title":"Update","Time":"2026-01-02T03:00:00Z","Ended":"2026-01-02T03:00:00Z"}]`
	contains(t, open(t, d).await("/ui/stacks/shop", "What has happened"), "until=2026-01-02T04")
}

func TestAClientWhoseOnlyStackFollowsGitIsOfferedNoOther(t *testing.T) {
	for follows, want := range map[string]bool{`[]`: true, `[{"Stack":"blog","Follow":{}}]`: false} {
		d := swarmOfTwo()
		d.answers["/skep/access/self"], d.answers[pathFollows] = `{"Role":"deploy","Stacks":["blog"]}`, follows
		if _, page := open(t, d).get("/ui/stacks"); strings.Contains(page, "Deploy a Compose file") != want {
			t.Errorf("with %s, the offer is there: %v", follows, !want)
		}
	}
}
