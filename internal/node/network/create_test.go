//go:build root

package network

import (
	"context"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

func subnet(s string) *network.IPAM {
	return &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix(s)}}}
}

// TestNetworkErrors compares errors with Docker's words.
func TestNetworkErrors(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	id := h.network(network.CreateRequest{Name: "front", IPAM: subnet("10.7.0.0/24"), Labels: map[string]string{"a": "b"}})
	h.join("web", nil, "front")
	create := func(req network.CreateRequest) error { _, err := h.Create(ctx, req); return err }
	for _, c := range []struct {
		err  error
		want string
	}{
		{create(network.CreateRequest{Name: "front"}), "network with name front already exists"},
		{create(network.CreateRequest{Name: "host"}), "operation is not permitted on predefined host network "},
		{create(network.CreateRequest{Name: "x", IPAM: subnet("10.7.0.0/16")}), "Pool overlaps with other one on this address space"},
		{create(network.CreateRequest{Name: "x", Driver: "nosuch"}), "could not find plugin nosuch in v1 plugin registry: plugin not found"},
		{create(network.CreateRequest{Name: "x", Options: map[string]string{hostnet.OptName: "docker0"}}), "networks have same bridge name"},
		{create(network.CreateRequest{Name: "x", Options: map[string]string{hostnet.OptName: "up0"}}), "interface up0 is there already and is no bridge"},
		{h.Remove(ctx, "nosuch"), "network nosuch not found"},
		{h.Remove(ctx, "bridge"), "bridge is a pre-defined network and cannot be removed"},
		{h.Remove(ctx, "front"), "error while removing network: network front id " + id + " has active endpoints"},
	} {
		if c.err == nil || !strings.HasSuffix(c.err.Error(), c.want) {
			t.Errorf("got %v, want %s", c.err, c.want)
		}
	}
	for _, ref := range []string{"front", id, id[:12], id[:3]} {
		n, err := h.Inspect(ctx, ref)
		if err != nil || n.ID != id || n.IPAM.Config[0].Gateway.String() != "10.7.0.1" || n.Labels["a"] != "b" || n.Scope != "local" || n.Driver != "bridge" {
			t.Errorf("%s: %+v, %v", ref, n, err)
		}
	}
	if c, err := h.Inspect(ctx, "front"); err != nil || c.Containers[containerID("web")].IPv4Address.String() != "10.7.0.2/24" {
		t.Errorf("containers: %+v, %v", c.Containers, err)
	}
	all, err := h.List(ctx)
	must(t, err)
	var names []string
	for _, n := range all {
		names = append(names, n.Name)
	}
	if got := strings.Join(names, " "); got != "bridge front host none" {
		t.Errorf("networks: %s", got)
	}
}

// A daemon that starts with another bridge deletes the old one, unless an operator created it.
func TestDefaultBridgeChanges(t *testing.T) {
	h := newTestHost(t)
	defaultBridge := func() network.Inspect {
		n, err := h.Inspect(context.Background(), "bridge")
		must(t, err)
		return n
	}
	first := defaultBridge()
	h.stop()
	must(t, namespace.DoAt(h.ns, func(ns netns.NsHandle) error {
		l, err := link.On(ns, link.Mark{})
		if err != nil {
			return err
		}
		_, err = l.Bridge(bridgeAt("mine", "10.8.0.9/24").Bridge())
		return err
	}))
	h.bridge = "mine"
	h.start()
	second := defaultBridge()
	if second.ID != first.ID || second.IPAM.Config[0].Gateway.String() != "10.8.0.9" || second.Options[hostnet.OptName] != "mine" {
		t.Errorf("%+v", second)
	}
	if got := h.join("web", nil, "bridge").Endpoints[0].Addr.String(); got != "10.8.0.1/24" {
		t.Errorf("a container has %s", got)
	}
	const routes = "cat /proc/sys/net/ipv4/conf/mine/route_localnet"
	if got := h.in(routes); got != "1\n" {
		t.Errorf("route_localnet = %s, want 1", got)
	}
	if got := strings.Join(h.linkNames(), " "); strings.Contains(got, "docker0") {
		t.Errorf("interfaces: %s", got)
	}
	must(t, h.Leave(context.Background(), containerID("web")))
	h.stop()
	if got := h.in(routes); got != "0\n" {
		t.Errorf("route_localnet of an operator's bridge without the protective rule = %s, want 0", got)
	}
	h.bridge = "none"
	h.start()
	if _, err := h.Inspect(context.Background(), "bridge"); err == nil || err.Error() != "network bridge not found" {
		t.Errorf("no bridge: %v", err)
	}
	if got := strings.Join(h.linkNames(), " "); got != "lo up0 mine" {
		t.Errorf("interfaces: %s", got)
	}
}

