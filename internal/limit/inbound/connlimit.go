package inbound

import (
	"net"
	"net/netip"
	"sync"
)

// ConnLimit limits the number of connections in total and for each client, so that one client
// cannot use up all of them. If the limit is reached, a new connection replaces an old one of a
// client with many connections. The zero value has no limits.
type ConnLimit struct {
	Max       int // in total; 0: no limit
	PerClient int // for each client; 0: no limit

	mu sync.Mutex
	n  int
	at uint64
	by map[string][]*connSlot // by client, the oldest first
}

type connSlot struct {
	client string
	known  bool
	at     uint64
	evict  func()
}

// Acquire adds a connection of a client, until release is called. evict is called if another connection
// replaces it. Known clients take precedence over unknown ones. ok is false if no connection can be replaced.
func (p *ConnLimit) Acquire(client string, known bool, evict func()) (release func(), ok bool) {
	p.mu.Lock()
	var gone *connSlot
	if p.PerClient > 0 && len(p.by[client]) >= p.PerClient {
		gone = p.by[client][0]
	} else if p.Max > 0 && p.n >= p.Max {
		if gone = p.victim(client, known); gone == nil {
			p.mu.Unlock()
			return nil, false
		}
	}
	if gone != nil {
		p.drop(gone)
	}
	p.at++
	mine := &connSlot{client: client, known: known, at: p.at, evict: evict}
	if p.by == nil {
		p.by = map[string][]*connSlot{}
	}
	p.by[client] = append(p.by[client], mine)
	p.n++
	p.mu.Unlock()
	if gone != nil {
		gone.evict()
	}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.drop(mine)
	}, true
}

// victim returns the connection to replace: the oldest one of the client with most connections, and unknown
// clients first. A known client keeps its connections if the new client would then have as many, since many
// clients that reconnect at once would only replace each other.
func (p *ConnLimit) victim(client string, known bool) *connSlot {
	var gone *connSlot
	held := 0
	for _, all := range p.by {
		old := all[0]
		switch {
		case old.known && !known:
		case gone == nil, gone.known && !old.known:
			gone, held = old, len(all)
		case old.known && !gone.known:
		case len(all) > held, len(all) == held && old.at < gone.at:
			gone, held = old, len(all)
		}
	}
	if gone != nil && gone.known && gone.client != client && held <= len(p.by[client])+1 {
		return nil
	}
	return gone
}

// drop removes a connection. It is idempotent.
func (p *ConnLimit) drop(old *connSlot) {
	all := p.by[old.client]
	for i := range all {
		if all[i] != old {
			continue
		}
		p.n--
		if len(all) == 1 {
			delete(p.by, old.client)
		} else {
			p.by[old.client] = append(all[:i:i], all[i+1:]...)
		}
		return
	}
}

// Count returns the number of connections.
func (p *ConnLimit) Count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.n
}

// From returns the address that identifies the remote host of a connection, or zero; see Host.
func From(c net.Conn) netip.Addr {
	ap, err := netip.ParseAddrPort(c.RemoteAddr().String())
	if err != nil {
		return netip.Addr{}
	}
	return Host(ap.Addr())
}

// Host returns the address that identifies a host: for IPv6 the /64 network, because a host can use
// any address in it.
func Host(a netip.Addr) netip.Addr {
	a = a.Unmap().WithZone("")
	if a.Is6() && !a.IsLinkLocalUnicast() {
		if of, err := a.Prefix(64); err == nil {
			return of.Addr()
		}
	}
	return a
}
