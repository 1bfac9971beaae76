//go:build root

package network

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// The link-local addresses of the network outside, and of the host's bridge.
const linkLocalAddr, linkLocalAddr6 = "169.254.77.1", "fe80::77:1"

// joinWithoutLinkLocal returns a host and two containers, of which only closed has NoLinkLocal.
func joinWithoutLinkLocal(t *testing.T) (h *testHost, open, closed *Sandbox) {
	h = newTestHost(t)
	h.network(network.CreateRequest{Name: "dual", EnableIPv6: &yes})
	open = h.join("open", nil, "dual")

	request := h.request("closed", nil, "dual")
	request.NoLinkLocal = true
	closed, err := h.Join(context.Background(), request)
	must(t, err)
	t.Cleanup(func() { must(t, h.Leave(context.Background(), request.ContainerID)) })

	for ns, script := range map[string]string{
		h.outside: "ip addr add " + linkLocalAddr + "/32 dev world",
		h.ns:      "ip addr add " + linkLocalAddr6 + "/64 nodad dev " + h.store.network("dual").Link,
		// An address that needs no time for the detection of duplicates.
		open.NetNS:   "ip addr add fe80::77:2/64 nodad dev eth0",
		closed.NetNS: "ip addr add fe80::77:3/64 nodad dev eth0",
	} {
		must(t, namespace.DoAt(ns, func(netns.NsHandle) error { return exec.Command("sh", "-ec", script).Run() }))
	}

	return h, open, closed
}

// onLink returns an IPv6 address with the index of a namespace's interface. Go would look a name up in another namespace.
func onLink(t *testing.T, ns, addr string) (zoned string) {
	must(t, namespace.DoAt(ns, func(netns.NsHandle) error {
		link, err := netlink.LinkByName("eth0")
		if err == nil {
			zoned = addr + "%" + strconv.Itoa(link.Attrs().Index)
		}
		return err
	}))

	return zoned
}

func TestLinkLocalAddressesAreClosedExceptForDNS(t *testing.T) {
	h, open, closed := joinWithoutLinkLocal(t)

	for _, proto := range []string{"tcp", "udp"} {
		for _, ns := range []string{h.outside, h.ns} {
			echo(t, ns, proto, 53)
			echo(t, ns, proto, 80)
		}
		echo(t, closed.NetNS, proto, 81)

		for _, s := range []*Sandbox{open, closed} {
			for _, addr := range []string{linkLocalAddr, onLink(t, s.NetNS, linkLocalAddr6)} {
				if proto == "udp" && addr == linkLocalAddr { // the server would answer from another address
					continue
				}
				reaches(t, "a name server", s.NetNS, proto, net.JoinHostPort(addr, "53"), "")
			}
		}

		for _, addr := range []string{linkLocalAddr, onLink(t, closed.NetNS, linkLocalAddr6)} {
			_, err := call(closed.NetNS, proto, net.JoinHostPort(addr, "80"), longTimeout)
			if !errors.Is(err, unix.ECONNREFUSED) && !errors.Is(err, unix.EPERM) {
				t.Errorf("%s to %s: %v, want it refused", proto, addr, err)
			}
		}

		reaches(t, "the outside", closed.NetNS, proto, outsideAddr+":80", "")
		reaches(t, "the outside", closed.NetNS, proto, "["+outsideAddr6+"]:80", "")
		reaches(t, "a client at a link-local address", open.NetNS, proto, net.JoinHostPort(onLink(t, open.NetNS, "fe80::77:3"), "81"), "")
	}

	reaches(t, "another container", open.NetNS, "tcp", linkLocalAddr+":80", "")
	reaches(t, "another container", open.NetNS, "tcp", net.JoinHostPort(onLink(t, open.NetNS, linkLocalAddr6), "80"), "")
}

// sendSYN writes the first packet of a TCP connection to linkLocalAddr to a packet socket of a container.
func sendSYN(t *testing.T, s *Sandbox, via net.HardwareAddr, port uint16) {
	t.Helper()
	from, to := s.Endpoints[0].Addr.Addr().AsSlice(), netip.MustParseAddr(linkLocalAddr).AsSlice()

	tcp := binary.BigEndian.AppendUint16([]byte{0x80, 0}, port)
	tcp = append(tcp, 0, 0, 0, 1, 0, 0, 0, 0, 0x50, 0x02, 0x10, 0, 0, 0, 0, 0)
	binary.BigEndian.PutUint16(tcp[16:], sum(slices.Concat(from, to, []byte{0, unix.IPPROTO_TCP, 0, 20}, tcp)))
	ip := slices.Concat([]byte{0x45, 0, 0, 40, 0, 1, 0, 0, 64, unix.IPPROTO_TCP, 0, 0}, from, to)
	binary.BigEndian.PutUint16(ip[10:], sum(ip))

	must(t, namespace.DoAt(s.NetNS, func(netns.NsHandle) error {
		link, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		return raw(link, unix.ETH_P_IP, via, append(ip, tcp...))
	}))
}

func TestAPacketSocketOpensNoConnectionToALinkLocalAddress(t *testing.T) {
	h, open, closed := joinWithoutLinkLocal(t)
	reaches := func(s *Sandbox, port uint16) bool {
		var c net.PacketConn
		must(t, namespace.DoAt(h.outside, func(netns.NsHandle) (err error) {
			c, err = net.ListenPacket("ip4:tcp", linkLocalAddr)
			return err
		}))
		defer c.Close()

		via := h.store.network("dual").Bridge().MAC
		sendSYN(t, s, via, port)
		sendSYN(t, s, via, 53) // sent last, so it arrives after the other

		packet := make([]byte, 100)
		must(t, c.SetDeadline(time.Now().Add(longTimeout)))
		_, _, err := c.ReadFrom(packet)
		must(t, err)

		return binary.BigEndian.Uint16(packet[2:]) == port
	}

	if reaches(closed, 80) || !reaches(open, 81) {
		t.Error("only the container without the limit should get through")
	}

	h.stop()
	h.start()
	must(t, h.Adopt(context.Background(), []string{containerID("open"), containerID("closed")}))
	if reaches(closed, 82) {
		t.Error("the container gets through after a restart of the daemon")
	}
}
