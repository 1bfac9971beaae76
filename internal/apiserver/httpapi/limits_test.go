package httpapi

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
)

// TestWaitingAnswersKeepTheirSlot: an answer that waits for memory is in memory already, so only the slots limit how many
// there are.
func TestWaitingAnswersKeepTheirSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, slots := newLimiter(), make(chan struct{}, listsAtOnce)
		for range 4 {
			if _, err := l.unread.Take(t.Context(), l.unread.Max/4, func() {}); err != nil {
				t.Fatal(err)
			}
		}
		e := &exchange{route: &route{class: listing}, limiter: l, ctl: http.NewResponseController(httptest.NewRecorder())}
		if err := e.admit(t.Context(), slots); err != nil {
			t.Fatal(err)
		}
		client, conn := io.Pipe()
		defer client.Close()
		go e.write(httptest.NewRequest(http.MethodGet, "/containers/json", nil), conn, make([]byte, 2*freeBytes))
		if synctest.Wait(); len(slots) != 1 {
			t.Error("another list can be made while the answer waits for memory")
		}
		if client.Read(make([]byte, 1)); len(slots) != 0 {
			t.Error("a client that reads slowly delays other lists")
		}
	})
}
