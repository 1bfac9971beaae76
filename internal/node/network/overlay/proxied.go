package overlay

import (
	"hash/fnv"
	"net"
	"net/netip"

	"github.com/pires/go-proxyproto"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/hostport"
)

// If a service uses the PROXY protocol (skep.publish.proxy), the rules do not redirect connections to its
// published port. A relay accepts them, connects to an address in 127.128.0.0/9 that only this host
// reaches, and first sends the client's address there. The rules redirect this second connection to a task.

// innerNet has the addresses from inner.
var innerNet = cluster.RelayNet()

// inner returns the address for the relay's connections to the service's tasks. It is derived from the virtual
// IP, so that each service has another one.
func (t *target) inner() netip.Addr {
	b := t.svc.VIP.As4()
	return netip.AddrFrom4([4]byte{127, b[1] | 128, b[2], b[3]})
}

// redirectInnerPorts changes redirected, the ports that get rules. Each listening port with the PROXY protocol is
// replaced by its inner address, so that the client's connection reaches the relay.
func redirectInnerPorts(redirected, listening map[hostport.Key]publication) {
	for p, to := range listening {
		if to.proxy != 0 {
			delete(redirected, p)
			redirected[hostport.Key{Addr: to.inner(), Proto: p.Proto, Port: p.Port}] = publication{target: to.target, port: to.port, own: true}
		}
	}
}

// onward returns a function that selects the target and the PROXY header of each connection to a proxied
// port.
func (h *meshPorts) onward(p hostport.Key) func(*net.TCPConn) (hostport.Onward, bool) {
	return func(c *net.TCPConn) (on hostport.Onward, ok bool) {
		client, here := addrOf(c.RemoteAddr()), addrOf(c.LocalAddr())
		to, ok := h.at(p)
		// Refuse if the port is no longer published with the PROXY protocol, or the client is not allowed. Also refuse a
		// connection to the inner address, which would loop: it arrives here only if the rules for that address are missing.
		if !ok || to.proxy == 0 || !to.admits(client) || here == to.inner() {
			return on, false
		}
		on.To = netip.AddrPortFrom(to.inner(), p.Port)
		if to.svc.BySource { // the rules hash the source address, so derive it from the client's
			h := fnv.New32a()
			h.Write(client.AsSlice())
			s := h.Sum(nil)
			on.From = netip.AddrFrom4([4]byte{127, s[0]&127 | 1, s[1], s[2]}) // outside innerNet and 127.0.0.0/16
		}
		var err error
		on.Hello, err = proxyproto.HeaderProxyFromAddrs(to.proxy, c.RemoteAddr(), c.LocalAddr()).Format()
		return on, err == nil
	}
}

func addrOf(a net.Addr) netip.Addr { return a.(*net.TCPAddr).AddrPort().Addr().Unmap() }
