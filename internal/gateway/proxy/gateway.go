// Package proxy is the reverse proxy of the gateway. It serves the routes of the services that a feed.Source
// describes over HTTP/1.1, HTTP/2 and HTTP/3, and sends the requests directly to their tasks.
package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/inbound"
	"github.com/skep-dev/skep/internal/specs/route"
)

// streamDrainTime is how long Run lets streams continue after its context has ended. Other requests get feed.DrainTime.
const streamDrainTime = 30 * time.Second

// Certificates provides the certificates for HTTPS.
type Certificates interface {
	// Manage replaces the host names that need a certificate. The values are labels.TLSACME or labels.TLSLocal.
	Manage(names map[string]string)
	// SetOwn replaces the certificates from secrets.
	SetOwn([]feed.Certificate)
	// StorageChanged passes on feed.Update.StorageVersion.
	StorageChanged(version uint64)
	GetCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error)
	// HandleChallenge answers an HTTP challenge of ACME, and reports whether the request was one.
	HandleChallenge(http.ResponseWriter, *http.Request) bool
}

// Config is the configuration of a Gateway.
type Config struct {
	Source       feed.Source
	Leader       feed.Leader
	Certificates Certificates
	Routing      route.Settings
	// HTTP and HTTPS are the addresses to listen on. HTTP/3 uses the UDP port of HTTPS.
	HTTP, HTTPS string
	// Metrics is the address for Prometheus. If it is empty, metrics are not served.
	Metrics string
	// TrustedProxies are the peers that may name the client, by X-Forwarded-For or by the PROXY protocol.
	TrustedProxies []netip.Prefix
	// Dashboard is the host name whose requests go to a manager. If it is empty, the dashboard is not served.
	Dashboard string
	// DialDashboard connects to a manager on behalf of a client.
	DialDashboard func(ctx context.Context, client netip.AddrPort) (net.Conn, error)
	// Network is a simulated network, which has no HTTP/3. If it is nil, the kernel's is used.
	Network Network
	// AccessLog gets a line for each request, unless it is nil.
	AccessLog io.Writer
	Log       *slog.Logger
}

// The defaults of the bounds that docs/reference/limits.md lists.
const (
	maxWait              = 30 * time.Second
	maxUpdateWait        = 3 * time.Minute
	maxWaitingPerService = 4096
	maxWaiting           = 16384
	maxConnections       = 50_000
	stallTimeout         = time.Minute
	headerTimeout        = 10 * time.Second
	idleTimeout          = 3 * time.Minute
)

// bounds are limits that tests change.
type bounds struct {
	wait        time.Duration // how long a request waits for a task
	updateWait  time.Duration // the same, while an update interrupts the service
	waiting     int64         // requests of one service that wait
	allWaiting  int64         // requests of all services that wait
	connections int64         // of clients, for TCP and for QUIC each
	stall       time.Duration // the longest pause in a request body of known length
	header      time.Duration // for each of the PROXY protocol, the TLS handshake and the header of a request
	idle        time.Duration // of a client's connection
	handshakes  time.Duration // for TCP handshakes to complete before a listener closes
	lastCall    time.Duration // for the last request of a keep-alive connection in a drain
	hang        time.Duration // for the answer of a silent task to the gateway's own request
	drain       time.Duration // for open requests when the gateway stops
	streamDrain time.Duration // the same for streams
}

// Gateway is a reverse proxy.
type Gateway struct {
	config    Config
	log       *slog.Logger
	bounds    bounds
	table     atomic.Pointer[table]
	accessLog *accessLog // nil if there is none
	listening chan struct{}
	ports     struct{ http, https, metrics string } // set before listening is closed
	altSvc    atomic.Pointer[[]string]              // nil unless HTTP/3 is served
	draining  atomic.Bool

	streams    context.Context // ends when a drain has no more time for streams
	endStreams context.CancelFunc

	connections  atomic.Int64 // TCP connections of clients, without tunnels
	tunnels      atomic.Int64
	waiting      atomic.Int64  // requests that wait for a task
	reportNow    chan struct{} // wakes report
	sendKeptSoon chan struct{} // wakes sendKept
	unrouted     stats         // of the requests that had no router
	sessions     sessions

	dashboardRequests inbound.ConnLimit
}

