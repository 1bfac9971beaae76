//go:build root

package conntrack

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace/namespacetest"
)

// TestClosedConnectionsAreLeftAlone: a client may open a new connection from the same port at any moment,
// which the kernel could not distinguish from the old one.
func TestClosedConnectionsAreLeftAlone(t *testing.T) {
	c := On(namespacetest.New(t))
	defer c.Close()
	if err := c.dial(); err != nil {
		t.Fatal(err)
	}
	const established, timeWait = 3, 7
	for port, state := range map[uint16]byte{1: established, 2: timeWait} {
		asked := netip.AddrPortFrom(netip.MustParseAddr("10.0.0.1"), port)
		m := message(ctNew, unix.AF_INET, flowMessage(unix.IPPROTO_TCP, asked, asked)[4:], attribute(ctaTimeout, []byte{0, 0, 0, 100}),
			attribute(ctaProtoInfo|unix.NLA_F_NESTED, attribute(ctaInfoTCP|unix.NLA_F_NESTED, attribute(ctaTCPState, []byte{state}))))
		binary.NativeEndian.PutUint16(m[6:], unix.NLM_F_REQUEST|unix.NLM_F_CREATE|unix.NLM_F_ACK)
		if err := c.request(m, m, func(syscall.NetlinkMessage) {}); err != unix.Errno(0) {
			t.Fatal(err)
		}
	}
	var seen []uint16
	if err := c.ForEach(func(f *Flow) Action { seen = append(seen, f.OriginalDest.Port()); return Delete }); err != nil {
		t.Fatal(err)
	}
	var left []uint16
	err := c.dump(func(f *Flow) { left = append(left, f.OriginalDest.Port()) })
	if err != nil || !slices.Equal(seen, []uint16{1}) || !slices.Equal(left, []uint16{2}) {
		t.Errorf("%v; looked at %v, left %v; want 1 looked at, 2 left", err, seen, left)
	}
}
