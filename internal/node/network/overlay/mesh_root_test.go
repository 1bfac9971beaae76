//go:build root

package overlay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// ingressPlan publishes 8080 for a service whose one task is on host 2.
func ingressPlan() *plan {
	p := &plan{
		net: nodeapi.WantedNetwork{
			ID: "ingress", Name: "ingress", Driver: "overlay", VNI: 0x1000, Port: 4789, Ingress: true,
			Subnet: netip.MustParsePrefix("10.0.9.0/24"), Gateway: netip.MustParseAddr("10.0.9.254"),
		},
		nodeAddrs: [4]string{"", "10.0.9.1", "10.0.9.2", "10.0.9.3"},
	}
	p.endpoint("m2", 2, "10.0.9.12", "web")
	publish := func(proto string, port, target uint32) swarm.PortConfig {
		return swarm.PortConfig{
			Protocol: network.IPProtocol(proto), PublishedPort: port, TargetPort: target,
			PublishMode: swarm.PortConfigPublishModeIngress,
		}
	}
	p.services = []nodeapi.VirtualService{{
		NetworkID: "ingress", ServiceID: "web", Name: "web",
		Ports: []swarm.PortConfig{publish("tcp", 8080, 80), publish("udp", 8080, 80)},
	}, {
		NetworkID: "ingress", ServiceID: "none", Name: "none",
		Ports: []swarm.PortConfig{publish("tcp", 8081, 80), publish("udp", 8081, 80)},
	}}
	return p
}

// startMesh runs the task on host 2, and one of another service on host 1.
func startMesh(l *lab) *plan {
	p := ingressPlan()
	p.endpoint("o1", 1, "10.0.9.11", "other")
	l.assign(p)
	for i, addr := range map[int]string{1: "10.0.9.11", 2: "10.0.9.12"} {
		ns, gw := l.hosts[i].container(fmt.Sprint("c", i))
		l.hosts[i].attach("ingress", p.endpoints[map[int]int{2: 0, 1: 1}[i]].TaskID, ns, addr, "eth0", gw)
		l.serve(ns, fmt.Sprint("m", i), ":80")
	}
	return p
}

// meshPaths lists clients, the addresses they connect to, and the client address that the task must see.
var meshPaths = []struct{ from, to, client string }{
	{"cl1", "10.99.0.1", "10.99.0.100"},
	{"cl2", "10.99.0.1", "192.0.2.10"},
	{"cl1", "10.99.0.2", "10.99.0.100"},
	{"cl2", "10.99.0.2", "192.0.2.10"},
	{"cl2", "10.99.0.3", "192.0.2.10"},
	{"h1", "127.0.0.1", "10.0.9.1"},
	{"h1", "10.99.0.1", "10.99.0.1"},
	{"h1", "10.99.0.3", "10.99.0.1"},
	{"h2", "127.0.0.1", "10.0.9.2"},
	{"h2", "10.99.0.2", "10.99.0.2"},
	{"h2", "10.99.0.1", "10.99.0.2"},
	{"c2", "172.18.0.1", "10.0.9.2"}, // the task itself
	{"c2", "10.99.0.2", "10.0.9.2"},
	{"c2", "10.99.0.1", "10.99.0.2"}, // leaves its node by the gateway
	{"c1", "172.18.0.1", "10.0.9.1"}, // another task
}

