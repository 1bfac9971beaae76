//go:build root

package overlay

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
)

// secret is a payload that must not be visible between hosts.
var secret = bytes.Repeat([]byte("nobody else is to read this. "), 40)

func dataKeys(ids ...uint32) (all []cluster.DataKey) {
	for _, id := range ids {
		all = append(all, cluster.DataKey{ID: id, Key: bytes.Repeat([]byte{byte(id)}, 32)})
	}
	return all
}

// TestEncrypted: traffic between tasks of an encrypted network arrives intact and is unreadable on the wire,
// in both families and over an underlay of either. It covers WireGuard, the kernel's IPsec, and a mix
// in which one host lacks IPsec.
func TestEncrypted(t *testing.T) {
	for _, variant := range []struct {
		name     string
		esp      int // number of hosts with IPsec
		overIPv6 bool
	}{
		{"WireGuard over IPv4", 0, false}, {"WireGuard over IPv6", 0, true},
		{"kernel over IPv4", 3, false}, {"kernel over IPv6", 3, true},
		{"both over IPv4", 2, false}, {"both over IPv6", 2, true},
	} {
		t.Run(variant.name, func(t *testing.T) {
			l := newLab(t)
			p := dualStackPlan(variant.overIPv6)
			p.net.Encrypted, p.net.HostKeys = true, dataKeys(1, 2, 3)
			for i, h := range l.hosts[1:] {
				if variant.overIPv6 {
					h.addr = underlayIPv6(h.addr)
				}
				if _, err := h.place.choose(4789); err != nil {
					t.Fatal(err)
				}
				if i >= variant.esp {
					h.withoutESP()
				} else if p.esp[i+1] = h.ESP(); p.esp[i+1] == nil {
					t.Skip("this kernel has no ESP; see make test-vm PART=crypt")
				}
			}
			testEncrypted(t, l, p, variant.esp)
			if t.Failed() {
				t.Log(l.log.String())
			}
		})
	}
}

func (h *host) withoutESP() { h.esp.ipsec.Close() }

func testEncrypted(t *testing.T, l *lab, p *plan, esp int) {
	wire := capture(t, l)
	l.assign(p)
	for i, a := range dualStackTasks {
		ns, gw := l.hosts[i+1].container(fmt.Sprint("c", i+1))
		l.hosts[i+1].attach("app", fmt.Sprint("t", i+1), ns, a[0], "eth0", gw)
		l.serve(ns, fmt.Sprint("t", i+1), ":80")
	}
	if by := l.hosts[1].Network("app").ViaPort; (esp < 3) != slices.Contains(by, p.data(3)) {
		t.Errorf("%d hosts have IPsec, but WireGuard reaches %v", esp, by)
	}
	t.Run("between tasks", func(t *testing.T) { testIPv6Reach(t, l) })
	t.Run("virtual address", func(t *testing.T) { testIPv6VIP(t, l) })
	c, d := l.connect("skov-c1", "[fd00:1::c]:80"), l.connect("skov-c1", "[fd00:1::10d]:80")
	defer c.Close()
	defer d.Close()
	much := func(t *testing.T) { testLargeTransfer(t, c); testLargeTransfer(t, d) }
	t.Run("much at once", much)
	t.Run("keys change", func(t *testing.T) {
		p.net.HostKeys = dataKeys(2, 3, 4)
		for i, h := range l.hosts[1:] { // one host at a time, as in a real swarm
			if err := h.Apply(context.Background(), false, p.items(i + 1)[:1]); err != nil {
				t.Fatal(err)
			}
			much(t)
		}
	})
	t.Run("daemon restart", func(t *testing.T) {
		h := l.hosts[1]
		h.restart()
		if esp == 0 {
			h.withoutESP()
		} else if !bytes.Equal(h.ESP(), p.esp[1]) {
			t.Error("the ESP key changed although the kernel's states were kept")
		}
		l.assign(p)
		much(t)
	})
	got := wire()
	if wantPort, wantESP := esp < 3, esp > 1; got.port > 1000 != wantPort || got.esp > 1000 != wantESP || got.clear > 0 {
		t.Errorf("on the wire: %+v", got)
	}
	wire = capture(t, l)
	if err := l.in("skov-cl1", func() error {
		c, err := net.Dial("udp4", "10.99.0.1:9")
		if err == nil {
			_, err = c.Write(secret)
			c.Close()
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if wire().clear == 0 { // a reply may quote it, so the count can exceed 1
		t.Error("the capture missed a plaintext packet")
	}
	t.Run("in clear", func(t *testing.T) { testPlaintextIsDropped(t, l, p.six) })
}

// testLargeTransfer echoes some megabytes over a connection.
func testLargeTransfer(t *testing.T, c *tcpConn) {
	t.Helper()
	const times = 2000
	_ = c.SetDeadline(time.Now().Add(10 * patience))
	go func() {
		for range times {
			if _, err := c.Write(secret); err != nil {
				return
			}
		}
	}()
	got := make([]byte, len(secret))
	for i := range times {
		if _, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, secret) {
			t.Fatalf("after %d: %q, %v", i, got[:20], err)
		}
	}
}

// traffic counts packets: those to the port of WireGuard, ESP packets, and those that are plain VXLAN
// or contain the secret.
type traffic struct {
	port, esp, clear int
	clearWith        []netip.Addr // sources and destinations of the clear ones
}

// capture captures packets on the hosts' link. The returned function stops it and returns the counts.
func capture(t *testing.T, l *lab) func() traffic {
	t.Helper()
	const every = unix.ETH_P_ALL<<8 | unix.ETH_P_ALL>>8 // in network byte order
	fd := -1
	err := l.in("skov-u", func() (err error) {
		if fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW, every&0xffff); err != nil {
			return err
		}
		u1, err := net.InterfaceByName("u1")
		if err != nil {
			return err
		}
		return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: every & 0xffff, Ifindex: u1.Index})
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 100000}); err != nil {
		t.Fatal(err)
	}
	var got traffic
	var reading sync.WaitGroup
	done := make(chan struct{})
	reading.Go(func() {
		buf := make([]byte, 1<<17)
		for {
			n, _, err := unix.Recvfrom(fd, buf, 0)
			if err != nil {
				select {
				case <-done:
					return
				default:
					continue
				}
			}
			proto, udp, addrs := buf[14+9], 14+20, buf[14+12:14+20]
			if binary.BigEndian.Uint16(buf[12:]) == unix.ETH_P_IPV6 {
				proto, udp, addrs = buf[14+6], 14+40, buf[14+8:14+40]
			}
			port := binary.BigEndian.Uint16(buf[udp+2:])
			before := got.clear
			switch {
			case proto == unix.IPPROTO_ESP:
				got.esp++
			case port == 4790:
				got.port++
			case port == 4789 || port == 4793:
				got.clear++
			}
			if bytes.Contains(buf[:n], secret[:20]) {
				got.clear++
			}
			if got.clear > before {
				for raw := range slices.Chunk(addrs, len(addrs)/2) {
					addr, _ := netip.AddrFromSlice(raw)
					got.clearWith = append(got.clearWith, addr)
				}
			}
		}
	})
	return func() traffic {
		close(done)
		reading.Wait()
		_ = unix.Close(fd)
		return got
	}
}

