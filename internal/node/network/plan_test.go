package network

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
)

// simulated is what the kernel and the daemon have of one sandbox, as steps of plans change it. Its maps
// are nil-safe to read and compared by their text.
type simulated struct {
	space      bool
	interfaces map[string]bool // by network
	known      map[string]bool // to the overlay of this process, by network
	published  firewall.Ports
	sources    string
	routes     string
	sockets    map[binding]bool
	resolver   bool
	files      string
}

func simulate() *simulated {
	return &simulated{interfaces: map[string]bool{}, known: map[string]bool{}, published: firewall.Ports{}, sockets: map[binding]bool{}}
}

// text describes the state. What is empty is left out.
func (k *simulated) text() string {
	return fmt.Sprint(k.space, slices.Sorted(maps.Keys(k.interfaces)), slices.Sorted(maps.Keys(k.known)), k.published, k.sources, k.routes, len(k.sockets), k.resolver, k.files)
}

func sourcesText(s *sandbox) string {
	if len(s.sources()) == 0 {
		return ""
	}
	return fmt.Sprint(s.sources())
}

func routesText(s *sandbox) string {
	var all []string
	for _, ep := range s.gateways() {
		all = append(all, fmt.Sprint(ep.NetworkID, s.routes(ep)))
	}
	return strings.Join(all, " ")
}

func filesText(s *sandbox) string {
	var all []string
	for _, ep := range s.Endpoints {
		all = append(all, ep.NetworkID)
	}
	slices.Sort(all)
	return fmt.Sprint(all, s.Resolver)
}

// apply executes the plan from old to next. complete has created the namespace and bound the new ports
// before. After each stage it checks what must hold whenever a container may run.
func (k *simulated) apply(t *testing.T, old, next planned) {
	t.Helper()
	holds := next.served && (old.served || !old.exists())
	for _, b := range next.Ports {
		if holds {
			k.sockets[b] = true
		}
	}
	k.space = k.space || next.exists()
	for _, stage := range planSandbox(old, next) {
		for _, st := range stage {
			k.run(t, st, old.sandbox, next.sandbox)
		}
		if !next.exists() {
			continue
		}
		for at, to := range k.published {
			if ep := k.holder(old.sandbox, next.sandbox, to.Addr()); ep == "" || !k.interfaces[ep] {
				t.Fatalf("after %v: port %v leads to %v, which no interface has", stage, at, to)
			}
			if holds && !slices.ContainsFunc(slices.Collect(maps.Keys(k.sockets)), func(b binding) bool { return b.key() == at }) {
				t.Fatalf("after %v: other programs may bind the published port %v", stage, at)
			}
		}
		for _, ep := range next.Endpoints {
			if k.interfaces[ep.NetworkID] && ep.Kind == hostnet.DriverBridge && k.sources != sourcesText(next.sandbox) && old.in(ep.NetworkID) == nil {
				t.Fatalf("after %v: network %s is attached before the firewall knows its addresses", stage, ep.NetworkID)
			}
		}
	}
}

// holder returns the network in which a sandbox has an address.
func (k *simulated) holder(old, next *sandbox, a netip.Addr) string {
	for _, s := range []*sandbox{old, next} {
		for _, ep := range s.Endpoints {
			if ep.Addr.Addr() == a {
				return ep.NetworkID
			}
		}
	}
	return ""
}

func (k *simulated) run(t *testing.T, st step, old, next *sandbox) {
	t.Helper()
	switch st.action {
	case closeResolver:
		k.resolver = false
	case withdrawPorts:
		for at, to := range st.ports {
			if k.published[at] == to {
				delete(k.published, at)
			}
		}
	case guardSources:
		k.sources = sourcesText(next)
	case detach:
		delete(k.interfaces, st.endpoint.NetworkID)
		delete(k.known, st.endpoint.NetworkID)
	case attach, reattach:
		if st.endpoint.Kind == hostnet.DriverOverlay {
			if gw := next.gateway(false); gw != nil && gw.Hidden && !k.interfaces[gw.NetworkID] {
				t.Fatalf("network %s is attached before the gateway network", st.endpoint.NetworkID)
			}
			k.known[st.endpoint.NetworkID] = true
		}
		k.interfaces[st.endpoint.NetworkID] = true
		if next.gateway(false) == st.endpoint {
			k.routes = routesText(next)
		}
	case setRoutes:
		k.routes = routesText(next)
	case holdPorts:
		for _, b := range next.Ports {
			k.sockets[b] = true
		}
	case openResolver:
		if !k.space {
			t.Fatal("the resolver opens without a namespace")
		}
		k.resolver = true
	case writeFiles, updateFiles:
		k.files = filesText(next)
	case publishPorts:
		maps.Copy(k.published, st.ports)
	case removeNamespace:
		if k.resolver {
			t.Fatal("the namespace is removed before the resolver has closed")
		}
		k.space, k.routes, k.files = false, "", ""
	case releasePorts:
		maps.DeleteFunc(k.sockets, func(b binding, _ bool) bool { return !slices.Contains(next.Ports, b) })
	}
}

