// Package feedserver is the node's side of the gateway: it prepares its container, and serves the routes,
// certificates and files that managers provide on a unix socket that only this container gets. It also checks the
// gateways of other nodes. On a node without a gateway it does nothing.
package feedserver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/visit"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/requests"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

// Config configures a Server. All fields are required, unless they say what nil means.
type Config struct {
	// Dir has the socket. Containers mount it read-only, so they find the new socket after a restart of the daemon.
	Dir string
	// Listen opens the socket. If it is nil, a unix socket in Dir is opened.
	Listen func() (net.Listener, error)
	// Dial connects to the gateways of other nodes. If it is nil, the kernel's network is used.
	Dial visit.Dialer
	// Images gets the image of the gateway. If it is nil, no image is loaded.
	Images *image.Store
	// Storage calls the leader.
	Storage func(context.Context, nodeapi.StorageRequest) ([]cluster.GatewayFile, error)
	// DialDashboard connects to a manager on behalf of a client of the gateway.
	DialDashboard func(ctx context.Context, client netip.AddrPort) (net.Conn, error)
	Traffic       *traffic.Node
	// Requests gets the reports of the gateway, by the name of the service, also while there is no leader.
	Requests func(service string, requests, refused, failed uint32, seconds float64)
	// Keep stores failed and slow requests.
	Keep func([]requests.Entry) error
	Log  *slog.Logger
}

// Server serves the gateways of a node. Its methods are safe for concurrent use.
type Server struct {
	cfg    Config
	ioLock keylock.Mutex // held while the socket is opened or closed
	http   *http.Server  // nil without a gateway; guarded by ioLock

	mu     sync.Mutex
	routes *routes // nil without a gateway
}

// New returns a Server. It does no I/O.
func New(cfg Config) *Server {
	if cfg.Listen == nil {
		cfg.Listen = func() (net.Listener, error) { return listenIn(cfg.Dir) }
	}
	if cfg.Dial == nil {
		cfg.Dial = (&net.Dialer{KeepAlive: -1}).DialContext
	}
	return &Server{cfg: cfg, ioLock: keylock.NewMutex()}
}

// Apply passes an assignment on to the gateways. When it returns, Config.Traffic has the tasks at which gateways may
// have open requests. If the node is no longer assigned a gateway, Apply closes the socket, and a gateway that still runs
// keeps its routes.
func (s *Server) Apply(complete bool, items []nodeapi.Item) {
	s.ioLock.Lock()
	defer s.ioLock.Unlock()
	r := s.current()
	// Without an ItemGateway, a partial assignment leaves the gateway as it is, and a complete one means there is none.
	wanted := r != nil && !complete
	for _, it := range items {
		if it.Kind == nodeapi.ItemGateway {
			wanted = it.Gateway != nil
		}
	}
	if !wanted {
		s.stop()
		return
	}
	if r == nil {
		r = newRoutes(s.cfg.Traffic)
	}
	r.apply(complete, items)
	s.mu.Lock()
	s.routes = r
	s.mu.Unlock()
	if err := s.listen(); err != nil {
		s.cfg.Log.Error("cannot open the socket for the gateway", "err", err)
	}
}

// Close closes the socket. Gateways keep serving.
func (s *Server) Close() error {
	s.Apply(true, nil)
	return nil
}

func (s *Server) current() *routes {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.routes
}

// listen opens the socket if it is closed and the node has a gateway. ioLock must be held.
func (s *Server) listen() error {
	r := s.current()
	if s.http != nil || r == nil {
		return nil
	}
	l, err := s.cfg.Listen()
	if err != nil {
		return err
	}
	server := &http.Server{
		Handler:           (&handlers{s.cfg, r, make(chan struct{}, maxDials)}).mux(),
		ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 16 << 10,
		ErrorLog: slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelWarn),
	}
	s.http = server
	checking, stopChecks := context.WithCancel(context.Background())
	go s.checkPeers(checking)
	go func() {
		defer stopChecks()
		if err := server.Serve(netutil.LimitListener(l, maxConns)); !errors.Is(err, http.ErrServerClosed) {
			s.cfg.Log.Error("the socket for the gateway has failed", "err", err)
		}
	}()
	return nil
}

// listenIn opens the socket in the directory name.
func listenIn(name string) (net.Listener, error) {
	if err := os.MkdirAll(name, 0o700); err != nil {
		return nil, err
	}
	// An existing directory may have the mode 0600, which keeps out a container without capabilities.
	if err := os.Chmod(name, 0o700); err != nil {
		return nil, err
	}
	// The path may be too long for the address of a socket, so the directory is named by its descriptor.
	dir, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	path := fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(cluster.GatewaySocket))
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: path})
	if err != nil {
		return nil, err
	}
	// path is only valid while dir is open. The next listen removes the socket file instead.
	l.SetUnlinkOnClose(false)
	return l, nil
}

// maxConns limits the connections of all gateways of a node. Each has up to 256 for the dashboard, which must leave
// room for its calls.
const maxConns = 1024

// stop closes the socket and drops the routes. ioLock must be held.
func (s *Server) stop() {
	if s.http != nil {
		_ = s.http.Close()
		s.http = nil
	}
	s.mu.Lock()
	r := s.routes
	s.routes = nil
	s.mu.Unlock()
	if r != nil {
		r.close()
	}
}
