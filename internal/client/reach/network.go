package reach

import (
	"context"
	"crypto/x509"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/visit"
)

// The limits of the steps of a check.
const (
	lookupTime  = 2 * time.Second
	connectTime = 3 * time.Second // allows for one lost SYN
	requestTime = 4 * time.Second
)

// Network is how this computer reaches others.
type Network struct {
	Dial   visit.Dialer
	Lookup func(ctx context.Context, name string) ([]netip.Addr, error)
	// Roots verify certificates. If Roots is nil, those of the system are used.
	Roots *x509.CertPool
}

// System returns the network of this process. It uses no proxy, whose URL may have a password.
func System() *Network {
	return &Network{
		Dial: new(net.Dialer).DialContext,
		Lookup: func(ctx context.Context, name string) ([]netip.Addr, error) {
			return net.DefaultResolver.LookupNetIP(ctx, "ip", name)
		},
	}
}

type networkKey struct{}

// WithNetwork returns the context of a command that a user has typed. Other programs, such as the job of a commit, have
// no network in their context, and so check nothing.
func WithNetwork(ctx context.Context, n *Network) context.Context {
	return context.WithValue(ctx, networkKey{}, n)
}

// NetworkOf returns the network of WithNetwork, or nil.
func NetworkOf(ctx context.Context) *Network {
	n, _ := ctx.Value(networkKey{}).(*Network)
	return n
}

// Resolve returns the addresses of a DNS name, or the address that host is.
func (n *Network) Resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if addr, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{addr.Unmap()}, nil
	}

	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()

	addrs, err := n.Lookup(ctx, host)
	for i := range addrs {
		addrs[i] = addrs[i].Unmap()
	}

	return addrs, err
}

// Accepts reports whether a port accepts a connection.
func (n *Network) Accepts(ctx context.Context, addr netip.AddrPort) bool {
	return n.connect(ctx, []netip.Addr{addr.Addr()}, addr.Port()).failure == ""
}

// connection is the result of an attempt to connect.
type connection struct {
	addr    netip.Addr
	failure Outcome // Timeout, Refused or NoRoute; empty after a success
}

// connect tries a port at all addresses at once, and returns the first success. Otherwise it prefers a failure other than
// NoRoute, which is usual for IPv6. addrs must not be empty.
func (n *Network) connect(ctx context.Context, addrs []netip.Addr, port uint16) (best connection) {
	ctx, cancel := context.WithTimeout(ctx, connectTime)
	defer cancel()

	results := make(chan connection, len(addrs))
	for _, addr := range addrs {
		go func() {
			conn, err := n.Dial(ctx, "tcp", netip.AddrPortFrom(addr, port).String())
			if err == nil {
				conn.Close()
			}
			results <- connection{addr, failureOf(err)}
		}()
	}

	for range addrs {
		c := <-results
		if c.failure == "" {
			return c
		}
		if best.failure == "" || best.failure == NoRoute {
			best = c
		}
	}

	return best
}

func failureOf(err error) Outcome {
	const refusedOnWindows = syscall.Errno(10061)

	netErr, isNetErr := errors.AsType[net.Error](err)
	switch {
	case err == nil:
		return ""
	case isNetErr && netErr.Timeout():
		return Timeout
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, refusedOnWindows):
		return Refused
	}

	return NoRoute
}
