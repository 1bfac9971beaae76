package pluginclient

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/docker/go-connections/tlsconfig"

	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/disk/socketfile"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	maxSpec   = 64 << 10 // maximum size of a file with a plugin's address
	maxAnswer = 4 << 20  // maximum size of a response: about ten thousand volumes
	maxError  = 1 << 10  // maximum length of an error message
)

// Refused is an error message of a plugin. All other errors of Call mean that the plugin did not
// respond correctly.
type Refused string

func (r Refused) Error() string { return string(r) }

// Call calls a method of the plugin with a JSON object and decodes the response. within is the
// timeout.
func (p *Plugin) Call(ctx context.Context, method string, within time.Duration, in, out any) error {
	bounded, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	err := p.post(bounded, method, in, out)
	var refused Refused
	switch {
	case err == nil || errors.As(err, &refused):
		if method != activate {
			p.recordSuccess()
		}
		return err
	case ctx.Err() != nil: // the caller has cancelled the call, so the plugin is not at fault
		return err
	}
	if bounded.Err() != nil {
		err = fmt.Errorf("%s: no answer within %s: %w", method, within, bounded.Err())
	}
	p.recordFailure(err)
	return err
}

func (p *Plugin) post(ctx context.Context, method string, in, out any) error {
	ep, err := p.endpoint()
	if err != nil {
		return err
	}
	var body []byte
	if in != nil {
		if body, err = json.Marshal(in); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, ep.base+"/"+method, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "application/vnd.docker.plugins.v1.2+json")
	req.Header.Set("Content-Type", "application/vnd.docker.plugins.v1.2+json")
	resp, err := ep.client().Do(req)
	var wrapped *url.Error
	if errors.As(err, &wrapped) {
		err = wrapped.Err // omit the URL, which the user does not know
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	if err != nil {
		return err
	}
	return parseResponse(method, resp.StatusCode, answer, out)
}

// parseResponse decodes a response, or returns the error in it.
func parseResponse(method string, status int, answer []byte, out any) error {
	if len(answer) > maxAnswer {
		return fmt.Errorf("%s: the answer is longer than %d bytes", method, maxAnswer)
	}
	var failure struct{ Err, Error string } // IPAM plugins use Error
	decodeErr := decode(answer, &failure)
	switch {
	case failure.Err+failure.Error != "":
		return Refused(sanitize.Summary(cmp.Or(failure.Err, failure.Error), maxError))
	case status != http.StatusOK:
		return Refused(sanitize.Summary(fmt.Sprintf("%s: %d %s", method, status, strings.TrimSpace(string(answer))), maxError))
	case decodeErr != nil:
		return fmt.Errorf("%s: the answer is not valid JSON: %w", method, decodeErr)
	}
	if err := decode(answer, out); err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	return nil
}

// decode decodes the first JSON value of a response. As in Docker, the rest is ignored.
func decode(answer []byte, out any) error {
	return json.NewDecoder(bytes.NewReader(answer)).Decode(out)
}

// endpoint is the address of a plugin.
type endpoint struct {
	base      string // base of the URLs
	network   string
	address   string
	managed   bool // address is in a directory of the plugin's container
	transport http.Transport
}

// client returns an HTTP client without keep-alive, because the plugin may be restarted between two
// requests.
func (e *endpoint) client() *http.Client {
	e.transport.DisableKeepAlives = true
	e.transport.MaxResponseHeaderBytes = maxSpec
	e.transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		if e.managed {
			return socketfile.Dial(ctx, e.address)
		}
		return new(net.Dialer).DialContext(ctx, e.network, e.address)
	}
	return &http.Client{Transport: &e.transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// Addr returns the plugin's address as a URL.
func (p *Plugin) Addr() string {
	addr, _, err := p.address()
	if err != nil {
		return "file://" + p.path
	}
	return addr
}

// address returns the plugin's address: its socket or the address in its file.
func (p *Plugin) address() (addr string, tls *tlsconfig.Options, err error) {
	if filepath.Ext(p.path) == socketExt {
		return "unix://" + p.path, nil, nil
	}
	raw, err := faultfs.ReadAtMost(p.path, maxSpec)
	if err != nil || filepath.Ext(p.path) == ".spec" {
		return strings.TrimSpace(string(raw)), nil, err
	}
	var spec struct {
		Addr      string
		TLSConfig *tlsconfig.Options
	}
	if err := json.Unmarshal(raw, &spec); err != nil {
		return "", nil, fmt.Errorf("%s: %w", p.path, err)
	}
	if spec.TLSConfig != nil && spec.TLSConfig.CAFile == "" {
		spec.TLSConfig.InsecureSkipVerify = true // as in Docker, because there is no CA
	}
	return spec.Addr, spec.TLSConfig, nil
}

func (p *Plugin) endpoint() (*endpoint, error) {
	if p.Managed != nil {
		return &endpoint{base: "http://plugin", address: p.Managed.Socket, managed: true}, nil
	}
	addr, tls, err := p.address()
	if err != nil {
		return nil, err
	}
	u, err := url.Parse(addr)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.path, err)
	}
	e := &endpoint{base: "http://plugin", network: "tcp", address: u.Host}
	switch u.Scheme {
	case "unix":
		e.network, e.address = "unix", filepath.Join("/", u.Host, u.Path)
	case "tcp", "http":
	case "https":
		e.base = "https://" + u.Host
		if u.Port() == "" {
			e.address = net.JoinHostPort(u.Hostname(), "443")
		}
		if tls != nil {
			if e.transport.TLSClientConfig, err = tlsconfig.Client(*tls); err != nil {
				return nil, fmt.Errorf("%s: %w", p.path, err)
			}
		}
	default:
		return nil, fmt.Errorf("%s: %q is not a plugin address: use unix://, tcp:// or https://", p.path, addr)
	}
	return e, nil
}
