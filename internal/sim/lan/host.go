package lan

import (
	"context"
	"net"
	"net/netip"

	"github.com/hashicorp/memberlist"

	"github.com/skep-dev/skep/internal/swarm/gossip"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// Attach returns c with the network of the host that has the address ip.
func (l *LAN) Attach(ip netip.Addr, c membership.Config) membership.Config {
	c.Host = nic{ip}
	c.Gossip = func(tls func(net.Conn)) memberlist.Transport { return l.openGossipPort(ip, tls) }
	c.Listen = func(addr string) (net.Listener, error) { return l.Listen(ip, addr) }
	c.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return l.Dial(ctx, ip, addr) }
	c.DialOther = func(ctx context.Context, _, addr string) (net.Conn, error) { return l.Dial(ctx, ip, addr) }
	c.Answers = func(_ context.Context, host netip.AddrPort) bool { return l.answers(ip, host.Addr()) }
	return c
}

// gossipPort is a transport, with the listener for the connections of other nodes to the same port.
type gossipPort struct {
	*transport
	listener net.Listener
}

func (l *LAN) openGossipPort(ip netip.Addr, tls func(net.Conn)) memberlist.Transport {
	addr := netip.AddrPortFrom(ip, gossip.Port)
	listener, err := l.Listen(ip, addr.String())
	if err != nil {
		panic(err)
	}

	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go tls(conn)
		}
	}()

	return gossipPort{l.transportOf(addr), listener}
}

// Shutdown implements memberlist.Transport. The next daemon uses the same transport.
func (p gossipPort) Shutdown() error { return p.listener.Close() }

// firstIsolated is the first number for partitions with a single host.
const firstIsolated = 1000

// Isolate moves a host to a partition of its own.
func (l *LAN) Isolate(host netip.Addr) { l.Move(firstIsolated+int(host.As4()[3]), host) }

// nic is the only network interface of a host. It implements membership.Host.
type nic struct{ ip netip.Addr }

func (n nic) Interfaces() ([]membership.Interface, error) {
	return []membership.Interface{{Name: "eth0", Addrs: []netip.Addr{n.ip}}}, nil
}

func (n nic) IsLocal(a netip.Addr) bool { return a == n.ip }
