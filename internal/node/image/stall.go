package image

import (
	"fmt"
	"io"
	"net/http"
	"time"
)

// stallTime is how long a registry may send nothing in the middle of a response.
const stallTime = 30 * time.Second

// stallTransport ends responses whose bodies stall. The transports of containerd only limit the wait for the header.
type stallTransport struct {
	http.RoundTripper
	limit time.Duration
}

// RoundTrip implements http.RoundTripper.
func (t stallTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.RoundTripper.RoundTrip(req)
	if err == nil {
		resp.Body = stallBody{resp.Body, t.limit}
	}
	return resp, err
}

type stallBody struct {
	io.ReadCloser
	limit time.Duration
}

func (b stallBody) Read(p []byte) (int, error) {
	timer := time.AfterFunc(b.limit, func() { b.Close() }) // ends the read
	n, err := b.ReadCloser.Read(p)
	if !timer.Stop() {
		return n, stallError(b.limit)
	}
	return n, err
}

// stallError is the error of a body that has stalled for so long. It is a temporary net.Error, so that BuildKit
// retries too.
type stallError time.Duration

func (e stallError) Error() string {
	return fmt.Sprintf("the registry has sent nothing for %v", time.Duration(e))
}

// Timeout implements net.Error.
func (stallError) Timeout() bool { return true }

// Temporary implements net.Error.
func (stallError) Temporary() bool { return true }
