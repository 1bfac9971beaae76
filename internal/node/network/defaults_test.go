//go:build root

package network

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// TestDaemonSettingsApplyToAnExistingDefaultBridge: the daemon's settings also apply to a default bridge
// that exists already.
func TestDaemonSettingsApplyToAnExistingDefaultBridge(t *testing.T) {
	h := newTestHost(t)
	h.stop()
	must(t, namespace.DoAt(h.ns, func(netns.NsHandle) (err error) {
		h.Manager, err = New(Config{Dir: h.dir + "/state", ExecDir: h.dir + "/run", ResolvConf: h.dir + "/resolv.conf",
			Bus: h.bus, Prepared: 1, DataAddr: h.vtep,
			NoICC: true, FixedCIDR: netip.MustParsePrefix("172.17.5.0/24"), PublishIP: netip.MustParseAddr("127.0.0.1"),
			HostGateway: []netip.Addr{netip.MustParseAddr("10.1.1.1")}, Options: map[string]string{hostnet.OptMTU: "1400"}})
		return err
	}))
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- h.Run(ctx) }()
	h.stop = func() { cancel(); must(t, <-ended) }

	web, other := h.join("web", map[string]string{"80/tcp": "8080"}, "bridge"), h.join("other", nil, "bridge")
	echo(t, web.NetNS, "tcp", 80)
	if a := web.Endpoints[0].Addr; a.Bits() != 16 || !netip.MustParsePrefix("172.17.5.0/24").Contains(a.Addr()) {
		t.Errorf("--fixed-cidr: a container has %s", a)
	}
	blocked(t, "--icc=false: a neighbour", other.NetNS, "tcp", at(web, 0, 80))
	linked := h.request("linked", nil, "bridge")
	linked.Endpoints[0].Links = []string{"web:w"}
	client, err := h.Join(ctx, linked)
	must(t, err)
	echo(t, web.NetNS, "tcp", 81)
	reaches(t, "--icc=false: a port of a container with a link to it", client.NetNS, "tcp", at(web, 0, 80), client.Endpoints[0].Addr.Addr().String())
	blocked(t, "--icc=false: a port that is not exposed", client.NetNS, "tcp", at(web, 0, 81))
	record := h.store.sandbox(containerID("web"))
	h.store.mu.Lock()
	h.store.dropLocked(record.ContainerID) // as when both ends of the link end at the same moment
	h.store.mu.Unlock()
	must(t, h.Leave(ctx, linked.ContainerID))
	must(t, h.store.save(record))
	if rules := h.in("nft list table ip skep-bridge"); strings.Contains(rules, "ip saddr "+client.Endpoints[0].Addr.Addr().String()) {
		t.Errorf("the link of a container that has ended is open:\n%s", rules)
	}
	reaches(t, "--ip: loopback", h.ns, "tcp", "127.0.0.1:8080", "")
	blocked(t, "--ip: from outside", h.outside, "tcp", hostAddr+":8080")

	id := h.network(network.CreateRequest{Name: "new"})
	if n, err := h.Inspect(ctx, id); err != nil || n.Options[hostnet.OptMTU] != "1400" {
		t.Errorf("--default-network-opt: %v, %v", n.Options, err)
	}
	req := h.request("gw", nil, "bridge")
	req.ExtraHosts = []string{"host:host-gateway"}
	_, err = h.Join(ctx, req)
	must(t, err)
	t.Cleanup(func() { must(t, h.Leave(context.Background(), req.ContainerID)) })
	if hosts, err := os.ReadFile(filepath.Join(req.Dir, "hosts")); err != nil || !strings.Contains(string(hosts), "10.1.1.1\thost\n") {
		t.Errorf("--host-gateway-ip: %q, %v", hosts, err)
	}
	for ref, want := range map[string]string{"new": "new", id: "new", id[:9]: "new", "default": "bridge", "nobody": ""} {
		if got := h.NameOf(ref); got != want {
			t.Errorf("%s is called %q, want %q", ref, got, want)
		}
	}
}

func TestBridgesGetTheMTUOfTheDefaultRoute(t *testing.T) {
	h := newTestHost(t)
	h.network(network.CreateRequest{Name: "old"})
	h.network(network.CreateRequest{Name: "busy"})
	h.network(network.CreateRequest{Name: "chosen", Options: map[string]string{hostnet.OptMTU: "1500"}})
	h.join("running", nil, "busy")
	h.stop()
	h.in("ip link set up0 mtu 1450")
	h.start()
	h.network(network.CreateRequest{Name: "new"})
	for name, want := range map[string]string{"bridge": "1450", "old": "1450", "new": "1450", "busy": "1500", "chosen": "1500"} {
		if got := h.inAt(h.join("in-"+name, nil, name).NetNS, "ip link show eth0"); !strings.Contains(got, "mtu "+want) {
			t.Errorf("network %s, want MTU %s: %s", name, want, got)
		}
	}
}

func TestDisabledForwardingIsRestoredOrReported(t *testing.T) {
	const setting = "/proc/sys/net/ipv4/ip_forward"
	h := newTestHost(t)
	h.in("echo 0 >" + setting + "; timeout 60 sh -c 'until grep -q 1 " + setting + "; do sleep 0.1; done'")
	h.stop()
	h.tune = func(c *Config) { c.NoForwarding = true }
	h.in("echo 0 >" + setting)
	h.start()
	h.restoreForwarding()
	reported := false
	for _, c := range h.board.List() {
		reported = reported || strings.Contains(c.Text(), "net.ipv4.ip_forward is 0")
	}
	if got := strings.TrimSpace(h.in("cat " + setting)); got != "0" || !reported {
		t.Errorf("with --ip-forward=false, the setting is %s, and the conditions are %v", got, h.board.List())
	}
}
