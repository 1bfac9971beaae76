//go:build root

package network

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

func (h *testHost) network(req network.CreateRequest) string {
	h.t.Helper()
	resp, err := h.Create(context.Background(), req)
	must(h.t, err)
	h.t.Cleanup(func() {
		if err := h.Remove(context.Background(), resp.ID); err != nil && !errdefs.IsNotFound(err) {
			h.t.Error(err)
		}
	})
	return resp.ID
}

func at(sb *Sandbox, i, port int) string {
	return fmt.Sprintf("%s:%d", sb.Endpoints[i].Addr.Addr(), port)
}

func TestBridge(t *testing.T) {
	h := newTestHost(t)
	h.network(network.CreateRequest{Name: "front"})
	h.network(network.CreateRequest{Name: "closed", Internal: true})
	h.network(network.CreateRequest{Name: "apart", Options: map[string]string{hostnet.OptICC: "false"}})
	a, b := h.join("a", nil, "bridge"), h.join("b", nil, "bridge")
	c, d := h.join("c", nil, "front"), h.join("d", nil, "closed")
	d2 := h.join("d2", nil, "closed")
	e, f := h.join("e", nil, "apart"), h.join("f", nil, "apart")
	if got := a.Endpoints[0].Addr.String(); got != "172.17.0.2/16" {
		t.Errorf("first container has %s", got)
	}
	for _, sb := range []*Sandbox{a, b, c, d, d2, e, f} {
		echo(t, sb.NetNS, "tcp", 80)
		echo(t, sb.NetNS, "udp", 80)
	}
	for _, proto := range []string{"tcp", "udp"} {
		echo(t, h.outside, proto, 80)
		reaches(t, "neighbour", a.NetNS, proto, at(b, 0, 80), a.Endpoints[0].Addr.Addr().String())
		reaches(t, "neighbour in an internal network", d.NetNS, proto, at(d2, 0, 80), d.Endpoints[0].Addr.Addr().String())
		reaches(t, "outside", a.NetNS, proto, outsideAddr+":80", hostAddr)
		reaches(t, "outside from a network of the user's", c.NetNS, proto, outsideAddr+":80", hostAddr)
		reaches(t, "outside without neighbours", e.NetNS, proto, outsideAddr+":80", hostAddr)
		reaches(t, "host to container", h.ns, proto, at(a, 0, 80), "172.17.0.1")
		blocked(t, "another bridge", a.NetNS, proto, at(c, 0, 80))
		blocked(t, "an internal bridge", a.NetNS, proto, at(d, 0, 80))
		blocked(t, "outside from an internal network", d.NetNS, proto, outsideAddr+":80")
		blocked(t, "neighbour with icc off", e.NetNS, proto, at(f, 0, 80))
		blocked(t, "unpublished port from outside", h.outside, proto, at(a, 0, 80))
	}
}

func TestPublishedPorts(t *testing.T) {
	h := newTestHost(t)
	h.network(network.CreateRequest{Name: "front"})
	for _, proto := range []string{"tcp", "udp"} {
		web := h.join("web"+proto, map[string]string{"80/" + proto: "8080"}, "bridge")
		local := h.join("local"+proto, map[string]string{"80/" + proto: "127.0.0.1:8081"}, "bridge")
		other := h.join("other"+proto, nil, "front")
		for _, sb := range []*Sandbox{web, local} {
			echo(t, sb.NetNS, proto, 80)
		}
		reaches(t, "outside", h.outside, proto, hostAddr+":8080", outsideAddr)
		reaches(t, "127.0.0.1", h.ns, proto, "127.0.0.1:8080", "172.17.0.1")
		reaches(t, "the host's address from the host", h.ns, proto, hostAddr+":8080", "")
		reaches(t, "the gateway's address from the host", h.ns, proto, "172.17.0.1:8080", "")
		reaches(t, "neighbour", local.NetNS, proto, hostAddr+":8080", "")
		reaches(t, "the container itself", web.NetNS, proto, hostAddr+":8080", "")
		reaches(t, "the container itself by its gateway", web.NetNS, proto, "172.17.0.1:8080", "")
		reaches(t, "another bridge", other.NetNS, proto, hostAddr+":8080", "")
		reaches(t, "127.0.0.1 alone", h.ns, proto, "127.0.0.1:8081", "172.17.0.1")
		blocked(t, "127.0.0.1 alone", h.outside, proto, hostAddr+":8081")
		still := keepOpen(t, h.outside, proto, hostAddr+":8080")
		must(t, h.Leave(context.Background(), containerID("web"+proto)))
		still()
		blocked(t, "after the end", h.outside, proto, hostAddr+":8080")
		again := h.join("again"+proto, map[string]string{"81/" + proto: "8080"}, "bridge")
		echo(t, again.NetNS, proto, 81)
		reaches(t, "another container later", h.outside, proto, hostAddr+":8080", outsideAddr)
	}
}

