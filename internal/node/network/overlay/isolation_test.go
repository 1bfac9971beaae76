//go:build root

package overlay

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// silence is how long a test waits for an answer that must not come.
const silence = 100 * time.Millisecond

// ingressTasks are the tasks of TestIngressIsolation. The first two are of the service web, and the last one tries to
// reach them.
var ingressTasks = []struct {
	name, addr, service string
	host                int
}{{"m2", "10.0.9.12", "web", 2}, {"m1", "10.0.9.11", "web", 1}, {"o1", "10.0.9.21", "other", 1}}

// isolationLab is a lab with ingressTasks, which all listen on the ports 80 (published for web), 81 (routed for web)
// and 82.
type isolationLab struct {
	*lab
	plan     *plan
	gateways map[string]*GatewayInfo
}

func newIsolationLab(t *testing.T, encrypted bool) *isolationLab {
	l := &isolationLab{newLab(t), ingressPlan(), map[string]*GatewayInfo{}}
	p := l.plan
	p.net.Encrypted, p.net.HostKeys = encrypted, dataKeys(1, 2, 3)
	p.net.More = []cluster.Subnet{{Prefix: netip.MustParsePrefix("fd00:9::/64"), Gateway: netip.MustParseAddr("fd00:9::fe")}}
	p.services[0].VIP, p.endpoints = netip.MustParseAddr("10.0.9.100"), nil
	for _, k := range ingressTasks {
		p.endpoint(k.name, k.host, k.addr, k.service)
	}
	p.endpoints[0].RoutedPorts, p.endpoints[1].RoutedPorts = []uint32{81}, []uint32{81}
	if encrypted { // cover hosts with and without the egress hook
		l.hosts[1].noHook = true
		l.hosts[1].restart()
	}
	l.assign(p)
	for _, k := range ingressTasks {
		ns, gw := l.hosts[k.host].container(k.name)
		l.gateways[k.name] = gw
		for _, port := range []string{":80", ":81", ":82"} {
			l.serve(ns, k.name, port)
		}
	}
	l.attachAll()
	return l
}

func (l *isolationLab) attachAll() {
	for _, k := range ingressTasks {
		l.hosts[k.host].attach("ingress", k.name, "skov-"+k.name, k.addr, "eth0", l.gateways[k.name])
	}
}

// TestIngressIsolation: in the ingress network, a task accepts only its published and routed ports, and nothing from
// other tasks.
func TestIngressIsolation(t *testing.T) {
	t.Run("encrypted", func(t *testing.T) {
		l := newIsolationLab(t, true)
		l.testFrames(t)
		l.testHairpin(t)
	})
	l := newIsolationLab(t, false)
	t.Run("connections of tasks", l.testConnections)
	t.Run("frames of tasks", l.testFrames)
	t.Run("addresses of others", l.testTakeover)
	t.Run("published ports at addresses of nodes", l.testHairpin)
	t.Run("ports", l.testPorts)
	t.Run("bridged frames in the IP hooks", l.testBridgeNetfilter)
	t.Run("ports change", l.testPortChanges)
	t.Run("tasks from before an upgrade", l.testUpgrade)
	t.Run("restart", l.testRestart)
	t.Run("flushed", l.testFlushed)
	t.Run("ended task", l.testEnded)
	if t.Failed() {
		t.Log(l.log.String())
	}
}

// answers reports whether an address answers over TCP or UDP within a time.
func (l *lab) answers(ns, kind, addr string, within time.Duration) bool {
	return l.in(ns, func() error {
		c, err := net.DialTimeout(kind, addr, within)
		if err != nil {
			return err
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(within))
		_, _ = c.Write([]byte("x"))
		_, err = c.Read(make([]byte, 100))
		return err
	}) == nil
}

// expect checks which of a namespace's connections are answered. Each is a protocol and an address.
func (l *lab) expect(t *testing.T, ns string, want bool, connections ...string) {
	t.Helper()
	within := silence
	if want {
		within = patience
	}
	for _, c := range connections {
		if kind, addr, _ := strings.Cut(c, " "); l.answers(ns, kind, addr, within) != want {
			t.Errorf("from %s, %s answers: %v", ns, c, !want)
		}
	}
}

func (l *isolationLab) testConnections(t *testing.T) {
	for _, host := range []string{"10.0.9.11", "10.0.9.12", "10.0.9.100", "[fd00:9::b]", "[fd00:9::c]", "[fe80::42:aff:fe00:90b%eth0]"} {
		l.expect(t, "skov-o1", false, "tcp "+host+":80", "udp "+host+":80")
	}
}