// forgedFrame is a UDP packet from the task 10.0.1.11 to port 99 of the task 10.0.1.12.
var forgedFrame = []byte{
	2, 0x42, 10, 0, 1, 12, 2, 0x42, 10, 0, 1, 11, 8, 0, // Ethernet
	0x45, 0, 0, 32, 0, 0, 0, 0, 64, unix.IPPROTO_UDP, 0x64, 0xb7, 10, 0, 1, 11, 10, 0, 1, 12, // IP
	0, 99, 0, 99, 0, 12, 0, 0, 'e', 'v', 'i', 'l',
}

// testPlaintextIsDropped: plain VXLAN frames are dropped, and so are those at the port of WireGuard. They come
// from a host of the network, so that the rules about senders let them pass.
func testPlaintextIsDropped(t *testing.T, l *lab, overIPv6 bool) {
	var heard net.PacketConn
	if err := l.in("skov-c2", func() (err error) { heard, err = net.ListenPacket("udp4", ":99"); return }); err != nil {
		t.Fatal(err)
	}
	defer heard.Close()
	at := "10.99.0.2"
	if overIPv6 {
		at = "fd99::2"
	}
	send := func(port string, head ...byte) {
		err := l.in("skov-h1", func() error {
			c, err := net.Dial("udp", net.JoinHostPort(at, port))
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Write(append(head, forgedFrame...))
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	send("4789", 8, 0, 0, 0, 0, 0x10, 1, 0)
	send("4793", 8, 0, 0, 0, 0, 0x10, 1, 0)
	send("4790", 8, 0, 0, 0, 0, 0x10, 1, 0)
	// A valid packet that is sent after them must be the first to arrive.
	if err := l.in("skov-c1", func() error {
		c, err := net.Dial("udp4", "10.0.1.12:99")
		if err == nil {
			_, err = c.Write([]byte("good"))
			c.Close()
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 100)
	n, from, err := heard.ReadFrom(b)
	if err != nil || string(b[:n]) != "good" || !strings.HasPrefix(from.String(), "10.0.1.11:") {
		t.Errorf("%q from %v, %v", b[:n], from, err)
	}
}
