package proxy

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	"github.com/skep-dev/skep/internal/limit/poll"
)

const maxRequestHeader = 64 << 10

// serverContext is the key of a context value: a context that ends with the drain. Tunnels use it, because the
// request's own context also ends when the client closes one direction.
type serverContext struct{}

// serve listens until ctx ends, and then drains.
func (g *Gateway) serve(ctx context.Context) error {
	addresses := []string{g.config.HTTP, g.config.HTTPS}
	if g.config.Metrics != "" {
		addresses = append(addresses, g.config.Metrics)
	}
	var listeners []net.Listener
	for _, address := range addresses {
		l, err := g.listen(ctx, address)
		if err != nil {
			return err
		}
		defer l.Close()
		listeners = append(listeners, l)
	}
	g.ports.http, g.ports.https = portOf(listeners[0]), portOf(listeners[1])

	var group sync.WaitGroup
	defer group.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	alive, abort := context.WithCancel(context.Background())
	defer abort()
	server := g.newServer(context.WithValue(context.Background(), serverContext{}, alive))
	defer server.Close()
	var failure atomic.Pointer[error]
	start := func(server *http.Server, l net.Listener) {
		group.Go(func() {
			if err := server.Serve(l); ctx.Err() == nil {
				failure.Store(&err)
				stop()
			}
		})
	}
	tlsConfig := server.TLSConfig.Clone()
	start(server, g.newProxyListener(listeners[0], false))
	start(server, tls.NewListener(g.newProxyListener(listeners[1], true), tlsConfig))
	if g.config.Metrics != "" {
		mux := http.NewServeMux()
		mux.HandleFunc("GET /metrics", g.serveMetrics)
		metrics := &http.Server{Handler: mux, ReadTimeout: g.bounds.header, WriteTimeout: time.Minute, IdleTimeout: g.bounds.idle}
		defer metrics.Close()
		g.ports.metrics = portOf(listeners[2])
		start(metrics, listeners[2])
	}
	var quicDrain sync.WaitGroup
	if g.config.Network == nil {
		quicDrain.Go(func() { g.serveHTTP3(ctx, alive, listeners[1].Addr().String()) })
	}
	g.log.Info("listening", "http", listeners[0].Addr().String(), "https", listeners[1].Addr().String())
	close(g.listening)

	<-ctx.Done()
	streamTimer := time.AfterFunc(g.bounds.streamDrain, g.endStreams)
	defer streamTimer.Stop()
	drainTimer := time.AfterFunc(g.bounds.drain, func() {
		g.countOpenAsCut()
		abort()
	})
	defer drainTimer.Stop()
	g.drain(alive, server, listeners)
	quicDrain.Wait()

	if err := failure.Load(); err != nil {
		return *err
	}
	return nil
}

func (g *Gateway) newServer(base context.Context) *http.Server {
	server := &http.Server{
		Handler:           http.HandlerFunc(g.serveHTTP),
		TLSConfig:         &tls.Config{GetCertificate: g.config.Certificates.GetCertificate, NextProtos: []string{"h2", "http/1.1"}},
		Protocols:         new(http.Protocols),
		ReadHeaderTimeout: g.bounds.header,
		IdleTimeout:       g.bounds.idle,
		MaxHeaderBytes:    maxRequestHeader,
		ErrorLog:          slog.NewLogLogger(g.log.Handler(), slog.LevelDebug), // mostly failed handshakes of scanners
		BaseContext:       func(net.Listener) context.Context { return base },
		ConnState: func(conn net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew:
				if g.connections.Add(1)+g.tunnels.Load() > g.bounds.connections {
					conn.Close()
				}
			case http.StateHijacked, http.StateClosed:
				g.connections.Add(-1)
			}
		},
	}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
	server.Protocols.SetUnencryptedHTTP2(true) // for gRPC without TLS
	return server
}

// drain moves the clients to the next gateway, and waits for open requests until ctx ends. Server.Shutdown closes idle
// connections at once, when a request may be on its way, so connections that are in use first get the chance to end
// with "Connection: close".
func (g *Gateway) drain(ctx context.Context, server *http.Server, listeners []net.Listener) {
	g.log.Info("draining", "connections", g.connections.Load())
	for _, l := range listeners {
		socket, isSocket := l.(*net.TCPListener)
		if !isSocket {
			continue
		}
		if err := stopHandshakes(socket); err != nil {
			g.log.Warn("new connections may be reset", "err", err)
		}
	}
	g.draining.Store(true)
	_ = poll.Sleep(ctx, g.bounds.handshakes)
	for _, l := range listeners {
		l.Close()
	}
	lastCall, cancel := context.WithTimeout(ctx, g.bounds.lastCall)
	defer cancel()
	awaitZero(lastCall, &g.connections)
	server.Shutdown(ctx)
	awaitZero(ctx, &g.tunnels)
}

// countOpenAsCut records the requests that are open at the end of a drain.
func (g *Gateway) countOpenAsCut() {
	for _, s := range g.table.Load().services {
		if n := s.open.Load(); n > 0 {
			s.stats.cut.Add(uint64(n))
			g.log.Warn("cutting open requests", "service", s.id, "requests", n)
		}
	}
}

func awaitZero(ctx context.Context, n *atomic.Int64) {
	for n.Load() > 0 && poll.Sleep(ctx, 10*time.Millisecond) == nil {
	}
}

// serveHTTP3 serves until ctx ends, and then drains until alive ends.
// Gateways do not share the UDP port, because the kernel would send the packets of open connections to the wrong one:
// the next gateway waits for it, and clients use TCP meanwhile.
func (g *Gateway) serveHTTP3(ctx, alive context.Context, address string) {
	socket, err := net.ListenPacket("udp", address)
	if err != nil {
		g.log.Info("HTTP/3 waits for its port", "err", err)
	}
	for ; err != nil; socket, err = net.ListenPacket("udp", address) {
		if poll.Sleep(ctx, 250*time.Millisecond) != nil {
			return
		}
	}
	defer socket.Close()
	var connections atomic.Int64
	server := &http3.Server{
		ConnContext: func(ctx context.Context, conn *quic.Conn) context.Context {
			context.AfterFunc(conn.Context(), func() { connections.Add(-1) })
			if connections.Add(1) > g.bounds.connections {
				conn.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeExcessiveLoad), "")
			}
			return ctx
		},
		Handler:           http.HandlerFunc(g.serveHTTP),
		TLSConfig:         &tls.Config{GetCertificate: g.config.Certificates.GetCertificate},
		QUICConfig:        &quic.Config{}, // without 0-RTT, whose requests can be replayed
		MaxHeaderBytes:    maxRequestHeader,
		ReadHeaderTimeout: g.bounds.header,
		IdleTimeout:       g.bounds.idle,
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(socket) }()
	g.altSvc.Store(&[]string{`h3=":` + g.ports.https + `"; ma=86400`})
	select {
	case err := <-ended:
		g.log.Error("HTTP/3 has stopped", "err", err)
	case <-ctx.Done():
	}
	g.altSvc.Store(nil)
	server.Shutdown(alive)
}
