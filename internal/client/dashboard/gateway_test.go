package dashboard

import (
	"net/url"
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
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

func TestAServiceHasItsRequests(t *testing.T) {
	_, page := open(t, swarmWithGateway()).get("/ui/services/s1")
	contains(t, page, "400 in the last hour, 10 with status 5xx, 95 % in ≤\u00a02.5\u00a0s")
}

func TestTheFormForHTTPSCreatesTheGateway(t *testing.T) {
	d := swarmOfTwo()
	b := open(t, d)
	_, page := b.get("/ui/https")
	for want, fields := range map[string][]string{
		"refuses addresses at example.com": {"email", "me@example.com"}, "certificates in PEM": {"ca", "none"},
		"choose either": {"local", "yes", "directory", "https://ca.test"},
	} {
		_, answer := b.send("/ui/https", filled(page, fields...))
		contains(t, answer, want)
	}
	b.confirm("/ui/https", filled(page, "email", "me@shop.test", "domain", "*.Apps.test", "directory", "https://ca.test/dir"))
	contains(t, d.sent(t, "POST /services/create"), `"Name":"`+cluster.GatewayService, `"skep.gateway.domain":"apps.test"`, "me@shop.test", "https://ca.test/dir")
}
