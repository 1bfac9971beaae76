package dashboard

import (
	"strings"
	"testing"
)

func TestPagesFilterTheListOfProblems(t *testing.T) {
	d := swarmWithGateway()
	d.answers[pathProblemList] = `[
		{"Kind":"disk-full","NodeID":"n1","Severity":"error","Title":"The disk is full","Reason":"0 B are left"},
		{"Kind":"site","ServiceID":"s1","Severity":"error","Title":"Requests fail","Reason":"<9> of 9","Cause":"disk-full/n1"},
		{"Kind":"backup","ServiceID":"s1","Severity":"warning","Title":"No backup","Reason":"it is overdue"}]`
	d.answers["/doctor"] = `[{"Level":"error","Text":"repeated","Condition":"disk-full"},{"Level":"warning","Text":"no time server"}]`
	d.answers[pathAlerts] = `{"Alerts":[{"State":"firing","Cause":"shop","CauseKind":"deploy"}]}`
	b := open(t, d)
	page := b.await("/ui/services", "no time server")
	contains(t, page, "3 problems", "Leads to:", "1 service needs attention", "&lt;9&gt; of 9; it is overdue")
	omits(t, page, "repeated", "heartbeat failure")
	for path, want := range map[string]string{"nodes": "0 B are left", "hostnames": "Requests fail", "alerts": "with deploy shop"} {
		_, page = b.get("/ui/" + path)
		contains(t, page, want)
		omits(t, page, "No backup")
	}
}

func TestAReasonIsSetApartFromTheTitleOfItsProblem(t *testing.T) {
	_, page := open(t, swarmOfTwo()).get("/ui/stacks")
	contains(t, page, "is down</a></strong>: heartbeat failure")
}

func TestAnExplanationHasNoNumberOfARule(t *testing.T) {
	if got := explain("service db publishes the port 80, which the seal must have (rule 6).").Text; strings.Contains(got, "rule") {
		t.Errorf("got %q", got)
	}
}
