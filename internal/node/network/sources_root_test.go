//go:build root

package network

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// frame sends a UDP packet to port 9 with a payload that identifies it.
func frame(t *testing.T, ns string, src, dst netip.Addr, via net.HardwareAddr, payload string) {
	t.Helper()
	must(t, namespace.DoAt(ns, func(netns.NsHandle) error {
		link, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		udp := binary.BigEndian.AppendUint16(nil, 9)
		udp = binary.BigEndian.AppendUint16(udp, 9)
		udp = binary.BigEndian.AppendUint16(udp, uint16(8+len(payload)))
		udp = append(append(udp, 0, 0), payload...)
		kind, size := uint16(unix.ETH_P_IP), len(udp)
		ip := []byte{0x45, 0, byte((20 + size) >> 8), byte(20 + size), 0, 1, 0, 0, 64, unix.IPPROTO_UDP, 0, 0}
		if src.Is6() {
			kind = unix.ETH_P_IPV6
			ip = []byte{0x60, 0, 0, 0, byte(size >> 8), byte(size), unix.IPPROTO_UDP, 64}
		}
		ip = append(append(ip, src.AsSlice()...), dst.AsSlice()...)
		if src.Is6() { // IPv6 requires a UDP checksum
			pseudo := append(append(append([]byte{}, ip[8:]...), 0, 0, byte(size>>8), byte(size)), 0, 0, 0, unix.IPPROTO_UDP)
			binary.BigEndian.PutUint16(udp[6:], sum(append(pseudo, udp...)))
		} else {
			binary.BigEndian.PutUint16(ip[10:], sum(ip))
		}
		return raw(link, kind, via, append(ip, udp...))
	}))
}

func sum(b []byte) uint16 {
	var s uint32
	for i := range b {
		s += uint32(b[i]) << (8 * (1 - i%2))
	}
	for s > 0xffff {
		s = s>>16 + s&0xffff
	}
	return ^uint16(s)
}

// raw sends a frame on an interface, without the kernel's routing.
func raw(link netlink.Link, kind uint16, to net.HardwareAddr, data []byte) error {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	head := binary.BigEndian.AppendUint16(append(append([]byte{}, to...), link.Attrs().HardwareAddr...), kind)
	return unix.Sendto(fd, append(head, data...), 0, &unix.SockaddrLinklayer{Ifindex: link.Attrs().Index, Halen: 6})
}

// receivedUDP returns the payloads that arrive at UDP port 9 of a namespace.
func receivedUDP(t *testing.T, ns string) <-chan string {
	t.Helper()
	out := make(chan string, 100)
	must(t, namespace.DoAt(ns, func(netns.NsHandle) error {
		c, err := net.ListenPacket("udp", ":9")
		if err != nil {
			return err
		}
		t.Cleanup(func() { c.Close() })
		go func() {
			for buf := make([]byte, 100); ; {
				n, _, err := c.ReadFrom(buf)
				if err != nil {
					return
				}
				out <- string(buf[:n])
			}
		}()
		return nil
	}))
	return out
}

