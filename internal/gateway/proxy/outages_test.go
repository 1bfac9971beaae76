package proxy

import (
	"io"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

func TestOutagesAreFoundWithoutARequest(t *testing.T) {
	f := start(t, plainSite, echo, func(g *Gateway) { g.bounds.wait = 0 })
	wrong, sick := f.silentTask(), f.task(http.NotFound)
	f.set(f.service("wrong", "skep.http.host=b.test", wrong),
		f.service("half", "skep.http.host=c.test", f.silentTask(), f.task(echo)),
		f.service("sick", "r.a.rule=Host('d.test')\ns.s.loadbalancer.healthcheck.path=/up", sick),
		f.service("redirects", using("redirectregex.regex=.*", "redirectregex.replacement=http://b.test/"), f.silentTask()))
	finds := func(want ...feed.Outage) func() bool {
		return func() bool {
			got := f.g.findOutages(t.Context())
			slices.SortFunc(got, func(a, b feed.Outage) int { return strings.Compare(a.Service, b.Service) })
			return slices.Equal(got, want)
		}
	}
	unhealthy := feed.Outage{Service: "sick", Task: sick.Task, Port: f.port, Check: "status 404"}
	f.await("two outages", finds(unhealthy, feed.Outage{Service: "wrong", Task: wrong.Task, Port: f.port, Refused: true}))
	f.serveOn(f.listenAs(wrong), &http.Server{Handler: says("late")})
	f.await("one outage", finds(unhealthy))
}

func TestRequestsStopWaitingForATaskThatNeverListened(t *testing.T) {
	f := start(t, plainSite, echo, func(g *Gateway) { g.bounds.wait = time.Hour })
	task := f.silentTask()
	f.set(f.service("web", plainSite, task))
	for _, p := range f.g.table.Load().pools {
		p.members.Load().backends[0].added = time.Now().Add(-3 * time.Hour)
	}
	if r := f.awaitKept(f.get("http://a.test/")); r.Status != 503 || !strings.Contains(r.Reason, "no connections on port "+f.taskPort()) {
		t.Errorf("%+v", r)
	}
	f.serveOn(f.listenAs(task), &http.Server{Handler: says("late")})
	f.await("the task", func() bool { return f.get("http://a.test/").body == "late" })
}

func TestEarlyHintsReachTheClient(t *testing.T) {
	f := start(t, plainSite, echo)
	task := f.task(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Link", "</a.css>; rel=preload")
		w.Header().Set("Set-Cookie", "skep-session=forged")
		w.WriteHeader(http.StatusEarlyHints)
		clear(w.Header())
		io.WriteString(w, "page")
	})
	for _, scheme := range []string{"http", "h2c"} {
		f.set(f.service("web", "r.a.rule=Host('a.test')\nskep.http.scheme="+scheme, task))
		for _, url := range []string{"http://a.test/", "https://a.test/"} {
			var hints []string
			ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{Got1xxResponse: func(_ int, h textproto.MIMEHeader) error {
				hints = append(hints, h.Get("Link")+h.Get("Set-Cookie"))
				return nil
			}})
			f.check(readAnswer(f.client.Do(must(http.NewRequestWithContext(ctx, "GET", url, nil)))), 200, "page", "Link: ")
			if !slices.Equal(hints, []string{"</a.css>; rel=preload"}) {
				t.Errorf("%s to %s: hints %q", url, scheme, hints)
			}
		}
	}
}