// TestPublishedSCTP sends the first packet of an association, since test machines may have no SCTP
// sockets.
func TestPublishedSCTP(t *testing.T) {
	h := newTestHost(t)
	web := h.join("web", map[string]string{"80/sctp": "8080"}, "bridge")
	var in net.PacketConn
	must(t, namespace.DoAt(web.NetNS, func(netns.NsHandle) (err error) {
		in, err = net.ListenPacket("ip4:132", "0.0.0.0")
		return err
	}))
	defer in.Close()
	must(t, namespace.DoAt(h.outside, func(netns.NsHandle) error {
		out, err := net.Dial("ip4:132", hostAddr)
		if err != nil {
			return err
		}
		defer out.Close()
		// Source port 9000, port 8080, no tag, checksum; then INIT of 20 bytes: tag, window, streams, TSN.
		packet := append(binary.BigEndian.AppendUint16([]byte{9000 >> 8, 9000 & 0xff}, 8080), make([]byte, 8)...)
		packet = append(packet, 1, 0, 0, 20, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1)
		binary.LittleEndian.PutUint32(packet[8:], crc32.Checksum(packet, crc32.MakeTable(crc32.Castagnoli)))
		_, err = out.Write(packet)
		return err
	}))
	must(t, in.SetReadDeadline(time.Now().Add(longTimeout)))
	buf := make([]byte, 100)
	n, from, err := in.ReadFrom(buf)
	if err != nil || n < 4 || from.String() != outsideAddr || binary.BigEndian.Uint16(buf[2:]) != 80 {
		t.Errorf("the container gets %x from %v, %v", buf[:n], from, err)
	}
	h.stop()
	h.noRules = true
	h.start()
	if _, err := h.Join(t.Context(), h.request("relayed", map[string]string{"81/sctp": "8081"}, "bridge")); err == nil || !strings.Contains(err.Error(), "--iptables=false") {
		t.Errorf("without rules: %v", err)
	}
}

// TestPublishedToSomeClients: a port with clients rejects other addresses outside the host and in its
// containers, but not the host. The next container with the same address accepts all.
func TestPublishedToSomeClients(t *testing.T) {
	h := newTestHost(t)
	neighbour := h.join("neighbour", nil, "bridge")
	for _, proto := range []string{"tcp", "udp"} {
		join := func(name, port string, clients ...string) *Sandbox {
			t.Helper()
			req := h.request(name+proto, map[string]string{"80/" + proto: port}, "bridge")
			for _, c := range clients {
				req.Clients = append(req.Clients, netip.MustParsePrefix(c))
			}
			sb, err := h.Join(t.Context(), req)
			must(t, err)
			t.Cleanup(func() { must(t, h.Leave(context.Background(), req.ContainerID)) })
			echo(t, sb.NetNS, proto, 80)
			return sb
		}
		join("ours", "8080", outsideAddr+"/32", "255.0.0.0/8")
		join("theirs", "8081", "192.0.2.0/24")
		join("sixth", "8082", "fd00::/8")
		reaches(t, "an allowed client", h.outside, proto, hostAddr+":8080", outsideAddr)
		reaches(t, "the host itself", h.ns, proto, "127.0.0.1:8081", "172.17.0.1")
		blocked(t, "a client that is not allowed", h.outside, proto, hostAddr+":8081")
		blocked(t, "a port that allows no IPv4 client", h.outside, proto, hostAddr+":8082")
		blocked(t, "a neighbour that is not allowed", neighbour.NetNS, proto, hostAddr+":8080")
		must(t, h.Leave(t.Context(), containerID("theirs"+proto)))
		join("all", "8081")
		reaches(t, "a port that is open to all again", h.outside, proto, hostAddr+":8081", outsideAddr)
	}
}

// keepOpen opens a connection. The returned function sends on it again and expects the error of a
// closed one.
func keepOpen(t *testing.T, ns, proto, to string) func() {
	t.Helper()
	var c net.Conn
	must(t, namespace.DoAt(ns, func(netns.NsHandle) (err error) {
		c, err = net.Dial(proto+"4", to)
		return err
	}))
	t.Cleanup(func() { c.Close() })
	say := func() error {
		c.SetDeadline(time.Now().Add(longTimeout))
		if _, err := c.Write([]byte("?")); err != nil {
			return err
		}
		_, err := c.Read(make([]byte, 100))
		return err
	}
	must(t, say())
	return func() {
		t.Helper()
		var err error
		for range 3 { // replies in flight may come first
			if err = say(); errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
				return
			}
		}
		t.Errorf("%s %s: %v, want connection refused", proto, to, err)
	}
}