// packetSocket is a packet socket at an interface, as a container with NET_RAW may open it.
type packetSocket int

func (l *lab) packetSocket(t *testing.T, ns, ifName string) packetSocket {
	t.Helper()
	var fd int
	all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	err := l.in(ns, func() error {
		at, err := net.InterfaceByName(ifName)
		if err != nil {
			return err
		}
		if fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0); err != nil {
			return err
		}
		t.Cleanup(func() { unix.Close(fd) })
		return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: at.Index})
	})
	if err != nil {
		t.Fatal(err)
	}
	return packetSocket(fd)
}

func (s packetSocket) send(t *testing.T, to, from net.HardwareAddr, packet []byte) {
	t.Helper()
	if _, err := unix.Write(int(s), slices.Concat(to, from, packet)); err != nil {
		t.Fatal(err)
	}
}

// marker starts the texts that packetSocket.texts finds.
const marker = "text: "

// texts returns the texts in the frames that arrive until there is silence.
func (s packetSocket) texts() (texts []string) {
	for b := make([]byte, 2048); ; {
		if n, err := unix.Poll([]unix.PollFd{{Fd: int32(s), Events: unix.POLLIN}}, int(silence.Milliseconds())); n == 0 && err == nil {
			return texts
		}
		n, _, _ := unix.Recvfrom(int(s), b, unix.MSG_DONTWAIT)
		if _, text, found := bytes.Cut(b[:max(n, 0)], []byte(marker)); found {
			texts = append(texts, string(text))
		}
	}
}

func checksum(b []byte) uint16 {
	sum := uint32(0)
	for i, x := range b {
		sum += uint32(x) << (8 * (1 - i%2))
	}
	sum = sum&0xffff + sum>>16
	return ^uint16(sum + sum>>16)
}

// ipPacket returns an EtherType and an IP packet. The payload has its checksum at the offset sumAt.
func ipPacket(from, to netip.Addr, proto byte, payload []byte, sumAt int) []byte {
	addrs := slices.Concat(from.AsSlice(), to.AsSlice())
	binary.BigEndian.PutUint16(payload[sumAt:], checksum(slices.Concat(addrs, []byte{0, proto, 0, byte(len(payload))}, payload)))
	if from.Is6() {
		return slices.Concat([]byte{0x86, 0xdd, 0x60, 0, 0, 0, 0, byte(len(payload)), proto, 255}, addrs, payload)
	}
	header := slices.Concat([]byte{0x45, 0, 0, byte(20 + len(payload)), 0, 0, 0, 0, 64, proto, 0, 0}, addrs)
	binary.BigEndian.PutUint16(header[10:], checksum(header))
	return slices.Concat([]byte{8, 0}, header, payload)
}

// udpPacket returns an EtherType and a datagram with a short text.
func udpPacket(from, to string, port uint16, text string) []byte {
	text = marker + text
	udp := append([]byte{0, 9, byte(port >> 8), byte(port), 0, byte(8 + len(text)), 0, 0}, text...)
	return ipPacket(netip.MustParseAddr(from), netip.MustParseAddr(to), unix.IPPROTO_UDP, udp, 6)
}

// arpRequest returns an EtherType and an ARP request.
func arpRequest(mac net.HardwareAddr, sender, target string) []byte {
	return slices.Concat[[]byte]([]byte{8, 6, 0, 1, 8, 0, 6, 4, 0, 1}, mac, net.ParseIP(sender).To4(), make([]byte, 6), net.ParseIP(target).To4())
}

func macOf(addr string) net.HardwareAddr { return link.MACFor(netip.MustParseAddr(addr)) }

