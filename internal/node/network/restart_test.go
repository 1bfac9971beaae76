//go:build root

package network

import (
	"context"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/nftables"
	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

// linkNames returns the names of the host's interfaces.
func (h *testHost) linkNames() []string {
	h.t.Helper()
	var out []string
	must(h.t, namespace.DoAt(h.ns, func(netns.NsHandle) error {
		nl, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		if err != nil {
			return err
		}
		defer nl.Close()
		links, err := nl.LinkList()
		for _, l := range links {
			out = append(out, l.Attrs().Name)
		}
		return err
	}))
	return out
}

// eventually waits until cond holds.
func eventually(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !cond(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not in time: %s", what)
		}
	}
}

func TestRestart(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.network(network.CreateRequest{Name: "front"})
	kept := h.join("kept", map[string]string{"80/tcp": "8080", "80/udp": "8080"}, "front")
	h.join("ended", map[string]string{"81/tcp": "8081"}, "front")
	echo(t, kept.NetNS, "tcp", 80)
	echo(t, kept.NetNS, "udp", 80)
	before, err := h.Inspect(ctx, "front")
	must(t, err)
	h.stop()
	reaches(t, "with the daemon away", h.outside, "tcp", hostAddr+":8080", outsideAddr)
	// What a daemon leaves that is killed during a Join:
	_, err = namespace.Make(h.dir + "/run/netns")
	must(t, err)
	must(t, namespace.DoAt(h.ns, func(netns.NsHandle) error {
		nl, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		if err != nil {
			return err
		}
		defer nl.Close()
		br, err := nl.LinkByName("docker0")
		if err != nil {
			return err
		}
		for name, mark := range map[string]uint32{"vethleft": link.Mark{Owner: h.id.owner}.Group(), "theirs": 0} {
			attrs := netlink.NewLinkAttrs()
			attrs.Name, attrs.MasterIndex, attrs.Group = name, br.Attrs().Index, mark
			v := netlink.NewVeth(attrs)
			v.PeerName = name + "peer"
			if err := nl.LinkAdd(v); err != nil {
				return err
			}
		}
		return nil
	}))

	h.start()
	reaches(t, "before the daemon has adopted its containers", h.outside, "tcp", hostAddr+":8080", outsideAddr)
	must(t, h.Adopt(ctx, []string{containerID("kept")}))
	after, err := h.Inspect(ctx, "front")
	must(t, err)
	delete(before.Containers, containerID("ended"))
	if diff := cmp.Diff(before.Containers, after.Containers, cmp.Comparer(func(a, b network.EndpointResource) bool {
		return a.EndpointID == b.EndpointID && a.IPv4Address == b.IPv4Address && a.Name == b.Name
	})); diff != "" || len(after.Containers) != 1 {
		t.Errorf("containers: (-before +after)\n%s", diff)
	}
	for _, proto := range []string{"tcp", "udp"} {
		reaches(t, "after the restart", h.outside, proto, hostAddr+":8080", outsideAddr)
	}
	blocked(t, "port of a stopped container", h.outside, "tcp", hostAddr+":8081")
	wantResolves(t, kept.NetNS, "kept", kept.Endpoints[0].Addr.Addr().String())
	again, err := h.Join(ctx, h.request("kept", nil, "front"))
	must(t, err)
	if diff := cmp.Diff(kept.NetNS, again.NetNS); diff != "" {
		t.Errorf("the network namespace changed on a second Join: %s", diff)
	}
	taken := h.request("taker", map[string]string{"80/tcp": "8080"}, "front")
	if _, err := h.Join(ctx, taken); err == nil || !strings.Contains(err.Error(), "port is already allocated") {
		t.Errorf("port of an adopted container: %v", err)
	}
	if names := h.linkNames(); strings.Contains(strings.Join(names, " "), "vethleft") {
		t.Errorf("left over: %v", names)
	} else if !strings.Contains(strings.Join(names, " "), "theirs") {
		t.Errorf("another program's interface was deleted: %v", names)
	}
}