func TestMesh(t *testing.T) {
	l := newLab(t)
	p := startMesh(l)
	t.Run("45 paths", func(t *testing.T) { testPaths(t, l) })
	t.Run("from IPv6", func(t *testing.T) { testRelayed(t, l) })
	t.Run("strict reverse path filter", func(t *testing.T) { testStrictRPFilter(t, l) })
	t.Run("large without ICMP", func(t *testing.T) { testLargeWithoutICMP(t, l) })
	t.Run("narrow path to the client", func(t *testing.T) { testClientPathMTU(t, l) })
	t.Run("no listener", func(t *testing.T) { testNotListening(t, l) })
	t.Run("from another bridge", func(t *testing.T) { testLocalBridge(t, l) })
	t.Run("unpublished", func(t *testing.T) { testUnpublished(t, l) })
	t.Run("no back end", func(t *testing.T) { testMeshRefused(t, l) })
	t.Run("some addresses and clients", func(t *testing.T) { testPublishing(t, l, p) })
	t.Run("outward", func(t *testing.T) { testOutward(t, l) })
	t.Run("one source port through two nodes", func(t *testing.T) { testSamePort(t, l) })
	t.Run("restart", func(t *testing.T) { testMeshRestart(t, l, p) })
	t.Run("one source port after a restart", func(t *testing.T) { testSamePort(t, l) })
	t.Run("under load", func(t *testing.T) { testUnderLoad(t, l, p) })
	t.Run("a back end moves", func(t *testing.T) { testMeshMove(t, l, p) })
	t.Run("a back end vanishes", func(t *testing.T) { testMeshVanish(t, l) })
	t.Run("a kernel without an egress hook", func(t *testing.T) { testNoEgressHook(t, l, p) })
	t.Run("port in use", func(t *testing.T) { testConflict(t, l, p) })
	t.Run("loopback without rules", func(t *testing.T) { testLoopback(t, l, p) })
	t.Run("leave swarm", func(t *testing.T) {
		if err := l.hosts[2].LeaveSwarm(context.Background()); err != nil {
			t.Fatal(err)
		}
		for _, ns := range []string{"skov-h2", "skov-c2"} {
			left := l.nft(ns, "list tables") + l.ip(ns, "-o link show") + l.ip(ns, "rule show")
			for _, ours := range []string{"skep-", "sk-", "skx-", "skv", "101"} {
				if strings.Contains(left, ours) {
					t.Errorf("%s: %q is left:\n%s", ns, ours, left)
				}
			}
		}
	})
	if t.Failed() {
		t.Log(l.log.String())
	}
}

func testPaths(t *testing.T, l *lab) {
	good := 0
	for _, kind := range []string{"tcp", "udp", "udpun"} {
		for _, p := range meshPaths {
			ok := true
			for range 5 {
				got, err := l.ask("skov-"+p.from, kind, p.to+":8080")
				if want := "m2 " + p.client; got != want || err != nil {
					t.Errorf("%s from %s to %s: %q, %v; want %q", kind, p.from, p.to, got, err, want)
					ok = false
					break
				}
			}
			if ok {
				good++
			}
		}
	}
	t.Logf("%d of 45 paths", good)
}

// testUnpublished: a client with a route to the ingress network cannot reach a task directly.
func testUnpublished(t *testing.T, l *lab) {
	l.ip("skov-cl1", "route add 10.0.9.0/24 via 10.99.0.2")
	defer l.ip("skov-cl1", "route del 10.0.9.0/24")
	for _, kind := range []string{"tcp", "udp"} {
		if got, err := l.ask("skov-cl1", kind, "10.0.9.12:80"); err == nil {
			t.Errorf("%s: a port that is not published answers: %q", kind, got)
		}
	}
}

// testStrictRPFilter: distributions set rp_filter to 1 on hosts, and new namespaces inherit it.
func testStrictRPFilter(t *testing.T, l *lab) {
	for i := 1; i <= 3; i++ {
		for _, conf := range []string{"all", "eth0", "gwb", "sk-001000"} {
			l.write(fmt.Sprint("skov-h", i), "/proc/sys/net/ipv4/conf/"+conf+"/rp_filter", "1")
		}
	}
	for _, ns := range []string{"skov-c1", "skov-c2"} {
		l.write(ns, "/proc/sys/net/ipv4/conf/all/rp_filter", "1")
		l.write(ns, "/proc/sys/net/ipv4/conf/eth9/rp_filter", "1")
	}
	testPaths(t, l)
}

// testLargeWithoutICMP: large packets must not depend on ICMP errors, which firewalls drop.
func testLargeWithoutICMP(t *testing.T, l *lab) {
	const rules = "table ip deaf {\n chain input {\n type filter hook input priority 0\n icmp type destination-unreachable drop\n }\n}\n"
	for _, ns := range []string{"skov-cl2", "skov-c2"} {
		l.nft(ns, rules)
	}
	testBulk(t, l)
	for _, ns := range []string{"skov-cl2", "skov-c2"} {
		l.nft(ns, "delete table ip deaf")
	}
}

