package dashboard

import (
	"net/url"
	"slices"
	"strings"
	"testing"
)

func swarmWithAlerts() *daemon {
	d := swarmOfTwo()
	d.answers[pathAlerts] = `{"Receivers":1,"Mutes":[{"ID":"m1","Target":"stack/blog","Stack":"blog"}],"Alerts":[
		{"Kind":"replicas","Name":"shop_web","ServiceID":"s1","Title":"Service shop_web lacks replicas","Reason":"<exit 3>","State":"firing"},
		{"Kind":"node","Name":"worker1","NodeID":"n2","Title":"Node worker1 is down","State":"resolved"}]}`
	d.answers[pathReceivers] = `[{"Name":"phone","Type":"ntfy","Server":"https://ntfy.test","Err":"it answers with 500"}]`
	return d
}

func TestAlertsAreListedAndMuted(t *testing.T) {
	d := swarmWithAlerts()
	b := open(t, d)
	page := b.await("/ui/alerts", `"Firing alerts">1<`)
	contains(t, page, "&lt;exit 3&gt;", `value="service/shop_web"`, "1 resolved", `value="stack/blog"`)
	omits(t, page, `value="node/worker1"`)
	b.confirm("/ui/alerts/mute", url.Values{"target": {"service/shop_web"}, "for": {"1h"}})
	b.confirm("/ui/alerts/mute", url.Values{"target": {"stack/blog"}})
	want := []string{
		`POST /skep/alerts/mute {"Target":"service/shop_web","For":3600000000000}`, `POST /skep/alerts/mute {"Target":"stack/blog","For":0}`,
	}
	if got := d.changed(); !slices.Equal(got, want) {
		t.Errorf("changes = %q", got)
	}
}

func TestOnlyAdminsGetTheReceivers(t *testing.T) {
	d := swarmWithAlerts()
	b := open(t, d)
	_, page := b.get("/ui/alerts")
	contains(t, page, "ntfy at https://ntfy.test", "it answers with 500")
	d.set("/skep/access/self", `{"Role":"operate"}`)
	b.renew()
	_, page = b.get("/ui/alerts")
	omits(t, page, "ntfy.test")
}

func TestAnAlertWhoseProblemIsGoneGivesNoAdvice(t *testing.T) {
	d := swarmOfTwo()
	d.answers[pathAlerts] = `{"Alerts":[{"State":"firing","Kind":"node","NodeID":"n2","Title":"Node worker1 is down","Advice":"Start the host."}]}`
	_, page := open(t, d).get("/ui/alerts")
	contains(t, page, "Start the host")

	d.set(pathAlerts, strings.Replace(d.answers[pathAlerts], "firing", "recovering", 1))
	_, page = open(t, d).get("/ui/alerts")
	contains(t, page, "The problem is gone")
	omits(t, page, "Start the host")
}

func TestTheListOfStacksSaysWhatIsMuted(t *testing.T) {
	d := swarmOfTwo()
	d.answers[pathAlerts] = `{"Mutes":[{"Stack":"shop","Until":"2100-01-01T00:00:00Z"}]}`
	_, page := open(t, d).get("/ui/stacks")
	contains(t, page, ">muted<")
	omits(t, page, "All alerts are muted")

	d.set(pathAlerts, `{"Mutes":[{"Until":"2100-01-01T00:00:00Z"}]}`)
	_, page = open(t, d).get("/ui/stacks")
	contains(t, page, "All alerts are muted until", "2100-01-01")
}