func TestNothingIsLeft(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	before := h.linkNames()
	h.network(network.CreateRequest{Name: "front"})
	h.join("a", map[string]string{"80/tcp": "8080"}, "front", "bridge")
	bad := h.request("b", map[string]string{"80/tcp": "8080"}, "front")
	if _, err := h.Join(ctx, bad); err == nil {
		t.Fatal("one port published twice")
	}
	must(t, h.Leave(ctx, containerID("a")))
	must(t, h.Leave(ctx, containerID("a")))
	must(t, h.Remove(ctx, "front"))
	if diff := cmp.Diff(before, h.linkNames()); diff != "" {
		t.Errorf("interfaces: (-before +after)\n%s", diff)
	}
	h.stop()
	for _, dir := range []string{"run/netns", "run/sandboxes"} {
		files, err := os.ReadDir(h.dir + "/" + dir)
		must(t, err)
		if len(files) > 0 {
			t.Errorf("%s: %v", dir, files)
		}
	}
}

// TestClear deletes what daemons left on the host, unless containers still run.
func TestClear(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.join("goes-on", nil, "bridge")
	h.stop()
	tables := func() (names []string) {
		must(t, namespace.DoAt(h.ns, func(ns netns.NsHandle) error {
			if err := Clear(h.config()); err != nil {
				return err
			}
			c, err := nftables.New(nftables.WithNetNSFd(int(ns)))
			if err != nil {
				return err
			}
			all, err := c.ListTables()
			for _, t := range all {
				names = append(names, t.Name)
			}
			return err
		}))
		return names
	}
	if all := tables(); !slices.Contains(all, firewall.Table) || !slices.Contains(h.linkNames(), dockerBridge) {
		t.Errorf("rules or bridge missing while a container runs: tables %v, links %v", all, h.linkNames())
	}
	h.start()
	must(t, h.Leave(ctx, containerID("goes-on")))
	h.stop()
	if diff := cmp.Diff([]string(nil), tables()); diff != "" {
		t.Errorf("tables: %s", diff)
	}
	if diff := cmp.Diff([]string{"lo", "up0"}, h.linkNames()); diff != "" {
		t.Errorf("interfaces: %s", diff)
	}
}

func TestRulesAreRestored(t *testing.T) {
	h := newTestHost(t)
	web := h.join("web", map[string]string{"80/tcp": "8080"}, "bridge")
	echo(t, web.NetNS, "tcp", 80)
	reaches(t, "outside", h.outside, "tcp", hostAddr+":8080", outsideAddr)
	testMetadata(t, h, web)
	must(t, namespace.DoAt(h.ns, func(ns netns.NsHandle) error {
		c, err := nftables.New(nftables.WithNetNSFd(int(ns)))
		if err != nil {
			return err
		}
		c.FlushRuleset()
		return c.Flush()
	}))
	eventually(t, "rules are back", func() bool {
		_, err := call(h.outside, "tcp", hostAddr+":8080", shortTimeout)
		return err == nil
	})
	// The operator's chain exists, and what it drops is dropped.
	must(t, namespace.DoAt(h.ns, func(ns netns.NsHandle) error {
		c, err := nftables.New(nftables.WithNetNSFd(int(ns)))
		if err != nil {
			return err
		}
		tab := &nftables.Table{Family: nftables.TableFamilyIPv4, Name: firewall.UserTable}
		c.AddRule(&nftables.Rule{Table: tab, Chain: &nftables.Chain{Name: "forward", Table: tab},
			Exprs: nft.Rule(nft.Iif("up0"), nft.Drop())})
		return c.Flush()
	}))
	blocked(t, "dropped by the operator", h.outside, "tcp", hostAddr+":8080")
	must(t, h.firewall.Restore())
	blocked(t, "dropped by the operator, after ours were built anew", h.outside, "tcp", hostAddr+":8080")
}

