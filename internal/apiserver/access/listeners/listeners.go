// Package listeners joins listeners that are opened and closed while the API is served.
package listeners

import (
	"cmp"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/apiserver/access"
)

// Group is a net.Listener that accepts the connections of its members.
type Group struct {
	conns chan net.Conn
	done  chan struct{}
	log   *slog.Logger

	mu      sync.Mutex
	closed  bool
	members map[*Member]struct{}
}

// New returns a group without members.
func New(log *slog.Logger) *Group {
	return &Group{conns: make(chan net.Conn), done: make(chan struct{}), log: log, members: map[*Member]struct{}{}}
}

// Member is a listener of a group with its open connections.
type Member struct {
	net.Listener
	group *Group
	wrap  func(net.Conn) net.Conn

	mu     sync.Mutex
	peer   access.Peer
	closed bool
	open   map[*Conn]struct{}
}

// Add accepts connections of a listener until the member or the group is closed. peer describes the clients, and
// wrap, which may be nil, adds TLS.
func (g *Group) Add(l net.Listener, peer access.Peer, wrap func(net.Conn) net.Conn) *Member {
	m := &Member{Listener: l, group: g, peer: peer, wrap: wrap, open: map[*Conn]struct{}{}}
	g.mu.Lock()
	closed := g.closed
	g.members[m] = struct{}{}
	g.mu.Unlock()
	if closed {
		m.Close()
		return m
	}
	go m.accept()
	return m
}

// retryDelay is the delay after an error such as too many open files.
const retryDelay = 100 * time.Millisecond

func (m *Member) accept() {
	for {
		c, err := m.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			m.group.log.Warn("cannot accept a connection, will retry", "addr", m.Addr(), "err", err)
			select {
			case <-time.After(retryDelay):
				continue
			case <-m.group.done:
				return
			}
		}
		memberConn := &Conn{Conn: c, member: m}
		if !m.register(memberConn, access.From(c)) {
			c.Close()
			return
		}
		c = memberConn
		if m.wrap != nil {
			c = m.wrap(memberConn)
		}
		select {
		case m.group.conns <- c:
		case <-m.group.done:
			c.Close()
			return
		}
	}
}

// register gives a new connection its peer and adds it to the open ones. It reports false if the member is closed.
func (m *Member) register(c *Conn, from string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	c.peer = m.peer
	c.peer.From, c.peer.Conn = cmp.Or(m.peer.From, from), c
	if !m.closed {
		m.open[c] = struct{}{}
	}
	return !m.closed
}

// SetIdentity changes the rights of new connections, and closes those that have the old ones.
func (m *Member) SetIdentity(id *access.Identity) {
	m.mu.Lock()
	m.peer.Identity = id
	m.mu.Unlock()
	for _, c := range m.Open() {
		if c.peer.Identity != id {
			c.Close()
		}
	}
}

// Open returns the open connections.
func (m *Member) Open() (all []*Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for c := range m.open {
		all = append(all, c)
	}
	return all
}

// Close closes the listener and its connections.
func (m *Member) Close() error {
	m.group.mu.Lock()
	delete(m.group.members, m)
	m.group.mu.Unlock()
	m.mu.Lock()
	m.closed = true
	m.mu.Unlock()
	err := m.Listener.Close()
	for _, c := range m.Open() {
		c.Close()
	}
	return err
}

// Accept implements net.Listener.
func (g *Group) Accept() (net.Conn, error) {
	select {
	case c := <-g.conns:
		return c, nil
	case <-g.done:
		return nil, net.ErrClosed
	}
}

// Close closes the listeners of all members. Their connections stay open: http.Server ends them in order.
func (g *Group) Close() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return nil
	}
	g.closed = true
	close(g.done)
	var all []error
	for m := range g.members {
		all = append(all, m.Listener.Close())
	}
	return errors.Join(all...)
}

// Addr implements net.Listener.
func (g *Group) Addr() net.Addr { return &net.UnixAddr{Name: "access", Net: "unix"} }

// Conn is a connection of a member.
type Conn struct {
	net.Conn
	member *Member
	peer   access.Peer

	mu   sync.Mutex
	user any // see Use
}

// Peer implements access.Conn.
func (c *Conn) Peer() access.Peer { return c.peer }

// NetConn returns the connection that the listener has accepted.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Use records the client of the latest request on the connection.
func (c *Conn) Use(user any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.user = user
}

// User returns what Use has recorded, or nil.
func (c *Conn) User() any {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.user
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.member.mu.Lock()
	delete(c.member.open, c)
	c.member.mu.Unlock()
	return c.Conn.Close()
}

// CloseWrite ends the output of a stream, such as that of an attached client.
func (c *Conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}
