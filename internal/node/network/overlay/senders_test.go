//go:build root

package overlay

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// vxlan returns a VXLAN packet that carries a UDP datagram with a text for a task.
func vxlan(vni uint32, from, to netip.AddrPort, text string) []byte {
	b := binary.BigEndian.AppendUint32([]byte{8, 0, 0, 0}, vni<<8)
	b = slices.Concat[[]byte](b, link.MACFor(to.Addr()), link.MACFor(from.Addr()), []byte{8, 0})
	ip := make([]byte, 20)
	ip[0], ip[8], ip[9] = 0x45, 64, 17
	binary.BigEndian.PutUint16(ip[2:], uint16(28+len(text)))
	copy(ip[12:], from.Addr().AsSlice())
	copy(ip[16:], to.Addr().AsSlice())
	sum := uint32(0)
	for i := 0; i < len(ip); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(ip[i:]))
	}
	binary.BigEndian.PutUint16(ip[10:], ^uint16(sum+sum>>16))
	udp := binary.BigEndian.AppendUint16(nil, from.Port())
	udp = binary.BigEndian.AppendUint16(udp, to.Port())
	udp = binary.BigEndian.AppendUint16(udp, uint16(8+len(text)))
	return append(append(append(b, ip...), append(udp, 0, 0)...), text...)
}

// inject sends a text to task n in a VXLAN packet, as another host would, from the address own in a
// namespace.
func (l *lab) inject(ns, own string, p *plan, n int, text string) {
	l.t.Helper()
	to := p.endpoints[n-1]
	err := l.in(ns, func() error {
		c, err := net.DialUDP("udp", &net.UDPAddr{IP: net.ParseIP(own)}, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to.DataAddr, 4789)))
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write(vxlan(p.net.VNI, netip.MustParseAddrPort("10.0.1.99:9"), netip.AddrPortFrom(to.Addr, 7777), text))
		return err
	})
	if err != nil {
		l.t.Fatalf("%s: %v", text, err)
	}
}

// received returns the texts that reach task n while send runs, up to the text last.
func (l *lab) received(n int, last string, send func()) (texts []string) {
	l.t.Helper()
	var c net.PacketConn
	if err := l.in(fmt.Sprint("skov-c", n), func() (err error) { c, err = net.ListenPacket("udp4", ":7777"); return }); err != nil {
		l.t.Fatal(err)
	}
	defer c.Close()
	return l.texts(c, last, send)
}

// texts returns what a socket receives while send runs, up to the last text.
func (l *lab) texts(c net.PacketConn, last string, send func()) (texts []string) {
	l.t.Helper()
	send()
	_ = c.SetReadDeadline(time.Now().Add(patience))
	for b := make([]byte, 100); ; {
		size, _, err := c.ReadFrom(b)
		if err != nil {
			l.t.Fatalf("%q does not arrive: %v", last, err)
		}
		if string(b[:size]) == last {
			return texts
		}
		texts = append(texts, string(b[:size]))
	}
}

// testSenders: a network accepts packets only from the hosts that participate in it.
func testSenders(t *testing.T, l *lab, p *plan) {
	host := func(n int) string { return p.data(n).String() }
	plain := map[int]string{}
	for _, n := range []int{1, 2} {
		plain[n], _ = l.hosts[n].container(fmt.Sprint("plain", n))
		l.ip(plain[n], "route add default via 172.18.0.1")
	}
	l.ip(plain[1], "addr add "+host(3)+"/32 dev eth9") // requires NET_ADMIN
	got := l.received(1, "host 2", func() {
		l.inject("skov-cl1", "", p, 1, "another host")
		l.inject(plain[1], "", p, 1, "a container")
		l.inject(plain[2], "", p, 1, "a container of host 2")
		l.inject(plain[1], host(3), p, 1, "a container that says it is host 3")
		l.inject(l.hosts[2].ns, host(2), p, 1, "host 2")
	})
	got = append(got, l.received(2, "host 3", func() {
		l.inject(plain[1], host(3), p, 2, "a container of host 1 that says it is host 3")
		l.inject(l.hosts[3].ns, host(3), p, 2, "host 3")
	})...)
	if len(got) > 0 {
		t.Errorf("the network accepts packets from %q", got)
	}

	if rules := l.nft(l.hosts[1].ns, "list table ip skep-vxlan"); !strings.Contains(rules, host(2)) { // operators read them
		t.Errorf("rules:\n%s", rules)
	}

	l.change(nodeapi.Item{Kind: nodeapi.ItemPeer, ID: "app/n3"}, nodeapi.Item{Kind: nodeapi.ItemEndpoint, ID: "app/t3"})
	got = l.received(1, "host 2", func() {
		l.inject(l.hosts[3].ns, host(3), p, 1, "a host that has left")
		l.inject(l.hosts[2].ns, host(2), p, 1, "host 2")
	})
	if len(got) > 0 {
		t.Errorf("the network accepts packets from %q", got)
	}
	l.assign(p)
	if got := l.received(1, "host 3", func() { l.inject(l.hosts[3].ns, host(3), p, 1, "host 3") }); len(got) > 0 {
		t.Error(got)
	}

	// A host's address changes, which its daemon notices when it starts.
	h, e := l.hosts[3], p.endpoints[2]
	l.ip(h.ns, "addr add 10.99.0.33/24 dev eth0")
	e.DataAddr = netip.MustParseAddr("10.99.0.33")
	move := func(to netip.Addr, items ...nodeapi.Item) {
		h.addr = to
		h.restart()
		if err := h.Apply(t.Context(), true, p.items(3)); err != nil {
			t.Fatal(err)
		}
		for _, other := range l.hosts[1:3] {
			if err := other.Apply(t.Context(), false, items); err != nil {
				t.Fatal(err)
			}
		}
		testReach(t, l)
	}
	peer := func(a netip.Addr) nodeapi.Item {
		return nodeapi.Item{Kind: nodeapi.ItemPeer, ID: "app/n3", Peer: &nodeapi.Peer{NetworkID: "app", NodeID: "n3", DataAddr: a}}
	}
	move(e.DataAddr, peer(e.DataAddr), endpointItem(e))
	move(p.data(3), peer(p.data(3)), endpointItem(p.endpoints[2]))
	h.attach("app", "t3", "skov-c3", e.Addr.String(), "eth0", nil) // the daemon has restarted
}
