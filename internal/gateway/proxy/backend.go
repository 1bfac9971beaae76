package proxy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

const (
	dialTimeout = 2 * time.Second // allows for one lost SYN
	// A task that refuses connections may listen in a moment. A host that does not answer costs dialTimeout each time.
	avoidRefused     = time.Second
	avoidUnreachable = 10 * time.Second

	maxIdle           = 256 // connections to one backend
	backendIdle       = 30 * time.Second
	maxResponseHeader = 256 << 10
	// freshIdle is how long a connection may have been idle to carry a request that cannot be repeated. A task may
	// close an idle connection just as a request is sent, and gunicorn does so after two seconds.
	freshIdle = time.Second
)

// backend is a port of a task.
type backend struct {
	task     feed.Backend
	upstream *route.Upstream
	network  Network
	address  string
	cookie   string // the value of the sticky cookie for this task, the same on all nodes
	added    time.Time
	log      *slog.Logger

	direct connPool   // plain HTTP/1.1, for requests with a short body or none
	kept   transports // for requests that can be repeated
	fresh  transports // for the others

	open        atomic.Int64 // requests between acquire and release
	openStreams atomic.Int64 // requests that have become streams, and no longer count as open
	avoidUntil  atomic.Int64 // in Unix nanoseconds; 0 after a success
	reached     atomic.Bool  // it has accepted a connection at some time
	refused     atomic.Bool  // its last failure was a refused connection
	unhealthy   atomic.Bool
	checkErr    atomic.Pointer[string] // of the last health check that failed
	silentSince atomic.Int64           // when it got the first request after its last answer, in Unix nanoseconds; 0 if it got none
	hung        atomic.Bool            // it has not answered checkHung either
	errors      atomic.Int32           // server errors in a row, or the other answers as a negative number
	retired     atomic.Bool
	cut         atomic.Bool // a request was cut, which has been logged
	stopChecks  context.CancelFunc
	finish      func()        // closes the idle connections and the channel drained, once
	drained     chan struct{} // closed when the backend is retired and has no requests

	// streams ends when the backend is retired and no other is left; see watchStream.
	streams    context.Context
	endStreams context.CancelFunc

	// alive ends when the node of the task is down; see dialTask.
	alive context.Context
	abort context.CancelFunc
}

// transports carry the requests that a connPool cannot.
type transports struct {
	http *http.Transport // HTTP/1.1, or what TLS negotiates
	h2c  *http.Transport
}

func newBackend(task feed.Backend, upstream *route.Upstream, network Network, log *slog.Logger) *backend {
	sum := sha256.Sum256([]byte(task.Task))
	b := &backend{
		task: task, upstream: upstream, network: network, address: netip.AddrPortFrom(task.Addr, upstream.Port).String(),
		cookie: hex.EncodeToString(sum[:8]), added: time.Now(), log: log, drained: make(chan struct{}), stopChecks: func() {},
	}
	b.streams, b.endStreams = context.WithCancel(context.Background())
	b.alive, b.abort = context.WithCancel(context.Background())
	b.direct = connPool{alive: b.alive, network: network, address: b.address}
	b.kept, b.fresh = b.newTransports(backendIdle), b.newTransports(freshIdle)
	b.finish = sync.OnceFunc(func() {
		b.closeIdle()
		close(b.drained)
	})
	if upstream.Health.Path != "" {
		var ctx context.Context
		ctx, b.stopChecks = context.WithCancel(context.Background())
		go b.checkHealth(ctx)
	}
	return b
}

// newTransports returns transports that close a connection when it has been idle for the given time.
func (b *backend) newTransports(idle time.Duration) transports {
	t := transports{http: b.newTransport(idle), h2c: b.newTransport(idle)}
	t.http.Protocols.SetHTTP1(true)
	t.http.Protocols.SetHTTP2(true)
	t.h2c.Protocols.SetUnencryptedHTTP2(true)
	return t
}

func (b *backend) newTransport(idle time.Duration) *http.Transport {
	return &http.Transport{
		DialContext:            b.dial,
		Protocols:              new(http.Protocols),
		TLSClientConfig:        &tls.Config{InsecureSkipVerify: true}, // no certificate names the address of a task
		TLSHandshakeTimeout:    10 * time.Second,
		DisableCompression:     true,
		MaxIdleConnsPerHost:    maxIdle,
		IdleConnTimeout:        idle,
		MaxResponseHeaderBytes: maxResponseHeader,
	}
}

// dialError means that a connection was not established, so nothing was sent on it.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }

// dial connects to a task. The connection fails if the task's host acknowledges nothing for userTimeout.
func dial(ctx context.Context, network Network, address string, userTimeout time.Duration) (net.Conn, error) {
	connect := dialSocket
	if network != nil {
		connect = network.Dial
	}

	conn, err := connect(ctx, address, userTimeout)
	if err != nil {
		return nil, dialError{err}
	}
	return conn, nil
}

// dialSocket is Network.Dial for the kernel's network.
func dialSocket(ctx context.Context, address string, userTimeout time.Duration) (net.Conn, error) {
	d := net.Dialer{
		Timeout:         dialTimeout,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: time.Second},
		Control: func(_, _ string, raw syscall.RawConn) error {
			return control(raw, func(fd int) error {
				return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(userTimeout.Milliseconds()))
			})
		},
	}
	return d.DialContext(ctx, "tcp", address)
}