var broadcast = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// testFrames: no frame of a task arrives at the interface of another, whatever addresses it has.
func (l *isolationLab) testFrames(t *testing.T) {
	sender := l.packetSocket(t, "skov-o1", "eth0")
	port, err := l.hosts[1].links.LinkByName(LinkName("ingress", "o1"))
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range []struct{ name, four, six string }{{"m1", "10.0.9.11", "fd00:9::b"}, {"m2", "10.0.9.12", "fd00:9::c"}} {
		receiver := l.packetSocket(t, "skov-"+k.name, "eth0")
		hops := []net.HardwareAddr{macOf(k.four), macOf("10.0.9.1"), macOf("10.0.9.2"), port.Attrs().HardwareAddr, broadcast}
		for _, to := range hops {
			for _, from := range []net.HardwareAddr{macOf("10.0.9.21"), macOf("10.0.9.3")} {
				for _, ip := range [][2]string{
					{"10.0.9.21", k.four}, {"10.0.9.3", k.four}, {"192.0.2.10", k.four}, {"10.0.9.21", "10.0.9.255"},
					{"fd00:9::15", k.six}, {"2001:db8::10", k.six}, {"fe80::42:aff:fe00:915", "ff02::1"}, {"fd00:9::15", "ff02::1:ff00:b"},
				} {
					sender.send(t, to, from, udpPacket(ip[0], ip[1], 80, fmt.Sprint(from, to, ip)))
				}
				sender.send(t, to, from, append([]byte{0x81, 0, 0, 0}, udpPacket("10.0.9.21", k.four, 80, "VLAN")...))
				sender.send(t, to, from, append(arpRequest(from, "10.0.9.21", k.four), marker+"ARP"...))
				sender.send(t, to, from, []byte("\x88\xb5"+marker+"another protocol"))
			}
		}
		for _, node := range []string{"10.0.9.1", "10.0.9.2"} {
			sender.send(t, macOf(node), macOf("10.0.9.21"), udpPacket("192.0.2.10", node, 8080, "published port, forged client"))
		}
		if got := receiver.texts(); len(got) > 0 {
			t.Errorf("%s receives %d frames, such as %q", k.name, len(got), got[0])
		}
	}
}

// testTakeover: a task cannot divert the packets of a task or a node to itself.
func (l *isolationLab) testTakeover(t *testing.T) {
	reached := []string{"tcp 10.0.9.11:80", "tcp [fd00:9::b]:80"}
	l.expect(t, "skov-h1", true, reached...)
	sender, own, node := l.packetSocket(t, "skov-o1", "eth0"), macOf("10.0.9.21"), macOf("10.0.9.1")
	sender.send(t, broadcast, own, arpRequest(own, "10.0.9.11", "10.0.9.1"))
	advertisement := slices.Concat[[]byte]([]byte{136, 0, 0, 0, 0x60, 0, 0, 0}, net.ParseIP("fd00:9::b"), []byte{2, 1}, own)
	sender.send(t, node, own, ipPacket(netip.MustParseAddr("fd00:9::15"), netip.MustParseAddr("fd00:9::1"), unix.IPPROTO_ICMPV6, advertisement, 2))
	sender.send(t, node, macOf("10.0.9.3"), udpPacket("10.0.9.21", "10.0.9.1", 9, ""))
	if l.hasEntry(t, LinkName("ingress", "o1"), macOf("10.0.9.3")) {
		t.Error("the bridge sends a node's frames to the task")
	}
	l.expect(t, "skov-h1", true, reached...)
}

// hasEntry reports whether the bridge of host 1 sends the frames for a MAC address to a port.
func (l *isolationLab) hasEntry(t *testing.T, port string, mac net.HardwareAddr) bool {
	at, err := l.hosts[1].links.LinkByName(port)
	if err != nil {
		t.Fatal(err)
	}
	entries, err := l.hosts[1].links.NeighList(at.Attrs().Index, unix.AF_BRIDGE)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if bytes.Equal(e.HardwareAddr, mac) {
			return true
		}
	}
	return false
}

func (l *isolationLab) testHairpin(t *testing.T) {
	for _, node := range []string{"10.99.0.1", "10.99.0.2", "172.18.0.1", "10.0.9.1", "10.0.9.3", "[fd00:9::1]", "[fd00:9::3]"} {
		for range 4 { // the task may be on either host
			l.expect(t, "skov-o1", true, "tcp "+node+":8080", "udp "+node+":8080")
		}
	}
}

// testPorts: hosts, and so the gateway, reach only published and routed ports.
func (l *isolationLab) testPorts(t *testing.T) {
	for _, task := range []string{"10.0.9.11", "10.0.9.12", "[fd00:9::c]"} {
		l.expect(t, "skov-h1", true, "tcp "+task+":80", "udp "+task+":80", "tcp "+task+":81")
		l.expect(t, "skov-h1", false, "udp "+task+":81", "tcp "+task+":82")
	}
	l.expect(t, "skov-h1", false, "tcp 10.0.9.21:80")
	if l.ping("skov-h1", "10.0.9.11", "-W1") == nil {
		t.Error("the task answers ping")
	}
}

