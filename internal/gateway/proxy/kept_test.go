package proxy

import (
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// awaitKept returns what the daemon gets about the request of an answer.
func (f *fixture) awaitKept(a answer) (r feed.KeptRequest) {
	f.Helper()
	f.await("the kept request", func() (kept bool) {
		found, _ := f.kept.Load(a.Header.Get(feed.RequestIDHeader))
		r, kept = found.(feed.KeptRequest)
		return kept
	})

	return r
}

func TestTheTaskAndTheClientGetTheSameID(t *testing.T) {
	f := start(t, plainSite, echo)

	seen := map[string]bool{}
	for sent, stays := range map[string]bool{"Other: 1": false, "X-Request-Id: $(reboot)": false, "X-Request-Id: lb-17": true} {
		a := f.get("http://a.test/", sent)
		id := a.Header.Get(feed.RequestIDHeader)
		if id == "" || seen[id] || id != a.Header.Get("Got-"+feed.RequestIDHeader) || strings.HasSuffix(sent, id) != stays {
			t.Errorf("with %q: %v", sent, a.Header)
		}
		seen[id] = true
	}
}

func TestARequestWithoutAnAnswerIsKeptWithAReasonThatTheVisitorDoesNotSee(t *testing.T) {
	f := start(t, plainSite, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/" {
			panic(http.ErrAbortHandler)
		}
	})

	good, a := f.get("http://a.test/"), f.get("http://a.test/files/Zk39xQ2mLp?key=hunter2")
	id := a.Header.Get(feed.RequestIDHeader)
	if want := "Bad Gateway\nRequest id: " + id + "\n"; a.body != want {
		t.Errorf("the page is %q, want %q", a.body, want)
	}

	if r := f.awaitKept(a); r.Path != "/files/*" || r.Status != http.StatusBadGateway || r.Task == "" || !strings.Contains(r.Reason, "closed") {
		t.Errorf("kept %+v", r)
	}
	if _, kept := f.kept.Load(good.Header.Get(feed.RequestIDHeader)); kept {
		t.Error("a request that has worked is kept")
	}
}