// New returns a Gateway.
func New(config Config) *Gateway {
	g := &Gateway{
		config: config, log: cmp.Or(config.Log, slog.New(slog.DiscardHandler)),
		listening: make(chan struct{}), reportNow: make(chan struct{}, 1), sendKeptSoon: make(chan struct{}, 1),
		dashboardRequests: inbound.ConnLimit{Max: maxDashboardRequests},
		bounds: bounds{
			wait: maxWait, updateWait: maxUpdateWait,
			waiting: maxWaitingPerService, allWaiting: maxWaiting, connections: maxConnections,
			stall: stallTimeout, header: headerTimeout, idle: idleTimeout, hang: 4 * time.Second,
			handshakes: 300 * time.Millisecond, lastCall: 3 * time.Second, drain: feed.DrainTime, streamDrain: streamDrainTime,
		},
	}
	g.streams, g.endStreams = context.WithCancel(context.Background())
	g.table.Store(&table{})
	if config.AccessLog != nil {
		g.accessLog = &accessLog{out: config.AccessLog, log: g.log, full: make(chan struct{}, 1)}
	}
	return g
}

// Listening returns a channel that is closed when the gateway accepts connections.
func (g *Gateway) Listening() <-chan struct{} { return g.listening }

// Run serves from the first complete update until ctx ends, and then drains the connections for up to
// feed.DrainTime.
func (g *Gateway) Run(ctx context.Context) error {
	// With a live heap of about a megabyte, the garbage collector would run after each thousand requests. The
	// ballast is never written, so it takes no memory itself.
	ballast := make([]byte, 8<<20)
	defer runtime.KeepAlive(ballast)

	// Requests still need updates, reports and the log during the drain.
	background, stop := context.WithCancel(context.WithoutCancel(ctx))
	var group sync.WaitGroup
	defer group.Wait()
	defer stop()
	u := newUpdater(g)
	group.Go(func() { u.watch(background) })
	group.Go(func() { u.acknowledge(background) })
	group.Go(func() { g.report(background) })
	group.Go(func() { g.reportOutages(background) })
	group.Go(func() { g.reportRequests(background) })
	group.Go(func() { g.sendKept(background) })
	if g.accessLog != nil {
		group.Go(func() { g.accessLog.run(background) })
	}
	select {
	case <-u.complete:
		return g.serve(ctx)
	case <-ctx.Done():
		return nil
	}
}

// report passes the load to the daemon each second, and at once when a service has no task for a request.
func (g *Gateway) report(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-g.reportNow:
		case <-ctx.Done():
			return
		}
		var loads []feed.Load
		var services []*service
		for _, s := range g.table.Load().services {
			load := feed.Load{Service: s.id, Requests: s.began.Load() - s.reported, Open: int(s.open.Load())}
			if !s.counted.Load() && s.waiting.Load() == 0 {
				s.reported += load.Requests // the daemon does not need this service's load
			} else if load.Requests > 0 || load.Open > 0 {
				loads, services = append(loads, load), append(services, s)
			}
		}
		if len(loads) == 0 {
			continue
		}
		call, cancel := context.WithTimeout(ctx, callTimeout)
		if err := g.config.Source.Report(call, loads); err != nil {
			g.log.Debug("load not reported", "err", err)
		}
		cancel()
		for i, s := range services { // also after an error: a backlog would look like a peak
			s.reported += loads[i].Requests
		}
	}
}

// callTimeout bounds a call to the daemon.
const callTimeout = 5 * time.Second

// signal wakes the receiver of a channel with capacity 1.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