func testBulk(t *testing.T, l *lab) {
	for _, node := range []string{"10.99.0.1", "10.99.0.2"} {
		c := l.connect("skov-cl2", node+":8080")
		const size = 1 << 20
		go func() { _, _ = c.Write(make([]byte, size)) }()
		_ = c.SetReadDeadline(time.Now().Add(patience))
		if n, err := io.ReadFull(c, make([]byte, size)); err != nil {
			t.Errorf("by %s: %d bytes came back: %v", node, n, err)
		}
		c.Close()
	}
}

// testClientPathMTU: a router's ICMP "fragmentation needed" reaches the task.
func testClientPathMTU(t *testing.T, l *lab) {
	l.ip("skov-u", "route add 192.0.2.10/32 dev uc2 mtu lock 1300")
	testBulk(t, l)
	l.ip("skov-u", "route del 192.0.2.10/32 dev uc2")
	if out := l.ip("skov-c2", "route get 192.0.2.10"); !strings.Contains(out, "mtu 1300") {
		t.Errorf("the task did not learn the path MTU of 1300: %s", out)
	}
	l.ip("skov-c2", "route flush cache")
}

// testNotListening: the client's connection is refused if the task does not listen on the port.
func testNotListening(t *testing.T, l *lab) {
	s := ingressPlan().services[0]
	s.ServiceID, s.Name = "deaf", "deaf"
	for i := range s.Ports {
		s.Ports[i].PublishedPort, s.Ports[i].TargetPort = 8083, 99
	}
	e := ingressPlan().endpoints[0]
	e.ServiceID = "deaf"
	l.change(endpointItem(e), nodeapi.Item{Kind: nodeapi.ItemService, ID: "ingress/deaf", Service: &s})
	for _, p := range meshPaths {
		for _, kind := range []string{"tcp", "udp"} {
			if got, err := l.ask("skov-"+p.from, kind, p.to+":8083"); !errors.Is(err, unix.ECONNREFUSED) {
				t.Errorf("%s from %s to %s: %q, %v; want connection refused", kind, p.from, p.to, got, err)
			}
		}
	}
	e.ServiceID = "web"
	l.change(endpointItem(e), nodeapi.Item{Kind: nodeapi.ItemService, ID: "ingress/deaf"})
}

// testLocalBridge: the client is a plain container on host 1, on a bridge with the same subnet as the gateway
// bridge of the task's host.
func testLocalBridge(t *testing.T, l *lab) {
	l.netns("skov-x")
	l.ip("skov-h1", "link add br-test type bridge")
	l.ip("skov-h1", "addr add 172.19.0.1/16 dev br-test")
	l.ip("skov-h1", "link set br-test up")
	l.ip("skov-h1", "link add gx type veth peer name eth0 netns skov-x")
	l.ip("skov-h1", "link set gx master br-test up")
	l.ip("skov-x", "addr add 172.19.0.5/16 dev eth0")
	l.ip("skov-x", "link set eth0 up")
	l.ip("skov-x", "route add default via 172.19.0.1")
	l.ip("skov-c2", "addr add 172.19.0.5/32 dev lo")
	defer l.ip("skov-c2", "addr del 172.19.0.5/32 dev lo")
	for _, kind := range []string{"tcp", "udp", "udpun"} {
		got, err := l.ask("skov-x", kind, "172.19.0.1:8080")
		if want := "m2 10.0.9.1"; got != want || err != nil {
			t.Errorf("%s: %q, %v; want %q", kind, got, err, want)
		}
	}
}

func testMeshRefused(t *testing.T, l *lab) {
	for _, from := range []string{"cl1", "h1", "c2"} {
		for _, kind := range []string{"tcp", "udp"} {
			if got, err := l.ask("skov-"+from, kind, "10.99.0.1:8081"); !errors.Is(err, unix.ECONNREFUSED) {
				t.Errorf("%s from %s to a service without tasks: %q, %v; want connection refused", kind, from, got, err)
			}
		}
	}
}

