package dashboard

import (
	"net/http"
	"net/url"
	"slices"
	"testing"
)

// swarmWithGateway serves web at three addresses, of which one has no certificate.
func swarmWithGateway() *daemon {
	d := swarmOfTwo()
	d.setWeb(`"Labels":{`, `"Labels":{"skep.http.host":"shop.test",`)
	d.answers[pathGateway] = `{"Enabled":true,"CountsRequests":true,"Settings":{"Format":1},
		"Nodes":[{"Name":"manager1","State":"running"},{"Name":"worker1","State":"failed","Message":"port 443 is in use"}],
		"Services":[{"ID":"s1","Name":"shop_web","URLs":[
			{"URL":"https://shop.test","Certificate":{"Issuer":"R3","Expires":"2031-02-03T00:00:00Z"}},
			{"URL":"https://www.shop.test/a","Certificate":{"Error":"no <DNS> record"}}, {"URL":"http://~^.+$"}],
			"Requests":{"Hour":{"Count":400,"ServerErrors":10,"Median":5000000,"P95":2500000000,"P99":-30000000000},"Recent":{"Count":77}}}]}`
	return d
}

func TestHostNamesHaveTheirCertificates(t *testing.T) {
	d := swarmWithGateway()
	b := open(t, d)
	_, page := b.get("/ui/services")
	contains(t, page, `href="https://shop.test"`)
	_, page = b.get("/ui/hostnames")
	contains(t, page, "1 of 2 nodes", "port 443 is in use", "until 2031-02-03", "no &lt;DNS&gt; record", `name="name" value="www.shop.test"`)
	omits(t, page, `href="http://~`)

	_, answer := b.confirm("/ui/hostnames/retry", url.Values{"name": {"www.shop.test"}})
	contains(t, answer, "no failed order for www.shop.test")
	if got := d.changed(); !slices.Equal(got, []string{"POST /skep/gateway/retry www.shop.test"}) {
		t.Errorf("changes = %q", got)
	}
}

func TestRequestsHaveErrorsAndLatency(t *testing.T) {
	b := open(t, swarmWithGateway())
	_, page := b.get("/ui/requests")
	contains(t, page, ">400<", "10 (2.5\u00a0%)", "≤\u00a05\u00a0ms", "≤\u00a02.5\u00a0s", "&gt;\u00a030\u00a0s")
	_, page = b.get("/ui/requests?period=recent")
	contains(t, page, ">77<")
	_, page = b.get("/ui/services/s1")
	contains(t, page, "400 in the last hour")
}

func TestPagesSayThatTheDaemonIsTooOld(t *testing.T) {
	d := swarmOfTwo()
	d.answers[pathGateway] = `{"Enabled":true}`
	delete(d.answers, pathBackups)
	b := open(t, d)
	for _, path := range []string{"/ui/requests", "/ui/backups"} {
		code, page := b.get(path)
		if contains(t, page, "needs a newer skep"); code != http.StatusNotImplemented {
			t.Errorf("%s: status %d", path, code)
		}
	}
	b.await("/ui/nodes", "The disks are not known: the manager needs a newer skep")
}
