//go:build root

package overlay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// testSwarm is a swarm of which each node has one task, with the node's name, in the network
// "app" and in the ingress network. All tasks belong to one service.
type testSwarm struct {
	lab          *lab
	app, ingress nodeapi.WantedNetwork
	nodes        []*host
	ports        []uint32 // published by the service
	udp          bool     // the service also publishes 7777/udp
	publishing   *cluster.Publishing
	left         *host // one of the nodes, if it has left the swarm
}

// newTestSwarm creates a swarm. All test swarms have networks with the same names, VXLAN ids and subnets.
func newTestSwarm(l *lab, name string, ports []uint32, nodes ...*host) *testSwarm {
	s := &testSwarm{lab: l, app: appPlan().net, ingress: ingressPlan().net, nodes: nodes, ports: ports}
	s.app.ID, s.ingress.ID = name+"-app", name+"-ingress"
	for i, h := range nodes {
		h.id = fmt.Sprint(name, i+1)
	}
	return s
}

// sharing adds a node in the network namespace of another one.
func (h *host) sharing(suffix string) *host {
	g := &host{lab: h.lab, n: h.n, ns: h.ns, dir: h.lab.t.TempDir(), addr: h.addr, nextGW: 50 + int(suffix[1]), suffix: suffix}
	g.restart()
	return g
}

// within returns an address in a network.
func within(n nodeapi.WantedNetwork, last int) netip.Addr {
	a := n.Subnet.Addr().As4()
	a[3] = byte(last)
	return netip.AddrFrom4(a)
}

func (s *testSwarm) items(self *host) (all []nodeapi.Item) {
	for _, n := range []nodeapi.WantedNetwork{s.app, s.ingress} {
		service := nodeapi.VirtualService{NetworkID: n.ID, ServiceID: "web", Name: "web", VIP: within(n, 100)}
		for i, h := range s.nodes {
			if h == s.left {
				continue
			}
			peer := &nodeapi.Peer{NetworkID: n.ID, NodeID: h.id, DataAddr: h.addr, PortOffset: h.PortOffset()}
			if n.Encrypted {
				peer.ESP, peer.WireGuard = h.ESP(), h.WireGuardKey()
			}
			if n.Ingress {
				peer.NodeAddr = within(n, i+1)
			}
			if h == self {
				n.NodeAddr, n.ESP = peer.NodeAddr, peer.ESP
			}
			if h != self {
				all = append(all, nodeapi.Item{Kind: nodeapi.ItemPeer, ID: n.ID + "/" + h.id, Peer: peer})
			}
			all = append(all, endpointItem(nodeapi.Endpoint{
				NetworkID: n.ID, TaskID: h.id, NodeID: h.id, DataAddr: h.addr, PortOffset: peer.PortOffset, Addr: within(n, i+11),
				ServiceID: "web", Serving: true, Names: []string{h.id}}))
		}
		for _, port := range s.ports {
			if n.Ingress {
				service.Ports = append(service.Ports, swarm.PortConfig{Protocol: network.TCP, PublishedPort: port, TargetPort: 80, PublishMode: swarm.PortConfigPublishModeIngress})
			}
		}
		if n.Ingress && s.udp {
			service.Ports = append(service.Ports, swarm.PortConfig{Protocol: network.UDP, PublishedPort: 7777, TargetPort: 7777})
		}
		if n.Ingress {
			service.Publishing = s.publishing
		}
		all = append(all, nodeapi.Item{Kind: nodeapi.ServiceKind(service.Publishing), ID: n.ID + "/web", Service: &service}, nodeapi.Item{Kind: nodeapi.ItemNetwork, ID: n.ID, Network: &n})
	}
	return all
}

// assign sends all nodes the complete set twice, because nodes report their ports only after the first.
func (s *testSwarm) assign() {
	s.lab.t.Helper()
	for range 2 {
		for _, h := range s.nodes {
			if h == s.left {
				continue
			}
			if err := h.Apply(context.Background(), true, s.items(h)); err != nil {
				s.lab.t.Fatalf("%s: %v", h.id, err)
			}
		}
	}
}

func (s *testSwarm) start() {
	s.lab.t.Helper()
	s.assign()
	for i, h := range s.nodes {
		ns, gw := h.container(h.id)
		h.attach(s.app.ID, h.id, ns, within(s.app, i+11).String(), "eth0", gw)
		h.attach(s.ingress.ID, h.id, ns, within(s.ingress, i+11).String(), "eth1", gw)
		s.lab.serve(ns, h.id, ":80")
	}
}