// testOutward: a task's own connections leave by the gateway, as before.
func testOutward(t *testing.T, l *lab) {
	l.serve("skov-cl1", "client", ":9000")
	for _, kind := range []string{"tcp", "udp", "udpun"} {
		got, err := l.ask("skov-c2", kind, "10.99.0.100:9000")
		if want := "client 10.99.0.2"; got != want || err != nil {
			t.Errorf("%s: %q, %v; want %q", kind, got, err, want)
		}
	}
}

// testSamePort: a client's connections to two nodes may have the same source port and reach the same task.
// Both work, also while they are open at once.
func testSamePort(t *testing.T, l *lab) {
	for range 5 {
		// bind chooses a port that no socket has. connect may choose that of a closed one, which cannot be bound again.
		first := l.connectFrom("skov-cl1", &net.TCPAddr{IP: net.IPv4(10, 99, 0, 100)}, "10.99.0.1:8080")
		second := l.connectFrom("skov-cl1", first.LocalAddr(), "10.99.0.3:8080")
		for _, k := range []*tcpConn{second, first, second} {
			if err := k.echo(); err != nil {
				t.Errorf("%s to %s: %v", k.LocalAddr(), k.RemoteAddr(), err)
			}
		}
		first.Close()
		if err := second.echo(); err != nil {
			t.Errorf("after the other has ended: %v", err)
		}
		second.Close()
	}
}

func testMeshRestart(t *testing.T, l *lab, p *plan) {
	kept := l.connect("skov-cl2", "10.99.0.1:8080")
	defer kept.Close()
	for i := 1; i <= 2; i++ {
		l.hosts[i].restart()
	}
	if got, err := l.ask("skov-cl2", "tcp", "10.99.0.1:8080"); err != nil {
		t.Errorf("before the first Apply: %q, %v", got, err)
	}
	attachTasks(l)
	l.assign(p)
	testPaths(t, l)
	if err := kept.echo(); err != nil {
		t.Errorf("a connection from before the restart: %v", err)
	}
}

// attachTasks attaches the tasks of startMesh again after the daemons have restarted.
func attachTasks(l *lab) {
	gw := &GatewayInfo{IfName: "eth9", Addr: netip.MustParseAddr("172.18.0.5"), Via: netip.MustParseAddr("172.18.0.1")}
	l.hosts[1].attach("ingress", "o1", "skov-c1", "10.0.9.11", "eth0", gw)
	l.hosts[2].attach("ingress", "m2", "skov-c2", "10.0.9.12", "eth0", gw)
}

// testNoEgressHook: also on kernels before 5.16, replies return through the node that received the request.
func testNoEgressHook(t *testing.T, l *lab, p *plan) {
	l.assign(p)
	l.nft("skov-c2", "delete table netdev "+taskTable)
	if c, err := l.dialFrom("skov-cl1", nil, "10.99.0.3:8080", 300*time.Millisecond); err == nil {
		t.Errorf("%s answers without either way", c.RemoteAddr())
	}
	l.hosts[2].noHook = true
	l.hosts[2].restart()
	attachTasks(l)
	l.assign(p)
	testMeshRestart(t, l, p)
	testLargeWithoutICMP(t, l)
	testSamePort(t, l)
	if tables := l.nft("skov-c2", "list tables"); strings.Contains(tables, "netdev") {
		t.Errorf("the egress hook is used:\n%s", tables)
	}
}

// testUnderLoad: two tasks alternate in serving, as in a rolling update, and no request is lost.
func testUnderLoad(t *testing.T, l *lab, p *plan) {
	e1, e2 := p.endpoints[1], p.endpoints[0]
	e1.ServiceID = "web"
	var load sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	asked, kinds := make([]int, 3), []string{"tcp", "udp", "udpun"}
	for i, kind := range kinds {
		load.Go(func() {
			pace := time.NewTicker(2 * time.Millisecond)
			defer pace.Stop()
			for ; ctx.Err() == nil; <-pace.C {
				if got, err := l.ask("skov-cl2", kind, "10.99.0.3:8080"); err != nil {
					t.Errorf("%s: %q, %v", kind, got, err)
				}
				asked[i]++
			}
		})
	}
	for i := range 20 {
		e1.Serving, e2.Serving = true, true
		l.change(endpointItem(e1), endpointItem(e2))
		e1.Serving, e2.Serving = i%2 == 0, i%2 == 1
		l.change(endpointItem(e1), endpointItem(e2))
	}
	cancel()
	load.Wait()
	for i, n := range asked {
		if n == 0 {
			t.Errorf("%s: no requests were sent", kinds[i])
		}
	}
	l.assign(p)
}

