//go:build root

package overlay

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// startTunnelled starts a task on each host in an encrypted network without IPsec.
func startTunnelled(l *lab, p *plan) {
	p.net.Encrypted, p.net.HostKeys = true, dataKeys(1, 2, 3)
	for _, h := range l.hosts[1:] {
		h.withoutESP()
	}
	l.assign(p)
	for i, h := range l.hosts[1:] {
		ns, gw := h.container(fmt.Sprint("c", i+1))
		h.attach("app", fmt.Sprint("t", i+1), ns, fmt.Sprint("10.0.1.1", i+1), "eth0", gw)
		l.serve(ns, fmt.Sprint("t", i+1), ":80")
	}
}

// sendTogether sends UDP packets of equal size to a link-local address in one system call.
func (l *lab) sendTogether(ns, device, to string, port int, packets ...[]byte) {
	l.t.Helper()
	err := l.in(ns, func() error {
		by, err := net.InterfaceByName(device)
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		if err := unix.SetsockoptInt(fd, unix.IPPROTO_UDP, unix.UDP_SEGMENT, len(packets[0])); err != nil {
			return err
		}
		return unix.Sendto(fd, slices.Concat(packets...), 0, &unix.SockaddrInet6{Addr: netip.MustParseAddr(to).As16(), Port: port, ZoneId: uint32(by.Index)})
	})
	if err != nil {
		l.t.Fatal(err)
	}
}