// testBridgeNetfilter: another program may pass bridged frames to the rules that forbid routing between tasks.
func (l *isolationLab) testBridgeNetfilter(t *testing.T) {
	const setting = "/proc/sys/net/bridge/bridge-nf-call-iptables"
	l.write("skov-h2", setting, "1")
	defer l.write("skov-h2", setting, "0")
	l.expect(t, "skov-h1", true, "tcp 10.0.9.12:80")
	l.testFrames(t)
}

func (l *isolationLab) testPortChanges(t *testing.T) {
	open := l.connect("skov-h1", "10.0.9.12:81")
	defer open.Close()
	e := l.plan.endpoints[0]
	e.RoutedPorts = []uint32{82}
	l.change(endpointItem(e))
	l.expect(t, "skov-h1", true, "tcp 10.0.9.12:82")
	l.expect(t, "skov-h1", false, "tcp 10.0.9.12:81")
	if err := open.echo(); err != nil {
		t.Errorf("a connection to the former port: %v", err)
	}

	canary := nodeapi.VirtualService{NetworkID: "ingress", ServiceID: "other", Name: "other", Share: &labels.Share{Of: "web", Percent: 50}}
	l.change(nodeapi.Item{Kind: nodeapi.ItemService, ID: "ingress/other", Service: &canary})
	l.expect(t, "skov-h2", true, "tcp 10.0.9.21:80")
	l.expect(t, "skov-h2", false, "tcp 10.0.9.21:81")

	l.assign(l.plan)
	l.expect(t, "skov-h1", false, "tcp 10.0.9.12:82", "tcp 10.0.9.21:80")
}

func (l *isolationLab) testUpgrade(t *testing.T) {
	l.nft("skov-h1", "delete table bridge skep-ingress")
	l.nft("skov-m1", "flush chain ip skep-overlay ingress-ports")
	l.expect(t, "skov-o1", true, "tcp 10.0.9.11:82")
	l.expect(t, "skov-o1", false, "tcp 10.0.9.12:80") // on a host that is upgraded already
	l.hosts[1].restart()
	l.attachAll()
	l.assign(l.plan)
	l.testFrames(t)
	l.expect(t, "skov-h1", false, "tcp 10.0.9.11:82")
}

// testRestart: tasks stay isolated until the new daemon has adopted them.
func (l *isolationLab) testRestart(t *testing.T) {
	l.hosts[1].restart()
	l.assign(l.plan)
	l.testFrames(t)
	l.expect(t, "skov-h2", true, "tcp 10.0.9.11:80", "tcp [fd00:9::b]:80")
	l.attachAll()
}

func (l *isolationLab) testFlushed(t *testing.T) {
	l.nft("skov-h1", "flush table bridge skep-ingress")
	if err := l.hosts[1].Repair(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	l.testFrames(t)
}

func (l *isolationLab) testEnded(t *testing.T) {
	h := l.hosts[1]
	if err := h.Detach(t.Context(), "ingress", "o1"); err != nil {
		t.Fatal(err)
	}
	if err := h.Repair(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	rules := l.nft(h.ns, "list table bridge skep-ingress") // operators read them
	if strings.Contains(rules, LinkName("ingress", "o1")) || !strings.Contains(rules, LinkName("ingress", "m1")) {
		t.Errorf("rules:\n%s", rules)
	}
}

// TestHostDoesNotRouteFromOverlays: a task cannot use the bridge of an ordinary network as a router. Its source
// addresses are not checked there, so it could pose as any client of a published port.
func TestHostDoesNotRouteFromOverlays(t *testing.T) {
	l := newLab(t)
	l.write("skov-h1", "/proc/sys/net/ipv4/conf/all/rp_filter", "0")
	l.write("skov-h1", "/proc/sys/net/ipv4/conf/default/rp_filter", "0")
	l.assign(ingressPlan(), appPlan())
	ns, gw := l.hosts[2].container("m2")
	l.hosts[2].attach("ingress", "m2", ns, "10.0.9.12", "eth0", gw)
	receiver := l.packetSocket(t, ns, "eth0")
	ns, gw = l.hosts[1].container("t1")
	l.hosts[1].attach("app", "t1", ns, "10.0.1.11", "eth0", gw)
	l.packetSocket(t, ns, "eth0").send(t, macOf("10.0.1.0"), macOf("10.0.1.11"), udpPacket("192.0.2.10", "10.99.0.1", 8080, "forged client"))
	if got := receiver.texts(); len(got) > 0 {
		t.Errorf("the task receives %q", got)
	}
}