// testMeshMove: a second task starts, and then the first leaves.
func testMeshMove(t *testing.T, l *lab, p *plan) {
	// A long-lived UDP flow, from one socket to one port, moves too.
	kept := l.connectUDP("skov-cl1", "10.99.0.1:8080")
	defer kept.Close()
	open := l.connect("skov-cl1", "10.99.0.3:8080")
	defer open.Close()
	if got := kept.echo(); got != "m2 10.99.0.100" {
		t.Errorf("the flow: %q", got)
	}
	e1 := p.endpoints[1]
	e1.ServiceID = "web"
	l.change(endpointItem(e1))
	seen := map[string]int{}
	for range 40 {
		got, err := l.ask("skov-cl2", "tcp", "10.99.0.3:8080")
		if err != nil {
			t.Fatal(err)
		}
		seen[got]++
	}
	if len(seen) != 2 {
		t.Errorf("back ends used: %v", seen)
	}
	e2 := p.endpoints[0]
	e2.Serving = false
	l.change(endpointItem(e2))
	for range 20 {
		if got, err := l.ask("skov-cl2", "tcp", "10.99.0.3:8080"); got != "m1 192.0.2.10" || err != nil {
			t.Fatalf("after m2 left: %q, %v", got, err)
		}
	}
	if err := open.echo(); err != nil {
		t.Errorf("an established connection to m2: %v", err)
	}
	if err := kept.movedFrom("m2"); err != nil {
		t.Errorf("the flow after m2 left: %v", err)
	}
}

