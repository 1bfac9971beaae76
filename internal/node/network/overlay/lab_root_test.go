//go:build root

package overlay

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pires/go-proxyproto"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/testenv"
)

// A lab is three hosts (skov-h1 to 3, 10.99.0.1 to 3) on a bridge in skov-u,
// a client on that link and one behind a router.
type lab struct {
	t     testing.TB
	hosts [4]*host // 1 to 3
	log   *logBuffer
}

type host struct {
	lab  *lab
	n    int
	ns   string
	dir  string
	addr netip.Addr
	*Overlay
	nextGW  int
	noHook  bool // its kernel has no egress hook for nftables
	noRules bool
	// suffix and id distinguish nodes that share a network namespace.
	suffix, id string
}

type logBuffer struct{ bytes.Buffer }

func newLab(t testing.TB) *lab {
	testenv.NeedRoot(t)
	l := &lab{t: t, log: &logBuffer{}}
	clearLab(t)
	t.Cleanup(func() { clearLab(t) })
	l.netns("skov-u")
	l.ip("skov-u", "link add ubr type bridge")
	l.ip("skov-u", "link set ubr up")
	l.ip("skov-u", "addr add 10.99.0.254/24 dev ubr")
	l.write("skov-u", "/proc/sys/net/bridge/bridge-nf-call-iptables", "0")
	l.write("skov-u", "/proc/sys/net/ipv4/ip_forward", "1")
	l.ip("skov-u", "addr add fd99::fe/64 dev ubr nodad")
	l.write("skov-u", "/proc/sys/net/ipv6/conf/all/forwarding", "1")
	for i := 1; i <= 3; i++ {
		l.addHost(i)
	}
	l.onLink("skov-cl1", "uc1", "10.99.0.100")
	l.netns("skov-cl2")
	l.ip("skov-u", "link add uc2 type veth peer name eth0 netns skov-cl2")
	l.ip("skov-u", "addr add 192.0.2.1/24 dev uc2")
	l.ip("skov-u", "link set uc2 up")
	l.ip("skov-cl2", "addr add 192.0.2.10/24 dev eth0")
	l.ip("skov-cl2", "link set eth0 up")
	l.ip("skov-cl2", "route add default via 192.0.2.1")
	l.ip("skov-u", "addr add 2001:db8::1/64 dev uc2 nodad")
	l.ip("skov-cl2", "addr add 2001:db8::10/64 dev eth0 nodad")
	l.ip("skov-cl2", "-6 route add default via 2001:db8::1")
	return l
}

func (l *lab) onLink(ns, end, addr string) {
	l.netns(ns)
	l.ip("skov-u", "link add "+end+" type veth peer name eth0 netns "+ns)
	l.ip("skov-u", "link set "+end+" master ubr up")
	l.ip(ns, "addr add "+addr+"/24 dev eth0")
	l.ip(ns, "addr add "+underlayIPv6(netip.MustParseAddr(addr)).String()+"/64 dev eth0 nodad")
	l.ip(ns, "link set eth0 up")
}

func (l *lab) addHost(i int) {
	h := &host{lab: l, n: i, ns: fmt.Sprintf("skov-h%d", i), addr: netip.AddrFrom4([4]byte{10, 99, 0, byte(i)}),
		dir: l.t.TempDir(), nextGW: 5, id: fmt.Sprint("n", i)}
	l.hosts[i] = h
	l.onLink(h.ns, fmt.Sprintf("u%d", i), h.addr.String())
	l.ip(h.ns, "route add default via 10.99.0.254")
	l.ip(h.ns, "-6 route add default via fd99::fe")
	l.ip(h.ns, "link add gwb type bridge")
	l.ip(h.ns, "addr add 172.18.0.1/16 dev gwb")
	l.ip(h.ns, "link set gwb up")
	l.nft(h.ns, "table ip gw {\n chain post {\n type nat hook postrouting priority srcnat\n ip saddr 172.18.0.0/16 oifname eth0 masquerade\n }\n}\n")
	l.write(h.ns, "/proc/sys/net/ipv4/ip_forward", "1")
	h.restart()
}

