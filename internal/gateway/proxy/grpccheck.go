package proxy

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/gatewayapi/visit"
)

const (
	// grpcHealthPath is the method of gRPC's health protocol. A server that lacks it still answers in gRPC.
	grpcHealthPath = "/grpc.health.v1.Health/Check"
	grpcCallTime   = 3 * time.Second
	// A message is a flag, a length of four bytes, and the fields. In the answer, field 1 has the value 1, SERVING.
	grpcEmptyMessage, grpcServing = "\x00\x00\x00\x00\x00", "\x00\x00\x00\x00\x02\x08\x01"
)

// grpcRefusals are the codes with which a working server may refuse the call: NOT_FOUND, PERMISSION_DENIED,
// RESOURCE_EXHAUSTED, UNIMPLEMENTED and UNAUTHENTICATED.
var grpcRefusals = []string{"5", "7", "8", "12", "16"}

// mayBeGRPC reports whether a task has treated a GET as servers of gRPC do. They close the connection or refuse the
// request, and Kestrel answers HTTP/1.1 with status 400.
func mayBeGRPC(first visit.Response) bool {
	refusals := []int{
		http.StatusBadRequest, http.StatusMethodNotAllowed, http.StatusUnsupportedMediaType,
		http.StatusHTTPVersionNotSupported,
	}

	return first.End == feed.VisitUnanswered || slices.Contains(refusals, first.Status) || isGRPC(first.Header)
}

// callGRPC asks a task for its health, in the way in which the calls of visitors reach it. It returns the status for a
// feed.Visit, or 0 if the task does not speak gRPC.
func callGRPC(ctx context.Context, b *backend, location string) int {
	ctx, cancel := context.WithTimeout(ctx, grpcCallTime)
	defer cancel()

	site, err := url.Parse(location)
	if err != nil {
		return 0
	}
	req := &http.Request{
		Method: http.MethodPost, Host: site.Host, URL: &url.URL{Path: grpcHealthPath},
		Header: http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}, "User-Agent": {feed.CheckAgent}},
		Body:   io.NopCloser(bytes.NewBufferString(grpcEmptyMessage)),
	}

	resp, err := b.send(req.WithContext(ctx), true /* h2c */)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()

	message, err := io.ReadAll(io.LimitReader(resp.Body, maxDrained))
	code := cmp.Or(resp.Trailer.Get("Grpc-Status"), resp.Header.Get("Grpc-Status"))
	switch {
	case err != nil, code == "":
		return 0
	case code == "0" && string(message) == grpcServing, slices.Contains(grpcRefusals, code):
		return http.StatusOK
	}

	return http.StatusServiceUnavailable
}
