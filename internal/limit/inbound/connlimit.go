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

	mu       sync.Mutex
	n        int                    // connections in total
	seq      uint64                 // of the newest connection
	byClient map[string][]*connSlot // by client, the oldest first
}

type connSlot struct {
	client string
	known  bool
	seq    uint64 // orders the connections by age
	evict  func()
}

// Acquire adds a connection of a client, until release is called. evict is called if another connection
// replaces it. Known clients take precedence over unknown ones. ok is false if no connection can be replaced.
func (p *ConnLimit) Acquire(client string, known bool, evict func()) (release func(), ok bool) {
	p.mu.Lock()
	var replaced *connSlot
	if p.PerClient > 0 && len(p.byClient[client]) >= p.PerClient {
		replaced = p.byClient[client][0]
	} else if p.Max > 0 && p.n >= p.Max {
		if replaced = p.victim(client, known); replaced == nil {
			p.mu.Unlock()
			return nil, false
		}
	}
	if replaced != nil {
		p.drop(replaced)
	}
	p.seq++
	slot := &connSlot{client: client, known: known, seq: p.seq, evict: evict}
	if p.byClient == nil {
		p.byClient = map[string][]*connSlot{}
	}
	p.byClient[client] = append(p.byClient[client], slot)
	p.n++
	p.mu.Unlock()
	if replaced != nil {
		replaced.evict()
	}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.drop(slot)
	}, true
}

// victim returns the connection to replace: the oldest one of the client with most connections, and unknown
// clients first. A known client keeps its connections if the new client would then have as many, since many
// clients that reconnect at once would only replace each other.
func (p *ConnLimit) victim(client string, known bool) *connSlot {
	var best *connSlot
	bestCount := 0
	for _, all := range p.byClient {
		oldest := all[0]
		switch {
		case oldest.known && !known: // an unknown client never replaces a known one
		case best == nil, best.known && !oldest.known:
			best, bestCount = oldest, len(all)
		case oldest.known && !best.known: // keep the unknown one as the victim
		case len(all) > bestCount, len(all) == bestCount && oldest.seq < best.seq:
			best, bestCount = oldest, len(all)
		}
	}
	if best != nil && best.known && best.client != client && bestCount <= len(p.byClient[client])+1 {
		return nil
	}
	return best
}

// drop removes a connection. It is idempotent.
func (p *ConnLimit) drop(old *connSlot) {
	all := p.byClient[old.client]
	for i := range all {
		if all[i] != old {
			continue
		}
		p.n--
		if len(all) == 1 {
			delete(p.byClient, old.client)
		} else {
			p.byClient[old.client] = append(all[:i:i], all[i+1:]...)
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
		if prefix, err := a.Prefix(64); err == nil {
			return prefix.Addr()
		}
	}
	return a
}
