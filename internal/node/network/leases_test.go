//go:build root

package network

import (
	"context"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/node/plugin/plugintest"
)

// newLeasingHost returns a host with an IPAM plugin "phone".
func newLeasingHost(t *testing.T, free ...string) (*testHost, *plugintest.Addresses) {
	t.Helper()
	world, dir := newOutside(t), t.TempDir()
	phone := plugintest.NewIPAM(t, dir, "phone", free...)
	h := newHostIn(t, world, hostAddr)
	h.stop()
	h.tune = func(c *Config) { c.Plugins = pluginclient.New(pluginclient.Dirs{Sockets: dir}) }
	h.start()
	return h, phone
}

func (h *testHost) wantAssigned(phone *plugintest.Addresses, want ...string) {
	h.t.Helper()
	slices.Sort(want)
	if diff := cmp.Diff(want, phone.Given()); diff != "" {
		h.t.Errorf("addresses assigned by the plugin (-want +got):\n%s", diff)
	}
}

func (h *testHost) settled() {
	h.t.Helper()
	eventually(h.t, "all claims are released", func() bool { return h.Manager.claims.Pending() == 0 })
}

// TestPluginsAddresses: a plugin assigns subnets, gateways and addresses of both families, and each is
// released once.
func TestPluginsAddresses(t *testing.T) {
	h, phone := newLeasingHost(t, "10.99.0.0/24", "10.70.0.0/24", "fd70::/64") // the first is the host's own
	ctx := context.Background()
	asked := network.CreateRequest{Name: "far", EnableIPv6: &yes, IPAM: &network.IPAM{Driver: "phone", Options: map[string]string{"site": "north"}}}
	h.network(asked)
	h.wantAssigned(phone, "10.70.0.0/24", "10.70.0.200", "fd70::/64", "fd70::c8")
	if spaces, opts := phone.Asked(); !slices.Equal(spaces, []string{"here", "here", "here"}) || opts["site"] != "north" {
		t.Errorf("subnets asked for in %v with %v", spaces, opts)
	}
	far, err := h.Inspect(ctx, "far")
	must(t, err)
	if far.IPAM.Driver != "phone" || far.IPAM.Options["site"] != "north" || far.Status != nil || len(far.IPAM.Config) != 2 || far.IPAM.Config[0].Gateway.String() != "10.70.0.200" {
		t.Errorf("%+v", far)
	}
	a := h.join("a", map[string]string{"80/tcp": "8080"}, "far")
	if own := a.Endpoints[0]; own.Addr.String() != "10.70.0.199/24" || own.Addr6.String() != "fd70::c7/64" || own.Gateway.String() != "10.70.0.200" {
		t.Errorf("%+v", own)
	}
	echo(t, a.NetNS, "tcp", 80)
	reaches(t, "published", h.outside, "tcp", hostAddr+":8080", outsideAddr)
	b := h.join("b", nil, "bridge")
	ep, err := h.Connect(ctx, containerID("b"), EndpointRequest{Network: "far"})
	must(t, err)
	reaches(t, "a neighbour", b.NetNS, "tcp", "10.70.0.199:80", ep.Addr.Addr().String())
	must(t, h.Disconnect(ctx, containerID("b"), "far", false))
	h.wantAssigned(phone, "10.70.0.0/24", "10.70.0.200", "10.70.0.199", "fd70::/64", "fd70::c8", "fd70::c7")

	// Addresses of a container that ended while the daemon was not running are released.
	h.join("c", nil, "far")
	h.stop()
	h.start()
	must(t, h.Adopt(ctx, []string{containerID("a"), containerID("b")}))
	h.settled()
	h.wantAssigned(phone, "10.70.0.0/24", "10.70.0.200", "10.70.0.199", "fd70::/64", "fd70::c8", "fd70::c7")

	wish := h.request("wish", nil, "far")
	wish.Endpoints[0].Addr = netip.MustParseAddr("10.70.0.9")
	if sb, err := h.Join(ctx, wish); err != nil || sb.Endpoints[0].Addr.String() != "10.70.0.9/24" {
		t.Errorf("an address of the plugin's that was asked for: %+v, %v", sb, err)
	}
	must(t, h.Leave(ctx, wish.ContainerID))
	if _, err := h.Create(ctx, network.CreateRequest{Name: "more", IPAM: &network.IPAM{Driver: "phone"}}); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "no subnet is left") {
		t.Errorf("a plugin without subnets: %v", err)
	}
	if _, err := h.Create(ctx, network.CreateRequest{Name: "more", IPAM: &network.IPAM{Driver: "smoke"}}); !errdefs.IsNotFound(err) || err.Error() != "could not find plugin smoke in v1 plugin registry: plugin not found" {
		t.Errorf("no plugin: %v", err)
	}
	must(t, h.Leave(ctx, containerID("a")))
	must(t, h.Remove(ctx, "far"))
	h.wantAssigned(phone)
	if wrong := phone.Wrong(); len(wrong) > 0 {
		t.Errorf("given back twice: %v", wrong)
	}
	files, err := os.ReadDir(h.dir + "/state/places")
	if err != nil || len(files) != 0 {
		t.Errorf("still on record: %v, %v", files, err)
	}
}