// A container without CAP_NET_ADMIN can send only from its own addresses, to neighbours and to the
// outside, and cannot claim a neighbour's address by ARP. A container with it can.
func TestSpoofedSources(t *testing.T) {
	h := newTestHost(t)
	h.network(network.CreateRequest{Name: "dual", EnableIPv6: &yes})
	request := h.request("free", nil, "dual")
	request.Guarded = false
	free, err := h.Join(context.Background(), request)
	must(t, err)
	t.Cleanup(func() { must(t, h.Leave(context.Background(), request.ContainerID)) })
	bad, victim := h.join("bad", nil, "dual"), h.join("victim", nil, "dual")
	near, far := receivedUDP(t, victim.NetNS), receivedUDP(t, h.outside)
	mac, err := net.ParseMAC(victim.Endpoints[0].MAC)
	must(t, err)
	n := h.store.network("dual")
	for _, six := range hostnet.Families {
		own, other := bad.Endpoints[0].addr(six).Addr(), free.Endpoints[0].addr(six).Addr()
		stranger, outside := netip.MustParseAddr("198.51.100.7"), netip.MustParseAddr(outsideAddr)
		if six {
			stranger, outside = netip.MustParseAddr("2001:db8::7"), netip.MustParseAddr(outsideAddr6)
		}
		for _, c := range []struct {
			what string
			to   netip.Addr
			via  net.HardwareAddr
			at   <-chan string
		}{
			{"a neighbour", victim.Endpoints[0].addr(six).Addr(), mac, near},
			{"the outside", outside, n.Bridge().MAC, far},
		} {
			frame(t, bad.NetNS, other, c.to, c.via, "as a neighbour")
			frame(t, bad.NetNS, stranger, c.to, c.via, "as a stranger")
			frame(t, bad.NetNS, own, c.to, c.via, "as itself") // sent last, so it arrives after the others
			select {
			case got := <-c.at:
				if got != "as itself" {
					t.Errorf("%s received a container's packet sent %s (%s)", c.what, got, hostnet.FamilyName(six))
				}
			case <-time.After(longTimeout):
				t.Errorf("%s received no packet from the container (%s)", c.what, hostnet.FamilyName(six))
			}
		}
		frame(t, free.NetNS, stranger, victim.Endpoints[0].addr(six).Addr(), mac, "trusted")
		if got := <-near; got != "trusted" {
			t.Errorf("a neighbour received %q", got)
		}
	}
	h.arpClaim(bad, free, victim, near)
	if built, err := h.firewall.Check(); built || err != nil {
		t.Errorf("rules had to be put back: %v", err)
	}
	h.stop()
	h.start()
	must(t, h.Adopt(context.Background(), []string{containerID("bad"), containerID("free"), containerID("victim")}))
	frame(t, bad.NetNS, netip.MustParseAddr("198.51.100.7"), victim.Endpoints[0].Addr.Addr(), mac, "as a stranger")
	frame(t, bad.NetNS, bad.Endpoints[0].Addr.Addr(), victim.Endpoints[0].Addr.Addr(), mac, "as itself")
	if got := <-near; got != "as itself" {
		t.Errorf("after a daemon restart a neighbour received a container's packet sent %s", got)
	}
}

// The bridge hands frames to a link-local group address to the port itself, without its rules.
func TestHostAcceptsNothingAtAContainersPort(t *testing.T) {
	h := newTestHost(t)
	h.network(network.CreateRequest{Name: "dual", EnableIPv6: &yes})
	must(t, namespace.DoAt(h.ns, func(netns.NsHandle) error { // as on real hosts
		_, err := namespace.Set("net/ipv6/conf/default/disable_ipv6", "0")
		return err
	}))
	bad, host := h.join("bad", nil, "dual"), receivedUDP(t, h.ns)
	group := net.HardwareAddr{0x01, 0x80, 0xc2, 0, 0, 0x0e}
	frame(t, bad.NetNS, netip.MustParseAddr("198.51.100.7"), h.addr, group, "forged")
	must(t, namespace.DoAt(h.ns, func(netns.NsHandle) error {
		off, err := os.ReadFile("/proc/sys/net/ipv6/conf/" + h.store.sandbox(containerID("bad")).Endpoints[0].HostLink + "/disable_ipv6")
		if string(off) != "1\n" {
			t.Error("the port takes router advertisements")
		}
		return err
	}))
	frame(t, bad.NetNS, bad.Endpoints[0].Addr.Addr(), h.addr, h.store.network("dual").Bridge().MAC, "the end")
	for got := ""; got != "the end"; {
		select {
		case got = <-host:
			if got != "the end" {
				t.Errorf("the host received the packet %q", got)
			}
		case <-time.After(longTimeout):
			t.Fatal("the host received no packet")
		}
	}
}

func TestContainerCannotTakeANeighboursMAC(t *testing.T) {
	h := newTestHost(t)
	bad, victim, peer := h.join("bad", nil, "bridge"), h.join("victim", nil, "bridge"), h.join("peer", nil, "bridge")
	mac, err := net.ParseMAC(victim.Endpoints[0].MAC)
	must(t, err)
	near := receivedUDP(t, victim.NetNS)
	must(t, namespace.DoAt(bad.NetNS, func(netns.NsHandle) error {
		link, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		link.Attrs().HardwareAddr = mac // raw sends from it
		return raw(link, 0x88b5, h.store.network("bridge").Bridge().MAC, make([]byte, 50))
	}))
	frame(t, peer.NetNS, peer.Endpoints[0].Addr.Addr(), victim.Endpoints[0].Addr.Addr(), mac, "for the victim")
	select {
	case <-near:
	case <-time.After(longTimeout):
		t.Error("the bridge sends the victim's packets elsewhere")
	}
}

