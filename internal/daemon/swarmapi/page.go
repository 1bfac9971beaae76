package swarmapi

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"

	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/apiserver/access/remote"
	"github.com/skep-dev/skep/internal/client/dashboard"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/limit/inbound"
)

// pages has the API clients of the dashboard. Each has the rights of a user that has signed in.
type pages struct {
	remote *remote.Server
	group  *listeners.Group
	pipe   Pipe

	mu      sync.Mutex
	clients map[string]*pageClient // by user and address
}

type pageClient struct {
	client.APIClient
	close    func() error
	requests int // that use it now; guarded by pages.mu
}

// maxPageClients is the number of clients above which those without requests are closed.
const maxPageClients = 64

// Page returns the handler of the web page on the network.
func Page(server *remote.Server, group *listeners.Group, pipe Pipe, log *slog.Logger) http.Handler {
	p := &pages{remote: server, group: group, pipe: pipe, clients: map[string]*pageClient{}}
	page := dashboard.New(dashboard.Config{Authenticate: p.authenticate, Sessions: server, Compose: reader.Read, Log: log.With("component", "dashboard")})

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		server.SetHSTS(w, r)
		page.ServeHTTP(w, r)
	})
}

func (p *pages) authenticate(r *http.Request) (dashboard.Session, error) {
	id, err := p.remote.Authenticate(r)
	if err != nil {
		return dashboard.Session{}, err
	}
	from, _, _ := net.SplitHostPort(r.RemoteAddr)
	api, err := p.client(r.Context(), access.Peer{Identity: id, From: from})
	return dashboard.Session{User: id.Name, API: api}, err
}

// client returns an API client that is connected to this daemon within the process. Its requests have the rights of
// the peer, and the audit log has the peer's address for them. The client stays open at least until ctx ends.
func (p *pages) client(ctx context.Context, peer access.Peer) (client.APIClient, error) {
	key, err := json.Marshal(peer)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.clients[string(key)]
	if c == nil {
		if len(p.clients) >= maxPageClients {
			p.closeUnused()
		}
		if c, err = p.connect(peer); err != nil {
			return nil, err
		}
		p.clients[string(key)] = c
	}
	c.requests++
	context.AfterFunc(ctx, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		c.requests--
	})
	return c, nil
}

// closeUnused closes the clients that no request uses. The caller holds the lock.
func (p *pages) closeUnused() {
	for key, c := range p.clients {
		if c.requests == 0 {
			_ = c.close() // nothing is in progress
			delete(p.clients, key)
		}
	}
}

func (p *pages) connect(peer access.Peer) (*pageClient, error) {
	l := inbound.NewListener("dashboard")
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		near, far, err := p.pipe()
		if err != nil {
			return nil, err
		}
		if err := l.Offer(ctx, far); err != nil {
			near.Close()
			far.Close()
			return nil, err
		}
		return near, nil
	}

	api, err := client.New(client.WithHost("unix://dashboard"), client.WithDialContext(dial))
	if err != nil {
		return nil, err
	}
	member := p.group.Add(l, peer, nil)
	return &pageClient{APIClient: api, close: func() error { return errors.Join(api.Close(), member.Close()) }}, nil
}

// Pipe returns the ends of a connection within this process. They must have the method CloseWrite, because a stream of
// the API closes one direction before the other.
type Pipe func() (near, far net.Conn, err error)

// SocketPair is the Pipe of a real daemon.
func SocketPair() (near, far net.Conn, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}

	var ends [2]net.Conn
	for i, fd := range fds {
		f := os.NewFile(uintptr(fd), "dashboard")
		c, errConn := net.FileConn(f)
		err = errors.Join(err, errConn, f.Close())
		ends[i] = c
	}
	if err == nil {
		return ends[0], ends[1], nil
	}

	for _, c := range ends {
		if c != nil {
			c.Close()
		}
	}
	return nil, nil, err
}
