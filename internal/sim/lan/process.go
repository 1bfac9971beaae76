package lan

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Process has the sockets of a program that outlives its host's daemon, such as a container.
type Process struct {
	lan  *LAN
	host netip.Addr
	// addrs are the addresses at which it listens: its own, or that of its host.
	addrs  []netip.Addr
	exited bool // guarded by lan.mu
}

// nowhere is the host of the addresses of processes that have exited. No packet reaches it.
var nowhere = netip.IPv4Unspecified()

// NewProcess returns a process on a host. All hosts reach it at addrs, as in an overlay network. If there are none, it
// uses the address of its host.
func (l *LAN) NewProcess(host netip.Addr, addrs ...netip.Addr) *Process {
	if len(addrs) == 0 {
		return &Process{lan: l, host: host, addrs: []netip.Addr{host}}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, addr := range addrs {
		l.hosts[addr] = host
	}
	return &Process{lan: l, host: host, addrs: addrs}
}

// Listen opens the TCP port of addr. As with SO_REUSEPORT, other processes may open it too. New connections go to the
// newest listener.
func (p *Process) Listen(addr string) (net.Listener, error) {
	port, err := portOf(addr)
	if err != nil {
		return nil, err
	}

	p.lan.mu.Lock()
	defer p.lan.mu.Unlock()
	if p.exited {
		return nil, net.ErrClosed
	}
	return p.lan.listen(p, p.host, p.addrs, port)
}

// Dial connects to a TCP port. If the link breaks, the connection is silent for userTimeout, and then fails with
// ETIMEDOUT.
func (p *Process) Dial(ctx context.Context, addr string, userTimeout time.Duration) (net.Conn, error) {
	return p.lan.dial(ctx, end{host: p.host, process: p}, addr, userTimeout)
}

// Ports returns the ports on which the process listens.
func (p *Process) Ports() (ports []uint16) {
	p.lan.mu.Lock()
	defer p.lan.mu.Unlock()
	for _, li := range p.listeners() {
		ports = append(ports, li.port)
	}
	return ports
}

// listeners returns the open listeners of the process. lan.mu is held.
func (p *Process) listeners() []*listener {
	return slices.DeleteFunc(slices.Clone(p.lan.listeners), func(li *listener) bool { return li.process != p })
}

// Exit closes the sockets of the process. Its own addresses no longer answer.
func (p *Process) Exit() {
	l := p.lan
	l.mu.Lock()
	if p.exited { // its addresses may belong to another process by now
		l.mu.Unlock()
		return
	}
	p.exited = true
	for _, addr := range p.addrs {
		if l.hosts[addr] == p.host {
			l.hosts[addr] = nowhere
		}
	}
	listeners := p.listeners()
	conns := slices.DeleteFunc(slices.Collect(maps.Keys(l.conns)), func(c *conn) bool { return c.local.process != p })
	l.mu.Unlock()

	for _, li := range listeners {
		li.Close()
	}
	for _, c := range conns {
		c.Close()
	}
}