// TestPluginGetsRequestedAddresses: subnets, gateways and addresses that users choose are requested from the
// plugin. It gets the data that it requires, and its assignments again after a restart.
func TestPluginGetsRequestedAddresses(t *testing.T) {
	h, phone := newLeasingHost(t)
	ctx := context.Background()
	h.lan()
	phone.Need("RequiresMACAddress")
	phone.Need("RequiresRequestReplay")
	req := onLan("lan", hostnet.DriverMacvlan)
	req.IPAM.Driver = "phone"
	req.IPAM.Config[0].AuxAddress = map[string]netip.Addr{"printer": netip.MustParseAddr("10.60.0.7")}
	h.network(req)
	all := []string{"10.60.0.0/24", "10.60.0.1", "10.60.0.7", "fd60::/64", "fd60::1", "10.60.0.9", "fd60::c8"}
	wish := h.request("wish", nil, "lan")
	wish.Endpoints[0].Addr = netip.MustParseAddr("10.60.0.9")
	wished, err := h.Join(ctx, wish)
	must(t, err)
	reaches(t, "the link", wished.NetNS, "tcp", "10.60.0.1:80", "10.60.0.9")
	h.wantAssigned(phone, all...)
	if mac := phone.For("10.60.0.9"); mac == "" || mac != wished.Endpoints[0].MAC {
		t.Errorf("the plugin received MAC %q, want %q", mac, wished.Endpoints[0].MAC)
	}
	for addr, want := range map[string]string{"10.60.0.7": `plugin "phone": 10.60.0.7 is in use`, "10.61.0.7": "no configured subnet contains IP address 10.61.0.7"} {
		other := h.request("other", nil, "lan")
		other.Endpoints[0].Addr = netip.MustParseAddr(addr)
		if _, err := h.Join(ctx, other); err == nil || err.Error() != want {
			t.Errorf("%s: %v", addr, err)
		}
	}
	h.stop()
	phone.Forget()
	h.start()
	must(t, h.Adopt(ctx, []string{wish.ContainerID}))
	h.join("next", nil, "lan")
	h.wantAssigned(phone, append(all, "10.60.0.200", "fd60::c7")...)
	must(t, h.Leave(ctx, wish.ContainerID))
	must(t, h.Leave(ctx, containerID("next")))
	must(t, h.Remove(ctx, "lan"))
	h.wantAssigned(phone)
}

// TestPluginHangs: only requests that need a plugin wait for it if it does not answer. What could not
// be released is released later, once.
func TestPluginHangs(t *testing.T) {
	h, phone := newLeasingHost(t, "10.70.0.0/24", "10.71.0.0/24")
	ctx := context.Background()
	h.network(network.CreateRequest{Name: "far", IPAM: &network.IPAM{Driver: "phone"}})
	h.join("a", nil, "far")
	phone.Hang(true)
	waits := make(chan error, 2)
	bounded, cancel := context.WithCancel(ctx)
	go func() {
		_, err := h.Create(bounded, network.CreateRequest{Name: "more", IPAM: &network.IPAM{Driver: "phone"}})
		waits <- err
	}()
	go func() {
		_, err := h.Join(bounded, h.request("b", nil, "far"))
		waits <- err
	}()
	h.network(network.CreateRequest{Name: "near"})
	h.join("c", nil, "near")
	must(t, h.Leave(ctx, containerID("a")))
	if len(waits) > 0 {
		t.Error("others waited until the calls to the plugin had timed out")
	}
	cancel()
	for range 2 {
		if err := <-waits; err == nil {
			t.Error("a call to a hung plugin succeeded")
		}
	}
	eventually(t, "the plugin's pending calls are cancelled", func() bool { return phone.Waiting() == 0 })
	h.wantAssigned(phone, "10.70.0.0/24", "10.70.0.200", "10.70.0.199")
	phone.Hang(false)
	again := h.join("a", nil, "far") // releases its old address first
	if got := again.Endpoints[0].Addr.String(); got != "10.70.0.199/24" {
		t.Errorf("address = %s, want 10.70.0.199/24", got)
	}
	h.settled()
	h.wantAssigned(phone, "10.70.0.0/24", "10.70.0.200", "10.70.0.199")
	if wrong := phone.Wrong(); len(wrong) > 0 {
		t.Errorf("given back twice: %v", wrong)
	}
}