// randomSandbox returns a running container in some of five networks, two of which are overlays. It
// publishes a port if it has a gateway.
func randomSandbox(r *rand.Rand) planned {
	s := &sandbox{ContainerID: "c", NetNS: "ns", Guarded: true, served: true}
	for n := range 5 {
		if r.IntN(2) == 0 {
			continue
		}
		addr := netip.AddrFrom4([4]byte{10, byte(n), 0, 9})
		ep := endpoint{Kind: hostnet.DriverBridge, HostLink: fmt.Sprint("veth", n), Priority: n, Endpoint: Endpoint{NetworkID: fmt.Sprint("n", n),
			EndpointID: fmt.Sprint("e", n), Addr: netip.PrefixFrom(addr, 24), Gateway: netip.AddrFrom4([4]byte{10, byte(n), 0, 1})}}
		if n < 2 {
			ep.Kind, ep.Gateway, s.Resolver = hostnet.DriverOverlay, netip.Addr{}, true
		}
		ep.Hidden = n == 4
		s.Endpoints = append(s.Endpoints, ep)
	}
	out := planned{s, firewall.Ports{}}
	if gw := s.gateway(false); gw != nil {
		for port := uint16(80); port < 82; port++ {
			b := binding{Proto: "tcp", ContainerPort: port, HostIP: netip.IPv4Unspecified(), HostPort: 8000 + port}
			s.Ports = append(s.Ports, b)
			out.targets[b.key()] = netip.AddrPortFrom(gw.Addr.Addr(), port)
		}
	}
	return out
}

var noSandbox = planned{sandbox: &sandbox{}}

// TestPlanReachesItsTarget: however a container was connected and disconnected, it has what it would
// have if it had started that way, and another plan has nothing left to do. Once it has ended, nothing
// is left.
func TestPlanReachesItsTarget(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 3000 {
		k, now := simulate(), noSandbox
		for range 1 + r.IntN(4) {
			next := randomSandbox(r)
			k.apply(t, now, next)
			if stages := planSandbox(next, next); len(stages) > 0 {
				t.Fatalf("left to do: %v", stages)
			}
			fresh := simulate()
			fresh.apply(t, noSandbox, next)
			if diff := cmp.Diff(fresh.text(), k.text()); diff != "" {
				t.Fatalf("started (-) and changed (+) containers differ:\n%s", diff)
			}
			now = next
			if r.IntN(3) == 0 {
				now = k.restart(t, now)
			}
		}
		k.apply(t, now, noSandbox)
		if diff := cmp.Diff(simulate().text(), k.text()); diff != "" {
			t.Fatalf("left after the end:\n%s", diff)
		}
	}
}

// restart replaces the daemon: its sockets are closed and the overlay knows no containers.
func (k *simulated) restart(t *testing.T, s planned) planned {
	t.Helper()
	before := k.text()
	clear(k.sockets)
	clear(k.known)
	k.resolver = false
	left := *s.sandbox
	left.served = false
	adopted := s
	k.apply(t, planned{&left, s.targets}, adopted)
	if diff := cmp.Diff(before, k.text()); diff != "" {
		t.Fatalf("after a restart of the daemon:\n%s", diff)
	}
	return adopted
}

// TestPlanOrder lists the steps of typical changes. Steps of one stage are joined by "+".
func TestPlanOrder(t *testing.T) {
	at := func(n byte, kind string) endpoint {
		ep := endpoint{Kind: kind, HostLink: fmt.Sprint("veth", n), Endpoint: Endpoint{NetworkID: fmt.Sprint("n", n), EndpointID: fmt.Sprint("e", n),
			Addr: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, n, 0, 9}), 24)}}
		if kind == hostnet.DriverBridge {
			ep.Gateway = netip.AddrFrom4([4]byte{10, n, 0, 1})
		}
		return ep
	}
	web := func(gateway byte, endpoints ...endpoint) planned {
		b := binding{Proto: "tcp", ContainerPort: 80, HostIP: netip.IPv4Unspecified(), HostPort: 8080}
		return planned{&sandbox{ContainerID: "c", NetNS: "ns", Guarded: true, served: true, Resolver: true, Endpoints: endpoints, Ports: []binding{b}, sysctls: map[string]string{"net.ipv4.ip_forward": "0"}},
			firewall.Ports{b.key(): netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, gateway, 0, 9}), 80)}}
	}
	bridge, overlay := at(2, hostnet.DriverBridge), at(1, hostnet.DriverOverlay)
	one, both := web(2, bridge), web(2, overlay, bridge)
	left := *both.sandbox
	left.served = false
	other := at(3, hostnet.DriverBridge)
	other.Priority = 1
	ipv6 := at(4, hostnet.DriverBridge)
	ipv6.Gateway, ipv6.Gateway6 = netip.Addr{}, netip.MustParseAddr("fd00::1")
	for _, c := range []struct {
		name      string
		old, next planned
		want      string
	}{
		{"a start", noSandbox, both, "guard sources+attach n2, attach n1, configure, open resolver, write files, publish ports 8080"},
		{"an end", both, noSandbox, "close resolver, withdraw ports 8080+guard sources+detach n1+detach n2, remove namespace, release ports"},
		{"a connection", one, both, "withdraw ports, attach n1, update files, publish ports"},
		{"a disconnection", both, one, "withdraw ports, detach n1, update files, publish ports"},
		{"another default route", one, web(3, bridge, other), "withdraw ports 8080, guard sources, attach n3, set routes, update files, publish ports 8080"},
		{"a default route of IPv6 alone", one, web(2, bridge, ipv6), "withdraw ports 8080, guard sources, attach n4, set routes, update files, publish ports 8080"},
		{"a restart of the daemon", planned{&left, both.targets}, both, "reattach n1, hold ports, open resolver"},
		{"nothing", both, both, ""},
	} {
		var stages []string
		for _, stage := range planSandbox(c.old, c.next) {
			var steps []string
			for _, st := range stage {
				text := string(st.action)
				if st.endpoint != nil {
					text += " " + st.endpoint.NetworkID
				}
				for at := range st.ports {
					text += fmt.Sprint(" ", at.Port)
				}
				steps = append(steps, text)
			}
			stages = append(stages, strings.Join(steps, "+"))
		}
		if diff := cmp.Diff(c.want, strings.Join(stages, ", ")); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.name, diff)
		}
	}
}