// testMeshVanish: an established connection to a task that has vanished is reset, although its client sends nothing.
// The task is now the one on host 1.
func testMeshVanish(t *testing.T, l *lab) {
	var silent net.Listener // accepts, but sends nothing
	if err := l.in("skov-c1", func() (err error) { silent, err = net.Listen("tcp4", ":81"); return }); err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	s := ingressPlan().services[1]
	s.ServiceID, s.Ports = "web2", s.Ports[:1]
	s.Ports[0].PublishedPort, s.Ports[0].TargetPort = 8082, 81
	e := ingressPlan().endpoints[0]
	e.TaskID, e.NodeID, e.ServiceID = "o1", "n1", "web2"
	e.Addr, e.DataAddr = netip.MustParseAddr("10.0.9.11"), l.hosts[1].addr
	l.change(endpointItem(e), nodeapi.Item{Kind: nodeapi.ItemService, ID: "ingress/web2", Service: &s})
	var conns []net.Conn
	for _, from := range []string{"skov-cl2", "skov-h3"} {
		err := l.in(from, func() error {
			c, err := net.DialTimeout("tcp4", "10.99.0.3:8082", patience)
			if err == nil {
				conns = append(conns, c)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	l.ip("skov-h1", "link set eth0 down") // a power cut
	defer func() {
		l.ip("skov-h1", "link set eth0 up")
		l.ip("skov-h1", "route add default via 10.99.0.254")
	}()
	port := &net.TCPAddr{Port: 4711}
	if c, err := l.dialFrom("skov-cl1", port, "10.99.0.3:8082", 300*time.Millisecond); err == nil {
		t.Errorf("%s answers", c.RemoteAddr())
	}
	if err := l.hosts[3].Apply(context.Background(), false, []nodeapi.Item{{Kind: nodeapi.ItemEndpoint, ID: "ingress/o1"}}); err != nil {
		t.Fatal(err)
	}
	for _, c := range conns {
		_ = c.SetDeadline(time.Now().Add(patience))
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("%s: %v; want a reset", c.LocalAddr(), err)
		}
		c.Close()
	}
	// The unanswered attempt must not misdirect the next connection from the same port.
	var heir net.Listener
	if err := l.in("skov-c2", func() (err error) { heir, err = net.Listen("tcp4", ":81"); return }); err != nil {
		t.Fatal(err)
	}
	defer heir.Close()
	e.TaskID, e.NodeID, e.Addr, e.DataAddr = "m3", "n2", netip.MustParseAddr("10.0.9.12"), l.hosts[2].addr
	for _, h := range l.hosts[2:] {
		if err := h.Apply(context.Background(), false, []nodeapi.Item{endpointItem(e)}); err != nil {
			t.Fatal(err)
		}
	}
	if c, err := l.dialFrom("skov-cl1", port, "10.99.0.3:8082", patience); err != nil {
		t.Error(err)
	} else {
		c.Close()
	}
}

// testLoopback: route_localnet is set on the ingress bridge only while the host has the rule that blocks
// other senders from 127.0.0.0/8.
func testLoopback(t *testing.T, l *lab, p *plan) {
	h := l.hosts[3]
	for _, want := range []string{"1\n", "0\n"} {
		var got []byte
		err := l.in(h.ns, func() (err error) {
			got, err = os.ReadFile("/proc/sys/net/ipv4/conf/sk-001000/route_localnet")
			return err
		})
		if string(got) != want || err != nil {
			t.Errorf("without rules %v: route_localnet is %q, %v", h.noRules, got, err)
		}
		h.noRules = true
		h.restart()
		l.assign(p)
	}
}

func testConflict(t *testing.T, l *lab, p *plan) {
	var ssh net.Listener
	if err := l.in("skov-h3", func() (err error) { ssh, err = net.Listen("tcp4", "10.99.0.3:2222"); return }); err != nil {
		t.Fatal(err)
	}
	s := p.services[0]
	s.Ports = s.Ports[:1:1]
	s.Ports[0].PublishedPort = 2222
	l.change(nodeapi.Item{Kind: nodeapi.ItemService, ID: "ingress/web", Service: &s})
	has := func(want string) {
		t.Helper()
		if s := fmt.Sprint(l.hosts[3].cfg.Health.Details(health.PortTaken)); s != want {
			t.Errorf("conflicts: %s, want %s", s, want)
		}
	}
	program, err := os.ReadFile("/proc/self/comm")
	if err != nil {
		t.Fatal(err)
	}
	has(fmt.Sprintf("map[2222/tcp:%s (pid %d)]", strings.TrimSpace(string(program)), os.Getpid()))
	// The port's owner keeps it on that host. The other hosts serve it.
	go func() {
		if c, err := ssh.Accept(); err == nil {
			fmt.Fprint(c, "ssh")
			c.Close()
		}
	}()
	if got, err := l.ask("skov-cl1", "tcp", "10.99.0.3:2222"); got != "ssh" || err != nil {
		t.Errorf("the owner of the port: %q, %v", got, err)
	}
	// Other programs cannot bind a published port.
	err = l.in("skov-h2", func() error {
		s, err := net.Listen("tcp4", ":2222")
		if err == nil {
			s.Close()
		}
		return err
	})
	if !errors.Is(err, unix.EADDRINUSE) {
		t.Errorf("listening on a published port: %v", err)
	}
	ssh.Close()
	if err := l.hosts[3].Repair(context.Background(), false); err != nil {
		t.Fatal(err)
	}
	has("map[]")
}

func TestNodeKeepsItsIngressAddress(t *testing.T) {
	l := newLab(t)
	p := startMesh(l)
	check := func(when string) {
		t.Helper()
		if got := l.ip("skov-h3", "-4 -br addr show sk-001000"); !strings.Contains(got, "10.0.9.4/24") || strings.Contains(got, "10.0.9.3/") {
			t.Errorf("%s: %s", when, got)
		}
	}
	for _, name := range []string{"all", "sk-001000"} {
		l.write("skov-h3", "/proc/sys/net/ipv4/conf/"+name+"/promote_secondaries", "0")
	}
	l.hosts[3].restart()
	p.nodeAddrs[3] = "10.0.9.4"
	l.assign(p)
	check("after a rejoin")
	l.ip("skov-h3", "addr flush dev sk-001000")
	if err := l.hosts[3].Repair(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	check("after a flush")
	if _, err := l.ask("skov-cl2", "tcp", "10.99.0.3:8080"); err != nil {
		t.Error(err)
	}
}