// restart simulates a new daemon process on the host.
func (h *host) restart() {
	h.lab.t.Helper()
	if h.Overlay != nil {
		if err := h.Close(); err != nil {
			h.lab.t.Fatal(err)
		}
	}
	o, err := New(Config{
		Health:       health.New(slog.New(slog.NewTextHandler(h.lab.log, nil))),
		Log:          slog.New(slog.NewTextHandler(h.lab.log, nil)),
		Dir:          h.dir,
		DataAddr:     func() netip.Addr { return h.addr },
		LocalBridges: []string{"docker0", "br-*", "gwb"},
		NetNS:        nsPath(h.ns),
		NoEgressHook: h.noHook,
		NoRules:      h.noRules,
		Suffix:       h.suffix,
		NodeID:       func() string { return h.id },
	})
	if err != nil {
		h.lab.t.Fatal(err)
	}
	h.Overlay = o
	h.lab.t.Cleanup(func() {
		if h.Overlay == o {
			_ = o.Close()
		}
	})
}

func nsPath(ns string) string { return "/run/netns/" + ns }

func clearLab(t testing.TB) {
	out, err := exec.Command("ip", "netns", "list").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range strings.Split(string(out), "\n") {
		if name, _, _ := strings.Cut(line, " "); strings.HasPrefix(name, "skov-") {
			_ = exec.Command("ip", "netns", "del", name).Run()
		}
	}
}

func (l *lab) netns(name string) {
	l.t.Helper()
	if out, err := exec.Command("ip", "netns", "add", name).CombinedOutput(); err != nil {
		l.t.Fatalf("ip netns add %s: %v: %s", name, err, out)
	}
	l.ip(name, "link set lo up")
}

func (l *lab) ip(ns, args string) string {
	l.t.Helper()
	out, err := exec.Command("ip", append([]string{"-n", ns}, strings.Fields(args)...)...).CombinedOutput()
	if err != nil {
		l.t.Fatalf("ip -n %s %s: %v: %s", ns, args, err, out)
	}
	return strings.ReplaceAll(string(out), "Error: Peer netns reference is invalid.\n", "") // about a namespace of another test
}

// links lists a namespace's links by index and name.
func (l *lab) links(ns string) string {
	var b strings.Builder
	for line := range strings.Lines(l.ip(ns, "-o link show")) {
		f := strings.Fields(line)
		fmt.Fprintln(&b, f[0], f[1])
	}
	return b.String()
}

func (l *lab) nft(ns, rules string) string {
	l.t.Helper()
	cmd := exec.Command("nft", "-f", "-")
	cmd.Stdin = strings.NewReader(rules)
	var out []byte
	err := l.in(ns, func() (err error) { out, err = cmd.CombinedOutput(); return })
	if err != nil {
		l.t.Fatalf("nft in %s: %v: %s", ns, err, out)
	}
	return string(out)
}

func (l *lab) write(ns, path, value string) {
	l.t.Helper()
	if err := l.in(ns, func() error { return os.WriteFile(path, []byte(value), 0o644) }); err != nil {
		l.t.Fatal(err)
	}
}

// in runs fn in a namespace.
func (l *lab) in(ns string, fn func() error) error {
	h, err := netns.GetFromPath(nsPath(ns))
	if err != nil {
		return err
	}
	defer h.Close()
	return namespace.Do(h, fn)
}

// container creates a namespace with an interface on the host's gateway bridge.
func (h *host) container(name string) (ns string, gw *GatewayInfo) {
	h.lab.t.Helper()
	ns = "skov-" + name
	h.lab.netns(ns)
	own := netip.AddrFrom4([4]byte{172, 18, 0, byte(h.nextGW)})
	h.nextGW++
	h.lab.ip(h.ns, "link add g"+name+" type veth peer name eth9 netns "+ns)
	h.lab.ip(h.ns, "link set g"+name+" master gwb up")
	h.lab.ip(ns, "addr add "+own.String()+"/16 dev eth9")
	h.lab.ip(ns, "link set eth9 up")
	return ns, &GatewayInfo{IfName: "eth9", Addr: own, Via: netip.MustParseAddr("172.18.0.1")}
}

func (h *host) attach(network, name, ns, addr, ifName string, gw *GatewayInfo) {
	h.lab.t.Helper()
	err := h.Attach(context.Background(), AttachRequest{
		NetworkID: network, ID: name, Addr: netip.MustParseAddr(addr), NetNS: nsPath(ns), IfName: ifName, Gateway: gw,
	})
	if err != nil {
		h.lab.t.Fatalf("attach %s: %v", name, err)
	}
}

