package feed

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/tunnel"
)

// Paths of the daemon's routes. Parameters are in the query, bodies are JSON, and errors are plain text.
const (
	PathUpdates = "/skep/gateway/updates" // GET watcher, checks: a stream of Updates
	PathApplied = "/skep/gateway/applied" // POST watcher, version, and a list of tasks
	PathLoad    = "/skep/gateway/load"    // POST a list of Loads
	PathChecked = "/skep/gateway/checked" // POST a SiteAnswer
	PathKept    = "/skep/gateway/kept"    // POST a list of KeptRequests
	PathFiles   = "/skep/gateway/files"   // GET key, after: a list of Files
	PathFile    = "/skep/gateway/file"    // GET, PUT the data, DELETE key
	PathCall    = "/skep/gateway/call"    // POST key: the name of a call of the leader
	PathLock    = "/skep/gateway/lock"    // PUT, DELETE key, holder
	// PathDashboard takes a POST with the parameter client, and opens a tunnel to a manager.
	PathDashboard = "/skep/gateway/dashboard"
)

// callTimeout limits all calls but Watch. The daemon's own timeout is shorter.
const callTimeout = 20 * time.Second

// statuses are the kinds of errors that the routes tell apart. All others mean that the daemon or the leader is
// unavailable.
var statuses = map[int]error{
	http.StatusBadRequest:          errdefs.ErrInvalidArgument,
	http.StatusNotFound:            errdefs.ErrNotFound,
	http.StatusConflict:            errdefs.ErrConflict,
	http.StatusInsufficientStorage: errdefs.ErrResourceExhausted,
}

// StatusOf returns the status code for an error of a route.
func StatusOf(err error) int {
	for status, kind := range statuses {
		if errdefs.Resolve(err) == kind {
			return status
		}
	}
	return http.StatusServiceUnavailable
}

// Client is the Source and the Storage at the socket of a daemon.
type Client struct {
	http    http.Client
	dial    func(context.Context) (net.Conn, error)
	watcher string // tells this gateway from another one on the node, as during an update
}

// NewClient returns a client of the unix socket at path. It connects when it is used.
func NewClient(path string) *Client {
	return NewClientWith(func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	})
}

// NewClientWith returns a client that connects to its daemon with dial.
func NewClientWith(dial func(context.Context) (net.Conn, error)) *Client {
	return &Client{dial: dial, watcher: rand.Text(), http: http.Client{Transport: &http.Transport{
		MaxIdleConnsPerHost: 16, MaxConnsPerHost: 64, IdleConnTimeout: time.Minute,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dial(ctx)
		},
	}}}
}

// Watch implements Source.
func (c *Client) Watch(ctx context.Context, apply func(Update)) error {
	body, err := c.send(ctx, http.MethodGet, PathUpdates, url.Values{"watcher": {c.watcher}, "checks": {"1"}}, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	for updates := json.NewDecoder(body); ; {
		var u Update
		if err := updates.Decode(&u); err != nil {
			return errs.Unavailablef("updates of the daemon: %v", err)
		}
		apply(u)
	}
}

// Applied implements Source.
func (c *Client) Applied(ctx context.Context, version uint64, busy []string) error {
	body, err := json.Marshal(busy)
	if err != nil {
		return err
	}

	query := url.Values{"watcher": {c.watcher}, "version": {strconv.FormatUint(version, 10)}}
	return c.call(ctx, http.MethodPost, PathApplied, query, body, nil)
}

// Report implements Source.
func (c *Client) Report(ctx context.Context, load []Load) error {
	body, err := json.Marshal(load)
	if err != nil {
		return err
	}
	return c.call(ctx, http.MethodPost, PathLoad, nil, body, nil)
}

// Keep implements Source.
func (c *Client) Keep(ctx context.Context, requests []KeptRequest) error {
	body, err := json.Marshal(requests)
	if err != nil {
		return err
	}

	return c.call(ctx, http.MethodPost, PathKept, nil, body, nil)
}

// Checked implements Source.
func (c *Client) Checked(ctx context.Context, answer SiteAnswer) error {
	body, err := json.Marshal(answer)
	if err != nil {
		return err
	}

	return c.call(ctx, http.MethodPost, PathChecked, nil, body, nil)
}

// Get implements Storage.
func (c *Client) Get(ctx context.Context, key string) (f File, err error) {
	err = c.call(ctx, http.MethodGet, PathFile, url.Values{"key": {key}}, nil, &f)
	return f, err
}

// List implements Storage.
func (c *Client) List(ctx context.Context, prefix string, after uint64) (files []File, err error) {
	err = c.call(ctx, http.MethodGet, PathFiles, url.Values{"key": {prefix}, "after": {strconv.FormatUint(after, 10)}}, nil, &files)
	return files, err
}

// Put implements Storage.
func (c *Client) Put(ctx context.Context, key string, data []byte) error {
	return c.call(ctx, http.MethodPut, PathFile, url.Values{"key": {key}}, data, nil)
}

// Delete implements Storage.
func (c *Client) Delete(ctx context.Context, key string) error {
	return c.call(ctx, http.MethodDelete, PathFile, url.Values{"key": {key}}, nil, nil)
}

// Lock implements Storage.
func (c *Client) Lock(ctx context.Context, name, holder string) error {
	return c.call(ctx, http.MethodPut, PathLock, url.Values{"key": {name}, "holder": {holder}}, nil, nil)
}

// Unlock implements Storage.
func (c *Client) Unlock(ctx context.Context, name, holder string) error {
	return c.call(ctx, http.MethodDelete, PathLock, url.Values{"key": {name}, "holder": {holder}}, nil, nil)
}

// Call implements Leader.
func (c *Client) Call(ctx context.Context, name string, request, answer any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	return c.call(ctx, http.MethodPost, PathCall, url.Values{"key": {name}}, body, answer)
}

// DialDashboard returns a connection at which a manager serves the dashboard, sign-in and webhooks to a client.
func (c *Client) DialDashboard(ctx context.Context, client netip.AddrPort) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	conn, err := c.dial(ctx)
	if err == nil {
		err = tunnel.Open(ctx, conn, PathDashboard+"?client="+url.QueryEscape(client.String()))
	}
	if err != nil {
		return nil, errs.Unavailablef("the daemon: %v", err)
	}
	return conn, nil
}

// call sends a request and decodes the answer into out, unless that is nil.
func (c *Client) call(ctx context.Context, method, path string, query url.Values, in []byte, out any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	body, err := c.send(ctx, method, path, query, in)
	if err != nil {
		return err
	}
	defer body.Close()
	answer, err := io.ReadAll(body)
	if err != nil {
		return errs.Unavailablef("the daemon: %v", err)
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(answer, out)
}

func (c *Client) send(ctx context.Context, method, path string, query url.Values, in []byte) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://skep"+path+"?"+query.Encode(), bytes.NewReader(in))
	if err != nil {
		return nil, err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, errs.Unavailablef("the daemon: %v", err)
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10)) // if the text cannot be read, the status is enough
	kind := statuses[resp.StatusCode]
	if kind == nil {
		kind = errdefs.ErrUnavailable
	}
	return nil, fmt.Errorf("%w: %s", kind, strings.TrimSpace(string(text)))
}