// TestTunnelAdmitsOnlyVXLANOfMembers: a frame reaches a task only if it comes through the tunnel from a node of the
// task's network, and the tunnel leads to no other port of the host.
func TestTunnelAdmitsOnlyVXLANOfMembers(t *testing.T) {
	l := newLab(t)
	app, other := appPlan(), appPlan()
	startTunnelled(l, app)
	other.net.ID, other.net.VNI, other.endpoints, other.services = "other", 0x3000, nil, nil
	other.net.Encrypted, other.net.HostKeys = true, app.net.HostKeys
	l.assign(app, other)
	// Host 3 stays a peer of the tunnel.
	l.change(nodeapi.Item{Kind: nodeapi.ItemPeer, ID: "app/n3"}, nodeapi.Item{Kind: nodeapi.ItemEndpoint, ID: "app/t3"})
	listen := func(ns string) (c net.PacketConn) {
		if err := l.in(ns, func() (err error) { c, err = net.ListenPacket("udp", ":99"); return err }); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	task, host := listen("skov-c2"), listen("skov-h2")
	packet := func(of *plan, text string) []byte {
		header := binary.BigEndian.AppendUint32([]byte{8, 0, 0, 0}, of.net.VNI<<8)
		return append(header, bytes.Replace(forgedFrame, []byte("evil"), []byte(text), 1)...)
	}
	send := func(ns, device, to string, port int, text string) {
		t.Helper()
		l.sendTogether(ns, device, to, port, packet(app, text))
	}
	// first returns the end of the first packet that a socket has received.
	first := func(c net.PacketConn) string {
		b := make([]byte, 100)
		_ = c.SetReadDeadline(time.Now().Add(firstContact))
		n, _, err := c.ReadFrom(b)
		if err != nil {
			return err.Error()
		}
		return string(b[n-4 : n])
	}
	two := tunnelAddr("n2").String()
	// arrived waits for a packet through the tunnel of a host, after which its earlier ones have been handled.
	arrived := func(ns string, packets ...[]byte) {
		t.Helper()
		before := l.ip("skov-h2", "-s link show sk-wg")
		l.sendTogether(ns, "sk-wg", two, 4789, packets...)
		for start := time.Now(); l.ip("skov-h2", "-s link show sk-wg") == before; {
			if time.Since(start) > firstContact {
				t.Fatalf("nothing arrives from %s", ns)
			}
		}
	}
	arrived("skov-h3", packet(app, "last"))
	arrived("skov-h3", packet(other, "mine"), packet(app, "next")) // if they were merged, the firewall would see only the first
	send("skov-h1", "sk-wg", two, 99, "port")
	send("skov-h1", "sk-wg", two, 4789, "good")
	if got := first(task); got != "good" {
		t.Errorf("the task received %q first, want the member's frame", got)
	}
	send("skov-h1", "eth0", "fd99::2", 99, "link")
	if got := first(host); got != "link" {
		t.Errorf("the host received %q first, want nothing from the tunnel", got)
	}

	l.nft("skov-h2", "flush ruleset\n")
	l.ip("skov-h2", "addr add "+two+"/64 dev eth0 nodad")
	l.ip("skov-h1", "addr add "+tunnelAddr("n1").String()+"/64 dev eth0 nodad")
	send("skov-h1", "eth0", two, 4789, "bare")
	send("skov-h1", "eth0", two, 99, "link")
	if got := first(host); got != "link" {
		t.Fatalf("the host received %q by its link", got)
	}
	send("skov-h1", "sk-wg", two, 4789, "good")
	if got := first(task); got != "good" {
		t.Errorf("without firewall rules the task received %q first, want the encrypted frame", got)
	}

	// Host 2 now answers for its address in the tunnel on the link, too.
	wire := capture(t, l)
	for _, state := range []string{"up", "down"} {
		l.ip("skov-h1", "link set sk-wg "+state)
		err := l.in("skov-c1", func() error {
			c, err := net.Dial("udp4", "10.0.1.12:98")
			if err == nil {
				_, err = c.Write(secret)
				c.Close()
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if got := wire(); got.clear > 0 {
		t.Errorf("on the wire: %+v", got)
	}
}

// TestTunnelFollowsChanges: traffic returns after the interface was deleted and after a node got a new key, and the
// interface exists only while a network needs it.
func TestTunnelFollowsChanges(t *testing.T) {
	l := newLab(t)
	p := appPlan()
	p.net.MTU = 1450 // too large for the path
	startTunnelled(l, p)
	transfer := func(t *testing.T) {
		c := l.connect("skov-c1", "10.0.1.12:80")
		defer c.Close()
		testLargeTransfer(t, c)
	}
	t.Run("a large MTU", transfer)
	t.Run("interface deleted", func(t *testing.T) {
		l.ip("skov-h1", "link del sk-wg")
		if err := l.hosts[1].Repair(t.Context(), false); err != nil {
			t.Fatal(err)
		}
		transfer(t)
	})
	t.Run("new key", func(t *testing.T) {
		if err := l.hosts[2].tunnel.key.remove(); err != nil {
			t.Fatal(err)
		}
		l.assign(p)
		transfer(t)
	})
	t.Run("no other node", func(t *testing.T) {
		alone := slices.DeleteFunc(p.items(1), func(it nodeapi.Item) bool { return it.Kind != nodeapi.ItemNetwork })
		if err := l.hosts[1].Apply(t.Context(), true, alone); err != nil {
			t.Fatal(err)
		}
		if links := l.links("skov-h1"); strings.Contains(links, "sk-wg") || strings.Contains(links, "skw-") {
			t.Errorf("interfaces:\n%s", links)
		}
	})
}

// TestEachNodeIsReachedByOneMethod: a host with both VXLAN devices selects one for each node, and changes it when
// IPsec reaches the node. IPsec is only pretended, so its packets are visible.
func TestEachNodeIsReachedByOneMethod(t *testing.T) {
	l := newLab(t)
	p := appPlan()
	startTunnelled(l, p)
	for _, withESP := range [][]int{{1, 2}, {1, 2, 3}, {1, 3}} {
		for i := 1; i <= 3; i++ {
			state := &esp{on: slices.Contains(withESP, i), to: map[netip.AddrPort]bool{}}
			for _, peer := range withESP {
				state.to[netip.AddrPortFrom(p.data(peer), 4789)] = state.on
			}
			l.hosts[i].esp.current.Store(state)
		}
		l.assign(p)
		for to := 2; to <= 3; to++ {
			c := l.connect("skov-c1", fmt.Sprintf("10.0.1.1%d:80", to))
			wire := capture(t, l)
			_ = c.SetDeadline(time.Now().Add(10 * patience))
			_, err := c.Write(secret)
			if err == nil {
				_, err = io.ReadFull(c, make([]byte, len(secret)))
			}
			// Packets for the other host do not count: its earlier connections are still open.
			if got := wire(); err != nil || slices.Contains(got.clearWith, p.data(to)) != slices.Contains(withESP, to) {
				t.Errorf("hosts %v have IPsec, from 1 to %d: %+v, %v", withESP, to, got, err)
			}
			defer c.Close()
		}
		if has := strings.Contains(l.links("skov-h1"), "sk-wg"); has != (len(withESP) < 3) {
			t.Errorf("hosts %v have IPsec; host 1 has a WireGuard interface: %t", withESP, has)
		}
	}
}

func TestMTUThatTheTunnelCannotCarry(t *testing.T) {
	l := newLab(t)
	p := appPlan()
	p.net.MTU = 64930
	startTunnelled(l, p)
	larger := *l.hosts[1].view("app")
	larger.net.MTU++
	if err := checkBuildable(&larger); err == nil || !strings.Contains(err.Error(), "MTU 64931") {
		t.Errorf("one byte more: %v", err)
	}
}