// The daemon uses docker0 and docker_gwbridge unless another engine has them. With -b it uses an
// existing bridge.
func TestNamesOfBridges(t *testing.T) {
	h := newTestHost(t)
	link := func() string {
		n, err := h.Inspect(context.Background(), "bridge")
		must(t, err)
		return n.Options[hostnet.OptName]
	}
	if got := link(); got != "docker0" || len(h.warnings()) > 0 {
		t.Errorf("alone: %s, %q", got, h.warnings())
	}
	h.stop()
	must(t, os.RemoveAll(h.dir+"/run")) // a new daemon after the old one was uninstalled
	must(t, os.RemoveAll(h.dir+"/state"))
	h.start()
	if got := link(); got != "docker0" {
		t.Errorf("bridge after another skep daemon ran = %s, want docker0", got)
	}
	h.stop()
	must(t, os.RemoveAll(h.dir+"/state"))
	h.in("ip link del docker0; ip link add docker0 type bridge; ip link add docker_gwbridge type bridge; ip addr add 172.17.0.1/16 dev docker0")
	for range 2 { // also after a restart
		h.start()
		if got := link(); got != "skep0" {
			t.Errorf("beside Docker: %s", got)
		}
		if w := h.warnings(); len(w) != 1 || !strings.Contains(w[0], "skep0") {
			t.Errorf("beside Docker: %q", w)
		}
		must(t, h.networks.ensureGateway(context.Background()))
		if got := h.store.network(hostnet.GatewayName).Link; got != "skep_gwbridge" {
			t.Errorf("gateway bridge beside Docker: %s", got)
		}
		h.stop()
		h.in("ip link del docker0 2>/dev/null || true") // as after a reboot, before Docker
	}
	h.bridge = "br5"
	err := namespace.DoAt(h.ns, func(netns.NsHandle) error {
		_, err := New(h.config())
		return err
	})
	if err == nil || !strings.Contains(err.Error(), "bridge device with non default name br5 must be created manually") {
		t.Errorf("a bridge that is not there: %v", err)
	}
	h.bridge = "docker0"
	h.start()
	if got := link(); got != "docker0" {
		t.Errorf("asked for: %s", got)
	}
}