// reach checks that each task reaches each other one, by its address and by the service's.
func (s *testSwarm) reach(t *testing.T) {
	t.Helper()
	for _, from := range s.nodes {
		for _, kind := range []string{"tcp", "udp"} {
			for i, to := range s.nodes {
				got, err := s.lab.ask("skov-"+from.id, kind, within(s.app, i+11).String()+":80")
				if err != nil || !strings.HasPrefix(got, to.id+" ") {
					t.Errorf("%s from %s to %s: %q, %v", kind, from.id, to.id, got, err)
				}
			}
			s.answers(t, "skov-"+from.id, kind, within(s.app, 100).String()+":80")
		}
	}
}

// answers checks that all tasks of the service answer at an address, and no others.
func (s *testSwarm) answers(t *testing.T, from, kind, addr string) {
	t.Helper()
	want := len(s.nodes)
	if s.left != nil {
		want--
	}
	seen := map[string]bool{}
	for range 25 * len(s.nodes) { // one is missed by chance once in 10^10 runs
		got, err := s.lab.ask(from, kind, addr)
		if err != nil {
			t.Errorf("%s from %s to %s: %v", kind, from, addr, err)
			return
		}
		id, _, _ := strings.Cut(got, " ")
		if seen[id] = true; !slices.ContainsFunc(s.nodes, func(h *host) bool { return h.id == id }) {
			t.Errorf("%s from %s to %s: %s answers", kind, from, addr, got)
		}
	}
	if len(seen) != want {
		t.Errorf("%s from %s to %s: only %v answer", kind, from, addr, seen)
	}
}

// TestSharedNamespace: several swarm nodes in one network namespace, of one swarm and of
// others, have their networks there, and each removes only its own.
func TestSharedNamespace(t *testing.T) {
	for _, encrypted := range []bool{false, true} {
		t.Run(map[bool]string{false: "in clear", true: "encrypted"}[encrypted], func(t *testing.T) {
			l := newLab(t)
			guest, other := l.hosts[1].sharing("-a"), l.hosts[1].sharing("-b")
			one := newTestSwarm(l, "one", []uint32{8080}, l.hosts[1], l.hosts[2], guest)
			two := newTestSwarm(l, "two", []uint32{8080, 8090}, other, l.hosts[3])
			two.ingress.Subnet, two.ingress.Gateway = netip.MustParsePrefix("10.0.8.0/24"), netip.MustParseAddr("10.0.8.254")
			for _, s := range []*testSwarm{one, two} {
				if encrypted {
					one.publishing = &cluster.Publishing{Proxy: 1}
					s.app.Encrypted, s.app.HostKeys = true, dataKeys(1, 2, 3)
				}
				s.start()
			}
			if got := []uint16{l.hosts[1].PortOffset(), guest.PortOffset(), other.PortOffset()}; !slices.Equal(got, []uint16{0, 8, 16}) {
				t.Errorf("offsets of the UDP ports: %v", got)
			}
			all := func(t *testing.T) {
				t.Helper()
				one.reach(t)
				two.reach(t)
				one.answers(t, "skov-cl1", "tcp", "10.99.0.1:8080")
				one.answers(t, "skov-cl1", "tcp", "10.99.0.2:8080")
				one.answers(t, "skov-h1", "tcp", "127.0.0.1:8080")
				two.answers(t, "skov-cl1", "tcp", "10.99.0.1:8090")
				two.answers(t, "skov-h1", "tcp", "127.0.0.1:8090")
				two.answers(t, "skov-cl1", "tcp", "10.99.0.3:8080")
			}
			t.Run("traffic", all)
			for _, h := range []*host{l.hosts[1], guest} {
				if taken := h.cfg.Health.Details(health.PortTaken); len(taken) > 0 {
					t.Errorf("ports that %s does not serve: %v", h.id, taken)
				}
			}
			if taken := other.cfg.Health.Details(health.PortTaken); len(taken) != 1 || taken["8080/tcp"] == "" {
				t.Errorf("ports that the second swarm's node does not serve: %v", taken)
			}
			t.Run("VXLAN packets from non-members", func(t *testing.T) { testForeignSenders(t, one, guest) })
			t.Run("daemon restart", func(t *testing.T) {
				lasting := func() string { // wireguard-go's interface, and those that use it, end with the daemon
					return regexp.MustCompile(`.* (sk-wg|skw-).*\n`).ReplaceAllString(l.links("skov-h1"), "")
				}
				before := lasting()
				for _, h := range []*host{other, guest, l.hosts[1]} {
					h.restart()
				}
				two.assign() // the ports of the first swarm are free now, but not for the second
				one.assign()
				one.answers(t, "skov-cl1", "tcp", "10.99.0.1:8080")
				if after := lasting(); after != before {
					t.Errorf("interfaces before:\n%safter:\n%s", before, after)
				}
				one.reach(t)
				two.reach(t)
			})
			t.Run("a swarm with the same ingress subnet", func(t *testing.T) { testSameSubnet(t, l) })
			t.Run("one leaves", func(t *testing.T) {
				if err := other.LeaveSwarm(context.Background()); err != nil {
					t.Fatal(err)
				}
				if left := l.ip("skov-h1", "-o link show") + l.nft("skov-h1", "list tables"); strings.Contains(left, "skep-b ") || strings.Contains(left, "skep-mesh-b") || other.PortOffset() != 0 {
					t.Errorf("left:\n%s", left)
				}
				one.reach(t)
				if err := l.hosts[1].LeaveSwarm(context.Background()); err != nil {
					t.Fatal(err)
				}
				one.left = l.hosts[1]
				one.assign()
				one.answers(t, "skov-cl1", "tcp", "10.99.0.1:8080") // through the other node on that host
			})
			if t.Failed() {
				t.Log(l.log.String(), l.ip("skov-h1", "-d link show"), l.nft("skov-h1", "list ruleset"))
			}
		})
	}
}

