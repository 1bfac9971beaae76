package proxy

import (
	"errors"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"sync"
)

// maxInformational bounds the responses with a status 1xx that may precede a task's final one.
const maxInformational = 16

// sendHints passes on Link and Content-Security-Policy of a response 103 Early Hints. It drops the other headers,
// because they have not passed the middlewares.
func (x *exchange) sendHints(hints http.Header) {
	if hints["Link"] == nil || !x.ProtoAtLeast(1, 1) {
		return
	}
	h := x.w.Header()
	final := maps.Clone(h)
	clear(h)
	for _, name := range [...]string{"Link", "Content-Security-Policy"} {
		if values := hints[name]; values != nil {
			h[name] = values
		}
	}
	x.w.WriteHeader(http.StatusEarlyHints)
	clear(h)
	maps.Copy(h, final)
}

// sendWithHints is backend.send that also passes on Early Hints. It is only for requests without a body: with one,
// net/http may be writing 100 Continue to the client at the same time.
func (x *exchange) sendWithHints(b *backend, req *http.Request, h2c bool) (*http.Response, error) {
	var mu sync.Mutex // the transport calls from its own goroutine, also after a request is cancelled
	left := maxInformational
	defer func() {
		mu.Lock()
		defer mu.Unlock()
		left = 0 // later callbacks must not write to the client
	}()
	trace := &httptrace.ClientTrace{Got1xxResponse: func(status int, h textproto.MIMEHeader) error {
		mu.Lock()
		defer mu.Unlock()
		if left--; left < 0 {
			return errors.New("too many informational responses")
		}
		if status == http.StatusEarlyHints {
			x.sendHints(http.Header(h))
		}
		return nil
	}}
	return b.send(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)), h2c)
}