// Packets to the source port of a masqueraded connection go to its container.
func TestContainersDoNotSendFromTheSwarmsPorts(t *testing.T) {
	h := newTestHost(t)
	c := h.join("c", nil, "bridge")
	echo(t, h.outside, "udp", 7)
	for port, keeps := range map[int]bool{4789: false, 5060: true} {
		must(t, namespace.DoAt(c.NetNS, func(netns.NsHandle) error {
			conn, err := net.DialUDP("udp4", &net.UDPAddr{Port: port}, &net.UDPAddr{IP: net.ParseIP(outsideAddr), Port: 7})
			if err != nil {
				return err
			}
			defer conn.Close()
			conn.SetDeadline(time.Now().Add(longTimeout))
			conn.Write([]byte("x"))
			seen := make([]byte, 100)
			n, err := conn.Read(seen)
			if (string(seen[:n]) == fmt.Sprint(hostAddr, ":", port)) != keeps {
				t.Errorf("a packet from port %d leaves the host from %s", port, seen[:n])
			}
			return err
		}))
	}
}

// Answers of a container may leave by another interface than the one on which the request arrived,
// also if it was connected to that network while it ran.
func TestAsymmetricReplies(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.network(network.CreateRequest{Name: "b", EnableIPv6: &yes, Options: map[string]string{hostnet.OptMode4: hostnet.ModeOpen}})
	h.network(network.CreateRequest{Name: "a", EnableIPv6: &yes})
	h.routedTo("b")
	web := h.join("web", nil, "b")
	echo(t, web.NetNS, "tcp", 80)
	reaches(t, "directly", h.outside, "tcp", at(web, 0, 80), outsideAddr)
	_, err := h.Connect(ctx, containerID("web"), EndpointRequest{Network: "a"}) // it takes over the default route
	must(t, err)
	for _, family := range []string{"-4", "-6"} {
		if got := h.inAt(web.NetNS, "ip "+family+" route show default"); !strings.Contains(got, "eth1") || strings.Count(got, "default") != 1 {
			t.Fatalf("the default route: %s", got)
		}
	}
	reaches(t, "answered by the other network", h.outside, "tcp", at(web, 0, 80), outsideAddr)
	must(t, h.Disconnect(ctx, containerID("web"), "a", false))
	reaches(t, "directly again", h.outside, "tcp", at(web, 0, 80), outsideAddr)
}

// arpClaim sends an ARP request with another container's address as the sender, and checks that the
// neighbour does not learn it.
func (h *testHost) arpClaim(bad, whose, victim *Sandbox, near <-chan string) {
	t := h.t
	t.Helper()
	owner, asked := whose.Endpoints[0].Addr.Addr(), victim.Endpoints[0].Addr.Addr()
	mac, err := net.ParseMAC(victim.Endpoints[0].MAC)
	must(t, err)
	must(t, namespace.DoAt(bad.NetNS, func(netns.NsHandle) error {
		link, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		arp := append([]byte{0, 1, 8, 0, 6, 4, 0, 1}, link.Attrs().HardwareAddr...)
		arp = append(append(append(arp, owner.AsSlice()...), make([]byte, 6)...), asked.AsSlice()...)
		kind := uint16(unix.ETH_P_ARP)
		for _, tag := range []uint16{unix.ETH_P_8021Q, unix.ETH_P_8021AD, unix.ETH_P_8021Q, unix.ETH_P_8021Q, 0} { // one more each time
			if err := raw(link, kind, mac, arp); err != nil {
				return err
			}
			arp, kind = append(binary.BigEndian.AppendUint16([]byte{0, 0}, kind), arp...), tag
		}
		return nil
	}))
	frame(t, bad.NetNS, bad.Endpoints[0].Addr.Addr(), asked, mac, "behind it")
	if got := <-near; got != "behind it" {
		t.Errorf("a neighbour received %q", got)
	}
	if got := h.inAt(victim.NetNS, fmt.Sprint("ip neigh show ", owner)); got != "" {
		t.Errorf("a neighbour accepted the spoofed ARP entry %s", got)
	}
}
