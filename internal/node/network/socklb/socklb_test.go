package socklb

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/namespace/namespacetest"
)

// TestSocketsAreRedirected connects to virtual IPs for which there is no rule and no route.
func TestSocketsAreRedirected(t *testing.T) {
	ns := namespacetest.New(t)
	root, err := Root()
	if err != nil {
		t.Skip("NOT TESTED:", err)
	}
	b, err := New(root)
	if err != nil {
		t.Skip("NOT TESTED: this kernel cannot redirect sockets:", err)
	}
	defer b.Close()
	cookie, err := Cookie(ns)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		network, vip, others string
		backends             []string
	}{
		{"tcp4", "10.1.1.1", "10.1.1.2", []string{"127.0.0.2", "127.0.0.3", "127.0.0.4"}},
		{"tcp6", "fd01::1", "fd01::2", []string{"::1"}},
	} {
		t.Run(c.network, func(t *testing.T) {
			vip := netip.MustParseAddr(c.vip)
			var to []netip.Addr
			for _, a := range c.backends {
				to = append(to, netip.MustParseAddr(a))
				serve(t, ns, c.network, a)
			}
			ask := func() string {
				var got, peer string
				err := namespace.Do(ns, func() error {
					conn, err := net.Dial(c.network, netip.AddrPortFrom(vip, 80).String())
					if err != nil {
						return err
					}
					defer conn.Close()
					peer = conn.RemoteAddr().String()
					_, err = fmt.Fscan(conn, &got)
					return err
				})
				if err != nil {
					return "none"
				}
				if peer != netip.AddrPortFrom(vip, 80).String() {
					t.Errorf("peer address = %s, want the VIP", peer)
				}
				return got
			}
			if err := b.Lead(7, vip, to); err != nil {
				t.Fatal(err)
			}
			if got := ask(); got != "none" {
				t.Errorf("a namespace outside the network is redirected to %s", got)
			}
			if err := errors.Join(b.Join(cookie, 8), b.Join(cookie, 7)); err != nil {
				t.Fatal(err)
			}
			seen := map[string]bool{}
			for range 60 {
				seen[ask()] = true
			}
			if len(seen) != len(to) || seen["none"] {
				t.Errorf("redirected to %v, want %v", seen, to)
			}
			if err := b.Lead(7, vip, to[:1]); err != nil {
				t.Fatal(err)
			}
			for range 20 {
				if got := ask(); got != to[0].String() {
					t.Fatalf("redirected to %s after that back end left", got)
				}
			}
			if err := errors.Join(b.Lead(7, vip, nil), b.Lead(7, vip, nil)); err != nil || ask() != "none" {
				t.Errorf("%v; want no error and no redirection without back ends", err)
			}
			if err := errors.Join(b.Lead(7, vip, to), b.Leave(cookie, 7), b.Leave(cookie, 7)); err != nil || ask() != "none" {
				t.Errorf("%v; want no error and no redirection after leaving the network", err)
			}
		})
	}
}

// serve answers with the address that was connected to.
func serve(t *testing.T, ns netns.NsHandle, network, addr string) {
	t.Helper()
	var l net.Listener
	err := namespace.Do(ns, func() (err error) {
		if lo, err := netlink.LinkByName("lo"); err != nil {
			return err
		} else if err := netlink.LinkSetUp(lo); err != nil {
			return err
		}
		l, err = net.Listen(network, net.JoinHostPort(addr, "80"))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			fmt.Fprintln(c, c.LocalAddr().(*net.TCPAddr).IP)
			c.Close()
		}
	}()
}
