package dashboard

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/errs"
)

// firstWrite is a browser that leaves as soon as it gets a part of a stream.
type firstWrite struct {
	*httptest.ResponseRecorder
	leave context.CancelFunc
}

func (w firstWrite) Flush() { w.leave() }

func TestAnOpenPageStaysWhileTheDaemonRestarts(t *testing.T) {
	api, err := client.New(client.WithHost("tcp://127.0.0.1:1"), client.WithAPIVersion("1.52"))
	if err != nil {
		t.Fatal(err)
	}

	for what, failure := range map[string]error{"no daemon": nil, "no state": errs.Unavailablef("this manager is starting")} {
		h := New(Config{
			Authenticate: func(*http.Request) (Session, error) { return Session{API: api}, failure }, Log: slog.New(slog.DiscardHandler),
		})

		ctx, leave := context.WithCancel(t.Context())
		r := httptest.NewRequestWithContext(ctx, "GET", "/ui/access", nil)
		r.Header.Set("Accept", "text/event-stream")
		w := firstWrite{httptest.NewRecorder(), leave}
		h.ServeHTTP(w, r)
		leave()

		if w.Code != http.StatusOK || w.Header().Get("Content-Type") != "text/event-stream" || w.Body.Len() > 0 {
			t.Errorf("%s: status %d with %.200q, want an empty stream", what, w.Code, w.Body)
		}
	}
}