// serve answers on TCP and UDP with "id address-of-the-client".
func (l *lab) serve(ns, id, addr string) {
	l.t.Helper()
	var tcp net.Listener
	var udp net.PacketConn
	family := "" // both families
	if strings.HasPrefix(addr, "0.0.0.0:") {
		family = "4"
	}
	err := l.in(ns, func() (err error) {
		if tcp, err = net.Listen("tcp"+family, addr); err != nil {
			return err
		}
		udp, err = net.ListenPacket("udp"+family, addr)
		return err
	})
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { tcp.Close(); udp.Close() })
	go func() {
		b := make([]byte, 2048)
		for {
			_, p, err := udp.ReadFrom(b)
			if err != nil {
				return
			}
			_, _ = udp.WriteTo([]byte(id+" "+hostOf(p)), p)
		}
	}()
	go func() {
		for {
			c, err := tcp.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				fmt.Fprint(c, id+" "+hostOf(c.RemoteAddr()))
				_ = c.SetReadDeadline(time.Now().Add(patience))
				b := make([]byte, 4)
				n, _ := io.ReadFull(c, b)
				switch string(b[:n]) {
				case "talk":
					_ = c.SetReadDeadline(time.Time{})
					_, _ = io.Copy(c, c)
				case "PROX", "\r\n\r\n":
					h, err := proxyproto.Read(bufio.NewReader(io.MultiReader(bytes.NewReader(b), c)))
					if err == nil {
						fmt.Fprint(c, " for "+hostOf(h.SourceAddr)+" at "+hostOf(h.DestinationAddr))
					}
				}
			}()
		}
	}()
}

func hostOf(a net.Addr) string {
	h, _ := netip.ParseAddrPort(a.String())
	return h.Addr().Unmap().String()
}

// familySuffix returns the family of an address with a port, as the suffix of a network name of package net.
func familySuffix(addr string) string {
	if strings.HasPrefix(addr, "[") {
		return "6"
	}
	return "4"
}

const patience = 5 * time.Second

// firstContact is patience for the first packets to a host. Both ends of a new WireGuard tunnel begin a handshake at once. If
// the two cross, both fail, and the protocol tries again after five seconds.
const firstContact = patience + 2*6*time.Second

// ask makes one exchange from a namespace: tcp, udp (connected) or udpun
// (unconnected, from a wildcard socket).
func (l *lab) ask(ns, kind, addr string) (answer string, err error) {
	err2 := l.in(ns, func() error {
		answer, err = exchange(kind, addr)
		return nil
	})
	return answer, errors.Join(err2, err)
}