// TestTwoDaemons: two daemons in one network namespace do not change each other's rules, interfaces
// and containers.
func TestTwoDaemons(t *testing.T) {
	a := newTestHost(t)
	b := &testHost{t: t, dir: t.TempDir(), ns: a.ns, outside: a.outside, addr: a.addr, bus: a.bus}
	must(t, os.WriteFile(b.dir+"/resolv.conf", []byte("nameserver "+outsideAddr+"\n"), 0o644))
	b.start()
	t.Cleanup(func() { b.stop() })
	one, two := a.join("one", map[string]string{"80/tcp": "8080"}, "bridge"), b.join("two", map[string]string{"80/tcp": "8081"}, "bridge")
	echo(t, one.NetNS, "tcp", 80)
	echo(t, two.NetNS, "tcp", 80)
	serve := func(what string) {
		t.Helper()
		reaches(t, what+": the first", a.outside, "tcp", hostAddr+":8080", outsideAddr)
		reaches(t, what+": the second", a.outside, "tcp", hostAddr+":8081", outsideAddr)
		blocked(t, what+": from one to the other", one.NetNS, "tcp", at(two, 0, 80))
	}
	serve("both")
	handles := func() string { return a.in("nft -a list ruleset | grep 'table ip skep'") }
	before := handles()
	a.stop()
	a.start()
	must(t, a.Adopt(context.Background(), []string{containerID("one")}))
	serve("after a restart of the first")
	b.stop()
	b.start()
	must(t, b.Adopt(context.Background(), []string{containerID("two")}))
	serve("after a restart of the second")
	if after := handles(); strings.Count(after, "\n") != strings.Count(before, "\n") {
		t.Errorf("tables before:\n%safter:\n%s", before, after)
	}
	steady := handles()
	for _, h := range []*testHost{a, b} {
		if built, err := h.firewall.Check(); built || err != nil {
			t.Errorf("rules had to be put back: %v", err)
		}
	}
	if now := handles(); now != steady {
		t.Errorf("tables change:\n%s%s", steady, now)
	}

	// The first daemon is removed and a third was killed. The second keeps its names, and deletes what
	// the others left.
	must(t, a.Leave(context.Background(), containerID("one")))
	a.stop()
	b.stop()
	a.in(`nft add table ip skep-bridge-0badcafe; nft add chain ip skep-bridge-0badcafe owner-0badcafe
		iptables -N SKEP-FORWARD-0badcafe; iptables -I FORWARD -j SKEP-FORWARD-0badcafe`)
	b.start()
	must(t, b.Adopt(context.Background(), []string{containerID("two")}))
	reaches(t, "the second alone", a.outside, "tcp", hostAddr+":8081", outsideAddr)
	if got := handles(); strings.Count(got, "skep-bridge") != 1 {
		t.Errorf("tables of one daemon:\n%s", got)
	}
	if got := a.in("iptables -S"); strings.Contains(got, "SKEP") {
		t.Errorf("left in another firewall:\n%s", got)
	}
}

func TestDaemonsMayStartAtOnce(t *testing.T) {
	first := newTestHost(t)
	var all [3]*testHost
	var errs [len(all)]error
	var wg sync.WaitGroup
	for i := range all {
		h := &testHost{t: t, dir: t.TempDir(), ns: first.ns, outside: first.outside, addr: first.addr, bus: first.bus}
		must(t, os.WriteFile(h.dir+"/resolv.conf", []byte("nameserver "+outsideAddr+"\n"), 0o644))
		all[i] = h
		wg.Go(func() { errs[i] = h.open() })
	}
	wg.Wait()
	bridges := map[string]bool{}
	for i, h := range all {
		if errs[i] != nil {
			t.Error(errs[i])
			continue
		}
		h.run()
		t.Cleanup(func() { h.stop() })
		bridges[h.store.network("bridge").Link] = true
	}
	if len(bridges) != len(all) {
		t.Errorf("%d daemons have the default bridges %v", len(all), bridges)
	}
}

// TestNoRules: with --iptables=false, the daemon creates no rules, also not in other firewalls.
// Published ports work all the same.
func TestNoRules(t *testing.T) {
	h := newTestHost(t)
	h.stop()
	h.noRules = true
	h.in("iptables -P FORWARD DROP; echo 1 >/proc/sys/net/ipv4/conf/docker0/route_localnet") // as with rules
	h.start()
	web := h.join("web", map[string]string{"80/tcp": "8080", "80/udp": "8080"}, "bridge")
	for _, proto := range []string{"tcp", "udp"} {
		echo(t, web.NetNS, proto, 80)
		reaches(t, "a published port", h.outside, proto, hostAddr+":8080", "172.17.0.1")
	}
	loopback(t, h, web)
	if got := h.in("nft list tables; iptables -S"); strings.Contains(got, "skep-bridge") || strings.Contains(got, "SKEP") {
		t.Errorf("rules:\n%s", got)
	}
}

// loopback checks that a container does not reach the host's 127.0.0.1.
func loopback(t *testing.T, h *testHost, sb *Sandbox) {
	t.Helper()
	got, own, host := receivedUDP(t, h.ns), sb.Endpoints[0].Addr.Addr(), sb.Endpoints[0].Gateway
	frame(t, sb.NetNS, own, netip.MustParseAddr("127.0.0.1"), link.MACFor(host), "to 127.0.0.1")
	frame(t, sb.NetNS, own, host, link.MACFor(host), "to the bridge")
	select {
	case text := <-got:
		if text != "to the bridge" {
			t.Errorf("the host received a container's packet sent %s", text)
		}
	case <-time.After(longTimeout):
		t.Error("the host received no packet from the container")
	}
}
