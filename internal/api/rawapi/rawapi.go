// Package rawapi sends requests to the Engine API for which Docker's client has no method, such as
// those for skep's own routes. All clients of the API can send them.
package rawapi

import (
	"bytes"
	"context"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/common"
	"github.com/moby/moby/client"
	"github.com/moby/moby/client/pkg/versions"

	"github.com/skep-dev/skep/internal/errs"
)

// MaxVersion is the newest version of the Engine API that requests name. Docker's client may not have negotiated one
// yet, and a daemon of the last release refuses its default.
const MaxVersion = "1.56"

// MaxMessage is the number of bytes that are read of an error.
const MaxMessage = 64 << 10

// Sender sends requests to the daemon of a client over connections that it keeps for a while.
type Sender struct {
	api    client.APIClient
	http   http.Client
	header http.Header
}

// idleTimeout is the time for which a Sender keeps a connection.
const idleTimeout = time.Minute

// New returns a Sender.
func New(api client.APIClient) *Sender { return newSender(api, true) }

func newSender(api client.APIClient, keepAlive bool) *Sender {
	dial := api.Dialer()
	return &Sender{api: api, http: http.Client{Transport: &http.Transport{
		DisableKeepAlives: !keepAlive, IdleConnTimeout: idleTimeout,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
	}}}
}

type sendersKey struct{}

// KeepConnections returns a context whose requests share connections. Through ssh, each new connection costs a round trip
// and the start of a shell.
func KeepConnections(ctx context.Context) context.Context {
	return context.WithValue(ctx, sendersKey{}, new(sync.Map))
}

// senderOf returns the Sender for a request with ctx.
func senderOf(ctx context.Context, api client.APIClient) *Sender {
	byHost, keep := ctx.Value(sendersKey{}).(*sync.Map)
	if !keep {
		return newSender(api, false /* keepAlive */)
	}
	s, _ := byHost.LoadOrStore(api.DaemonHost(), New(api))
	return s.(*Sender)
}

// Do sends one request to the daemon of a client, and returns the answer. If query is nil, path may end with one.
func Do(ctx context.Context, api client.APIClient, method, path string, query url.Values, body io.Reader) (io.ReadCloser, error) {
	if rest, raw, found := strings.Cut(path, "?"); found && query == nil {
		query, _ = url.ParseQuery(raw) // of an invalid query the valid part is sent, which the daemon refuses
		path = rest
	}
	return senderOf(ctx, api).Do(ctx, method, path, query, body)
}

// DoWithHeader is Do for a request with further headers.
func DoWithHeader(ctx context.Context, api client.APIClient, method, path string, query url.Values, header http.Header, body io.Reader) (io.ReadCloser, error) {
	s := *senderOf(ctx, api)
	s.header = header
	return s.Do(ctx, method, path, query, body)
}

// Do sends a request and returns the answer. Names in path may be escaped with url.PathEscape.
func (s *Sender) Do(ctx context.Context, method, path string, query url.Values, body io.Reader) (io.ReadCloser, error) {
	api := s.api
	version := api.ClientVersion()
	if versions.GreaterThan(version, MaxVersion) {
		version = MaxVersion
	}

	to := url.URL{Scheme: "http", Host: "skep", Path: "/v" + version + path, RawQuery: query.Encode()}
	if plain, err := url.PathUnescape(to.Path); err == nil { // otherwise the server would get the names escaped twice
		to.Path, to.RawPath = plain, to.Path
	}

	req, err := http.NewRequestWithContext(ctx, method, to.String(), body)
	if err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", "skep")
	if strings.HasPrefix(api.DaemonHost(), "tcp:") {
		addCustomHeaders(req.Header)
	}
	maps.Copy(req.Header, s.header)
	if _, inMemory := body.(*bytes.Reader); inMemory { // other bodies are archives
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := s.http.Do(req)
	if err != nil {
		if cause := new(url.Error); errors.As(err, &cause) {
			err = cause.Err
		}
		if op := new(net.OpError); errors.As(err, &op) && op.Op == "dial" { // the error that docker's client returns
			return nil, noAnswer{fmt.Errorf("failed to connect to the docker API at %s; check if the path is correct and if the daemon is running: %w", api.DaemonHost(), err)}
		}
		return nil, noAnswer{fmt.Errorf("the daemon at %s: %w", api.DaemonHost(), err)}
	}
	if resp.StatusCode < 300 {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, MaxMessage))
	answer := common.ErrorResponse{}
	if err != nil || json.Unmarshal(raw, &answer) != nil || answer.Message == "" {
		answer.Message = resp.Status
	}
	unknown := resp.StatusCode == http.StatusNotFound && answer.Message == "page not found" // an unknown route, not a missing object
	if unknown {
		answer.Message = "this daemon does not know the command: it is not skep, or an older one"
	}
	message := "Error response from daemon: " + answer.Message
	switch {
	case unknown || resp.StatusCode == http.StatusNotImplemented:
		return nil, errs.NotImplementedf("%s", message)
	case resp.StatusCode == http.StatusBadRequest:
		return nil, errs.Invalidf("%s", message)
	case resp.StatusCode == http.StatusConflict:
		return nil, errs.Conflictf("%s", message)
	case resp.StatusCode == http.StatusNotFound:
		return nil, errs.NotFoundf("%s", message)
	case resp.StatusCode == http.StatusForbidden:
		return nil, errs.Deniedf("%s", message)
	case resp.StatusCode == http.StatusServiceUnavailable:
		return nil, errs.Unavailablef("%s", message)
	}
	return nil, errors.New(message)
}

// addCustomHeaders adds the headers that docker's client sends because of $DOCKER_CUSTOM_HEADERS, such as a token.
func addCustomHeaders(to http.Header) {
	pairs, _ := csv.NewReader(strings.NewReader(os.Getenv("DOCKER_CUSTOM_HEADERS"))).Read() // docker's client reports a bad value
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		to.Set(strings.TrimSpace(name), value)
	}
}

// noAnswer is the error of a request without an answer. Its kind is errdefs.ErrUnavailable.
type noAnswer struct{ error }

func (e noAnswer) Unwrap() error { return e.error }

// IsNoAnswer reports whether a request has failed without an answer of the daemon.
func IsNoAnswer(err error) bool { return errors.As(err, new(noAnswer)) }

// Unavailable marks the kind of the error for errdefs.
func (noAnswer) Unavailable() {}