func exchange(kind, addr string) (string, error) {
	if kind == "udpun" {
		return exchangeUnconnected(addr)
	}
	c, err := net.DialTimeout(kind+familySuffix(addr), addr, patience)
	if err != nil {
		return "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(patience))
	if kind == "tcp" {
		_ = c.(*net.TCPConn).CloseWrite() // if it was reset meanwhile, the read reports that
		b, err := io.ReadAll(c)
		return string(b), err
	}
	if _, err := c.Write([]byte("x")); err != nil {
		return "", err
	}
	b := make([]byte, 2048)
	n, err := c.Read(b)
	return string(b[:n]), err
}

// tcpConn is a persistent connection to an echo server.
type tcpConn struct{ net.Conn }

func (l *lab) connect(ns, addr string) *tcpConn {
	l.t.Helper()
	return l.connectFrom(ns, nil, addr)
}

// connectFrom is like connect, from a local address that another connection may share.
func (l *lab) connectFrom(ns string, from net.Addr, addr string) *tcpConn {
	l.t.Helper()
	c, err := l.dialFrom(ns, from, addr, firstContact)
	if err != nil {
		l.t.Fatal(err)
	}
	_, _ = c.Write([]byte("talk"))
	k := &tcpConn{c}
	if _, err := k.line(); err != nil {
		l.t.Fatal(err)
	}
	return k
}

func (l *lab) dialFrom(ns string, from net.Addr, addr string, within time.Duration) (c net.Conn, err error) {
	d := net.Dialer{Timeout: within, LocalAddr: from, Control: func(_, _ string, c syscall.RawConn) (err error) {
		no := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
		return errors.Join(err, no)
	}}
	err = l.in(ns, func() (err error) { c, err = d.Dial("tcp"+familySuffix(addr), addr); return })
	return c, err
}

// echo sends a line and expects it back.
func (k *tcpConn) echo() error {
	if _, err := k.Write([]byte("hello")); err != nil {
		return err
	}
	got, err := k.line()
	if err == nil && got != "hello" {
		return fmt.Errorf("answer %q", got)
	}
	return err
}

func (k *tcpConn) line() (string, error) {
	b := make([]byte, 100)
	_ = k.SetReadDeadline(time.Now().Add(patience))
	n, err := k.Read(b)
	return string(b[:n]), err
}

// udpConn is a persistent UDP socket.
type udpConn struct{ net.Conn }

func (l *lab) connectUDP(ns, addr string) *udpConn {
	l.t.Helper()
	var c net.Conn
	if err := l.in(ns, func() (err error) { c, err = net.Dial("udp"+familySuffix(addr), addr); return }); err != nil {
		l.t.Fatal(err)
	}
	f := &udpConn{c}
	f.echo()
	return f
}

// echo sends a datagram and returns the reply, or the text of the error.
func (f *udpConn) echo() string {
	_ = f.SetDeadline(time.Now().Add(patience))
	if _, err := f.Write([]byte("x")); err != nil {
		return err.Error()
	}
	b := make([]byte, 100)
	n, err := f.Read(b)
	if err != nil {
		return err.Error()
	}
	return string(b[:n])
}

// movedFrom sends one datagram and returns an error unless a backend other than from answers it.
func (f *udpConn) movedFrom(from string) error {
	got := f.echo()
	if !strings.HasPrefix(got, "t") && !strings.HasPrefix(got, "m") || strings.HasPrefix(got, from+" ") {
		return errors.New(got)
	}
	return nil
}

func exchangeUnconnected(addr string) (string, error) {
	u, err := net.ListenPacket("udp"+familySuffix(addr), ":0")
	if err != nil {
		return "", err
	}
	defer u.Close()
	_ = u.SetDeadline(time.Now().Add(patience))
	to, err := net.ResolveUDPAddr("udp"+familySuffix(addr), addr)
	if err != nil {
		return "", err
	}
	if _, err := u.WriteTo([]byte("x"), to); err != nil {
		return "", err
	}
	b := make([]byte, 2048)
	n, from, err := u.ReadFrom(b)
	if err == nil && from.String() != addr {
		return "", fmt.Errorf("answer comes from %s, not %s", from, addr)
	}
	return string(b[:n]), err
}

func (l *lab) ping(ns, addr string, args ...string) error {
	cmd := exec.Command("ping", append([]string{"-c1", "-W2", addr}, args...)...)
	if _, err := exec.LookPath("ping"); err != nil {
		cmd = exec.Command("busybox", append([]string{"ping", "-c1", "-W2", addr}, args...)...)
	}
	var out []byte
	err := l.in(ns, func() (err error) { out, err = cmd.CombinedOutput(); return })
	if err != nil {
		return fmt.Errorf("ping %s %v: %w: %s", addr, args, err, out)
	}
	return nil
}

// assign sends each host the complete set of the plans' items.
func (l *lab) assign(plans ...*plan) {
	l.t.Helper()
	for i := 1; i <= 3; i++ {
		var items []nodeapi.Item
		for _, p := range plans {
			items = append(items, p.items(i)...)
		}
		l.addKeys(items)
		if err := l.hosts[i].Apply(context.Background(), true, items); err != nil {
			l.t.Fatalf("host %d: %v", i, err)
		}
	}
}

// addKeys adds the hosts' WireGuard keys to the peers among items.
func (l *lab) addKeys(items []nodeapi.Item) {
	for _, it := range items {
		for _, h := range l.hosts[1:] {
			if it.Peer != nil && it.Peer.NodeID == h.id {
				it.Peer.WireGuard = h.WireGuardKey()
			}
		}
	}
}

// change sends each host some items.
func (l *lab) change(items ...nodeapi.Item) {
	l.t.Helper()
	for i := 1; i <= 3; i++ {
		if err := l.hosts[i].Apply(context.Background(), false, items); err != nil {
			l.t.Fatalf("host %d: %v", i, err)
		}
	}
}