// control calls f with the descriptor of a socket.
func control(raw syscall.RawConn, f func(fd int) error) (err error) {
	controlErr := raw.Control(func(fd uintptr) { err = f(int(fd)) })
	return cmp.Or(controlErr, err)
}

// acquire counts a request until release is called. It fails if the backend is retired.
func (b *backend) acquire() bool {
	if b.open.Add(1); b.retired.Load() {
		b.release()
		return false
	}
	return true
}

func (b *backend) release() {
	if b.open.Add(-1) == 0 && b.retired.Load() {
		b.finish()
	}
}

// retire lets the open requests end and accepts no more.
func (b *backend) retire() {
	b.stopChecks()
	if b.retired.Store(true); b.open.Load() == 0 {
		b.finish()
	}
}

func (b *backend) closeIdle() {
	b.direct.closeIdle(0) // of any age
	for _, t := range [...]transports{b.kept, b.fresh} {
		t.http.CloseIdleConnections()
		t.h2c.CloseIdleConnections()
	}
}

// avoided reports whether a connection has failed so recently that other backends are preferred.
func (b *backend) avoided() bool {
	until := b.avoidUntil.Load()
	return until != 0 && time.Now().UnixNano() < until
}

// observe notes the result of a request. A backend that cannot be reached is avoided for a while.
func (b *backend) observe(err error) {
	if err == nil {
		if !b.reached.Load() {
			b.reached.Store(true)
		}
		// Here and above, the Load spares the usual request a write to shared memory.
		if b.avoidUntil.Load() != 0 && b.avoidUntil.Swap(0) != 0 {
			b.log.Info("task is reachable", "task", b.task.Task)
		}
		return
	}
	duration := avoidUnreachable
	switch _, dialing := errors.AsType[dialError](err); {
	case errors.Is(err, syscall.ECONNREFUSED):
		duration = avoidRefused
	case dialing || errors.Is(err, syscall.ETIMEDOUT) || errors.Is(err, syscall.EHOSTUNREACH):
		b.closeIdle() // the host does not answer, so the idle connections are probably dead too
	default:
		return
	}
	b.refused.Store(duration == avoidRefused)
	if b.avoidUntil.Swap(time.Now().Add(duration).UnixNano()) == 0 {
		b.log.Warn("task is not reachable", "task", b.task.Task, "err", err)
	}
}

// send sends a request through net/http, which handles bodies, upgrades, TLS and HTTP/2.
func (b *backend) send(req *http.Request, h2c bool) (*http.Response, error) {
	t := b.fresh
	if isSafe(req.Method) && req.Body == nil {
		t = b.kept
	}

	req.URL.Scheme, req.URL.Host = "http", b.address
	if b.upstream.Scheme == labels.SchemeHTTPS {
		req.URL.Scheme = "https"
	} else if h2c {
		return t.h2c.RoundTrip(req)
	}
	return t.http.RoundTrip(req)
}

// checkHealth probes the task until ctx ends, keeps b.unhealthy up to date and logs its changes.
func (b *backend) checkHealth(ctx context.Context) {
	for alive := true; alive; alive = poll.Sleep(ctx, b.healthInterval()) == nil {
		err := b.probe(ctx)
		if err != nil {
			b.checkErr.Store(new(err.Error()))
		}
		if ctx.Err() != nil || b.unhealthy.Swap(err != nil) == (err != nil) {
			continue // the probe was cancelled, or the health has not changed
		}
		if err != nil {
			b.log.Warn("task is unhealthy", "task", b.task.Task, "err", err)
		} else {
			b.log.Info("task is healthy", "task", b.task.Task)
		}
	}
}

// healthInterval is short for an unhealthy task, because requests may be waiting for it.
func (b *backend) healthInterval() time.Duration {
	if b.unhealthy.Load() {
		return min(b.upstream.Health.Interval, time.Second)
	}
	return b.upstream.Health.Interval
}

// probe runs the health check once.
func (b *backend) probe(ctx context.Context) error {
	check := &b.upstream.Health
	ctx, cancel := context.WithTimeout(ctx, check.Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, check.Method, "http://"+b.address+check.Path, nil)
	if err != nil {
		return err
	}
	for line := range strings.Lines(check.Headers) {
		name, value, _ := strings.Cut(line, ":")
		req.Header.Set(name, strings.TrimSpace(value))
	}
	req.Host, req.Close = cmp.Or(check.Host, req.Header.Get("Host")), true
	req.URL.Host = netip.AddrPortFrom(b.task.Addr, cmp.Or(check.Port, b.upstream.Port)).String()
	transport := b.kept.http
	switch cmp.Or(check.Scheme, b.upstream.Scheme) {
	case labels.SchemeHTTPS:
		req.URL.Scheme = "https"
	case labels.SchemeH2C:
		transport = b.kept.h2c
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	resp.Body.Close()
	if !check.Passes(resp.StatusCode) {
		return fmt.Errorf("status %d", resp.StatusCode)
	}
	return nil
}