// testForeignSenders: the ports of a node that shares its host's address accept a network's VXLAN packets
// only from the hosts of that network.
func testForeignSenders(t *testing.T, s *testSwarm, node *host) {
	s.udp = true
	s.assign()
	n := slices.Index(s.nodes, node)
	inject := func(ns, text string) {
		t.Helper()
		err := s.lab.in(ns, func() error {
			c, err := net.Dial("udp4", netip.AddrPortFrom(node.addr, 4789+node.PortOffset()).String())
			if err == nil {
				_, err = c.Write(vxlan(s.ingress.VNI, netip.AddrPortFrom(within(s.ingress, 2), 9), netip.AddrPortFrom(within(s.ingress, n+11), 7777), text))
				err = errors.Join(err, c.Close())
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	var c net.PacketConn
	if err := s.lab.in("skov-"+node.id, func() (err error) { c, err = net.ListenPacket("udp4", ":7777"); return }); err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	plain, _ := s.lab.hosts[2].container("plain")
	s.lab.ip(plain, "route add default via 172.18.0.1")
	got := s.lab.texts(c, "host 2", func() {
		inject("skov-cl1", "a stranger")
		inject(plain, "a container of host 2")
		inject("skov-h2", "host 2")
	})
	if len(got) > 0 {
		t.Errorf("the network accepts packets from %q", got)
	}
}

// testSameSubnet: a host can reach only one of two ingress networks with the same subnet. The later node
// reports that, and the first one's published ports keep working.
func testSameSubnet(t *testing.T, l *lab) {
	late := l.hosts[1].sharing("-c")
	three := newTestSwarm(l, "three", []uint32{8100}, late)
	three.start()
	three.reach(t)
	if got := late.cfg.Health.Details(health.DataPath)["published ports of services"]; !strings.Contains(got, "10.0.9.0/24") {
		t.Errorf("health details = %q, want the conflicting subnet", got)
	}
	if got, err := l.ask("skov-cl1", "tcp", "10.99.0.1:8080"); err != nil || !strings.HasPrefix(got, "one") {
		t.Errorf("the first swarm's port: %q, %v", got, err)
	}
	leave := func(h *host) {
		t.Helper()
		if err := h.LeaveSwarm(context.Background()); err != nil {
			t.Fatal(err)
		}
		if got := h.cfg.Health.Details(health.DataPath); len(got) > 0 {
			t.Errorf("after the node has left: %v", got)
		}
	}
	leave(late)

	// Two nodes that start at the same time do not see each other, and both take an address.
	twin := l.hosts[1].sharing("-d")
	four, five := newTestSwarm(l, "four", []uint32{8100}, late), newTestSwarm(l, "five", []uint32{8101}, twin)
	for _, s := range []*testSwarm{four, five} {
		s.ingress.Subnet, s.ingress.Gateway = netip.MustParsePrefix("10.0.7.0/24"), netip.MustParseAddr("10.0.7.254")
		s.start()
	}
	twin.devices[five.ingress.ID].hidden = false
	l.ip("skov-h1", "addr add 10.0.7.1/24 dev "+twin.Network(five.ingress.ID).Bridge)
	repair := func() {
		t.Helper()
		for _, h := range []*host{late, twin} {
			if err := h.Repair(context.Background(), true); err != nil {
				t.Fatal(err)
			}
		}
	}
	repair()
	if got := l.ip("skov-h1", "-o addr show to 10.0.7.0/24"); strings.Count(got, "\n") != 1 {
		t.Errorf("the host has the addresses\n%s", got)
	}
	four.answers(t, "skov-cl1", "tcp", "10.99.0.1:8100")
	leave(late)
	repair()
	five.answers(t, "skov-cl1", "tcp", "10.99.0.1:8101")
	leave(twin)
}