func TestPortConflicts(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.join("first", map[string]string{"80/tcp": "8080"}, "bridge")
	must(t, namespace.DoAt(h.ns, func(netns.NsHandle) error {
		l, err := net.Listen("tcp4", "0.0.0.0:8090")
		if err == nil {
			t.Cleanup(func() { l.Close() })
		}
		return err
	}))
	for at, want := range map[string]string{
		"8080":           "Bind for 0.0.0.0:8080 failed: port is already allocated",
		"127.0.0.1:8080": "Bind for 127.0.0.1:8080 failed: port is already allocated",
		"8090":           "failed to bind host port for 0.0.0.0:8090: address already in use",
	} {
		_, err := h.Join(ctx, h.request("second", map[string]string{"80/tcp": at}, "bridge"))
		if err == nil || !strings.HasPrefix(err.Error(), "driver failed programming external connectivity on endpoint second (") || !strings.HasSuffix(err.Error(), "): "+want) {
			t.Errorf("%s: %v, want %s", at, err, want)
		}
	}
	// The same port of another protocol, a range with a free port, and an ephemeral port.
	sb := h.join("third", map[string]string{"80/udp": "8080", "80/tcp": "8080-8081", "81/tcp": ""}, "bridge")
	for port, want := range map[string]string{"80/udp": "8080", "80/tcp": "8081", "81/tcp": "49153"} {
		if got := sb.Ports[network.MustParsePort(port)]; len(got) != 2 || got[0].HostPort != want || got[1].HostPort != want {
			t.Errorf("%s is published as %v, want %s", port, got, want)
		}
	}
	// A released port is free at once.
	must(t, h.Leave(ctx, containerID("first")))
	h.join("fourth", map[string]string{"80/tcp": "8080"}, "bridge")
}

// testMetadata: the rule in docs/operate/networks.md blocks a cloud metadata service for containers, but not
// for the host.
func testMetadata(t *testing.T, h *testHost, sb *Sandbox) {
	const service = "198.51.100.9"
	h.inAt(h.outside, "ip addr add "+service+"/32 dev world")
	echo(t, h.outside, "tcp", 80)
	reaches(t, "a metadata service", sb.NetNS, "tcp", service+":80", "")
	h.in("nft -f - <<END\n" + strings.Replace(metadataRule(t), "169.254.169.254", service, 1) + "END")
	blocked(t, "a metadata service that is closed", sb.NetNS, "tcp", service+":80")
	reaches(t, "a metadata service from the host", h.ns, "tcp", service+":80", "")
}

// metadataRule returns that rule from the manual.
func metadataRule(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/operate/networks.md")
	must(t, err)
	_, rule, _ := strings.Cut(string(page), "```\ntable ip skep-user")
	rule, _, found := strings.Cut(rule, "```")
	if !found {
		t.Fatal("docs/operate/networks.md has no rule")
	}
	return "table ip skep-user" + rule
}

// TestBridgeOfTheFirstRelease: the first release called the default bridge skep0 and did not mark its
// owner. Its containers run on after each start.
func TestBridgeOfTheFirstRelease(t *testing.T) {
	h := newTestHost(t)
	web := h.join("web", map[string]string{"80/tcp": "8080"}, "bridge")
	echo(t, web.NetNS, "tcp", 80)
	h.stop()
	h.in(`ip link set docker0 down; ip link set docker0 name skep0; ip link set skep0 alias ""; ip link set skep0 up
		cd ` + h.dir + `/state/networks; rm *.copy; sed -i 's/docker0/skep0/g; /crc32c/d' *.json`)
	for range 2 {
		h.start()
		reaches(t, "after an upgrade", h.outside, "tcp", hostAddr+":8080", outsideAddr)
		h.stop()
	}
	h.start()
}
