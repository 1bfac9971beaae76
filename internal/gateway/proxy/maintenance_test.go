package proxy

import (
	"errors"
	"io"
	"net/http"
	"os"
	"testing"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

const ownPage = "<h1>Back at noon</h1>"

func inMaintenance(s feed.Service, page string) feed.Service {
	s.Maintenance = feed.Maintenance{On: true, Page: page}
	return s
}

// checkPage checks that an answer is a maintenance page.
func (f *fixture) checkPage(a answer, page string, headers ...string) {
	f.Helper()
	f.check(a, http.StatusServiceUnavailable, "", headers...)
	if a.body != page {
		f.Errorf("got the page %.200q, want %.200q", a.body, page)
	}
}

func TestMaintenanceAnswersInPlaceOfTheTasks(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	web := f.service("web", plainSite, f.task(says("shop")))
	other := f.service("other", "skep.http.host=b.test\nskep.http.tls=off", f.task(says("blog")))
	f.set(inMaintenance(web, ""), other)

	f.checkPage(f.get("http://a.test/"), plainMaintenancePage, "Retry-After: 60", "Cache-Control: no-store", feed.RefusedHeader+": ")
	f.checkPage(f.get("http://a.test/", "User-Agent: "+feed.CheckAgent), plainMaintenancePage, feed.RefusedHeader+": 1")
	f.check(f.get("http://a.test/.well-known/acme-challenge/token"), 200, "proof")
	f.check(f.get("http://b.test/"), 200, "blog")

	f.set(inMaintenance(web, ownPage))
	f.checkPage(f.get("http://a.test/cart"), ownPage)

	for _, s := range f.g.table.Load().services {
		if s.id == "web" && s.began.Load()+s.stats.classes[4].Load() != 0 {
			t.Error("the requests count as load or as failures")
		}
	}

	f.set(web)
	f.check(f.get("http://a.test/"), 200, "shop")
}

func TestNoMiddlewareLetsAMaintenancePageRunScripts(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	labels := using("headers.contentsecuritypolicy=default-src *\nm.m.headers.customresponseheaders.X-Team=shop")
	f.set(inMaintenance(f.service("web", labels), ownPage))

	f.checkPage(f.get("http://a.test/"), ownPage, "Content-Security-Policy: "+maintenancePolicy, "X-Team: shop")
}

func TestAPrivateSiteKeepsItsMaintenancePageFromStrangers(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.set(inMaintenance(f.service("web", plainSite+"skep.http.sources=10.9.9.9/32"), ownPage))
	f.check(f.get("http://a.test/"), 403, "")

	auth := f.service("auth", "skep.http.port="+f.taskPort())
	f.set(auth, inMaintenance(f.service("web", authLabels("http://auth:"+f.taskPort())), ownPage))
	f.checkPage(f.get("http://a.test/"), plainMaintenancePage)
}

func TestMaintenanceCoversTheRoutersOfOtherServices(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	back := f.service("back", "traefik.enable=true\nr.back.rule=Host('b.test')\ns.back.loadbalancer.server.port="+f.taskPort(), f.task(says("back")))
	f.set(back, f.service("front", "traefik.enable=true\nr.front.rule=Host('a.test')\nr.front.service=back"))
	f.check(f.get("http://a.test/"), 200, "back")

	f.set(inMaintenance(back, ownPage))
	f.checkPage(f.get("http://a.test/"), ownPage)
}

func TestMaintenanceAnswersTheRequestsThatWait(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	web := f.service("web", plainSite)
	f.set(web)
	held := f.getLater("http://a.test/")
	f.await("a waiting request", func() bool { return f.g.waiting.Load() == 1 })

	f.set(inMaintenance(web, ownPage))
	f.checkPage(<-held, ownPage)
}

func TestMaintenanceEndsStreams(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	web := f.service("web", plainSite, f.task(echoAfterEOF))
	f.set(web)
	tunnel := f.connect()
	f.check(tunnel.send(rawUpgrade), 101, "")

	f.set(inMaintenance(web, ""))
	if _, err := io.ReadAll(tunnel.reader); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the stream stays open")
	}

	f.set(web)
	if err := f.g.table.Load().services[0].maintenance.Load().streams.Err(); err != nil {
		t.Error("streams are still ended after the maintenance")
	}
}
