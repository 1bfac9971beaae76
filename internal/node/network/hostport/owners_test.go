//go:build root

package hostport

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/testenv"
)

// TestOwnersOfPorts: one scan finds the owners of all requested ports, by protocol.
func TestOwnersOfPorts(t *testing.T) {
	testenv.NeedRoot(t) // the table enters its namespace
	ns, err := namespace.Here()
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := net.ListenPacket("udp", "[::1]:0")
	if err != nil {
		c, err = net.ListenPacket("udp4", "127.0.0.1:0")
	}
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	tcp := Key{netip.Addr{}, unix.IPPROTO_TCP, uint16(l.Addr().(*net.TCPAddr).Port)}
	udp := Key{netip.Addr{}, unix.IPPROTO_UDP, uint16(c.LocalAddr().(*net.UDPAddr).Port)}
	h := New(ns, false, nil)
	got := h.Owners([]Key{tcp, udp, {netip.Addr{}, unix.IPPROTO_SCTP, 1}})
	for _, p := range []Key{tcp, udp} {
		if !strings.HasSuffix(got[p], fmt.Sprintf("(pid %d)", os.Getpid())) {
			t.Errorf("%s is held by %q", p, got[p])
		}
	}
	if len(got) != 2 {
		t.Errorf("owners: %v", got)
	}
}
