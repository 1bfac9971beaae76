//go:build root

package network

import (
	"context"
	"net/netip"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// TestNodeLocalNetworkFollowsItsTasks: a node creates a macvlan network of the swarm from its own config-only
// network when a task needs it, and removes it after the last one.
func TestNodeLocalNetworkFollowsItsTasks(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.lan()
	tell := func(n *nodeapi.WantedNetwork) {
		t.Helper()
		must(t, h.Apply(ctx, false, []nodeapi.Item{{Kind: nodeapi.ItemNetwork, ID: "wide0123456789abcdefghijk", Network: n}}))
	}
	tell(&nodeapi.WantedNetwork{ID: "wide0123456789abcdefghijk", Name: "wide", Driver: hostnet.DriverMacvlan, ConfigFrom: "mine"})
	req := h.request("a", nil, "wide")
	if _, err := h.Join(ctx, req); err == nil || !strings.Contains(err.Error(), `configuration network "mine" does not exist`) {
		t.Errorf("without its config-only network: got %v, want does not exist", err)
	}
	config := onLan("mine", "")
	config.ConfigOnly = true
	h.network(config)
	a, err := h.Join(ctx, req)
	must(t, err)
	reaches(t, "the link", a.NetNS, "tcp", "10.60.0.1:80", a.Endpoints[0].Addr.Addr().String())
	n, err := h.Inspect(ctx, "wide")
	if err != nil || n.ID != "wide0123456789abcdefghijk" || n.Scope != "swarm" || n.Driver != hostnet.DriverMacvlan || len(n.Containers) != 1 {
		t.Errorf("%+v, %v", n, err)
	}
	plain := h.request("b", nil, "wide")
	plain.Plain = true
	if _, err := h.Join(ctx, plain); !errdefs.IsPermissionDenied(err) {
		t.Errorf("a plain container: %v", err)
	}
	tell(nil)
	if _, err := h.Inspect(ctx, "wide"); err != nil {
		t.Errorf("Inspect while a container is attached: %v", err)
	}
	must(t, h.Leave(ctx, req.ContainerID))
	if _, err := h.Inspect(ctx, "wide"); !errdefs.IsNotFound(err) {
		t.Errorf("Inspect after the last container left: %v, want not found", err)
	}
}

// nodeLocalSwarm is a swarm with a node-local network "wide".
type nodeLocalSwarm struct {
	host *testHost
	net  nodeapi.WantedNetwork
	held map[string]bool
}

func (f *nodeLocalSwarm) Attach(ctx context.Context, ref, containerID string, _ netip.Addr, _ []string) (Attachment, error) {
	if ref != f.net.Name && ref != f.net.ID {
		return Attachment{}, errs.NotFoundf("network %s not found", ref)
	}
	f.held["task"+containerID] = true
	return Attachment{TaskID: "task" + containerID, NetworkID: f.net.ID}, f.host.Apply(ctx, false, []nodeapi.Item{{Kind: nodeapi.ItemNetwork, ID: f.net.ID, Network: &f.net}})
}

func (f *nodeLocalSwarm) Detach(ctx context.Context, id string) error {
	if delete(f.held, id); len(f.held) > 0 {
		return nil
	}
	return f.host.Apply(ctx, false, []nodeapi.Item{{Kind: nodeapi.ItemNetwork, ID: f.net.ID}})
}

// TestPlainContainersInNodeLocalNetworks: a container that is not a task can join an attachable node-local
// network. Its address comes from the node or a plugin there, and the network is removed with its last
// container.
func TestPlainContainersInNodeLocalNetworks(t *testing.T) {
	h, phone := newLeasingHost(t, "10.70.0.0/24")
	ctx := context.Background()
	f := &nodeLocalSwarm{host: h, held: map[string]bool{}, net: nodeapi.WantedNetwork{ID: "wide0123456789abcdefghijk", Name: "wide", Driver: hostnet.DriverBridge, ConfigFrom: nodeapi.FromNothing,
		Attachable: true, Options: map[string]string{hostnet.OptMTU: "1400", hostnet.OptIPv6: "true"}}}
	h.stop()
	h.swarm = f
	h.start()
	echo(t, h.outside, "tcp", 80)
	h.network(network.CreateRequest{Name: "mine", ConfigOnly: true, IPAM: &network.IPAM{Driver: "phone"}})
	for _, from := range []string{nodeapi.FromNothing, "mine"} {
		f.net.ConfigFrom = from
		for _, name := range []string{"a", "b"} {
			req := h.request(name, nil, "wide")
			req.Plain = true
			sb, err := h.Join(ctx, req)
			must(t, err)
			own := sb.Endpoints[0]
			if own.NetworkID != f.net.ID || own.Addr6.IsValid() != (from != "mine") || (own.Addr.Addr().As4()[1] == 70) != (from == "mine") {
				t.Errorf("config from %s: unexpected endpoint %+v", from, own)
			}
			reaches(t, "outside through the gateway", sb.NetNS, "tcp", outsideAddr+":80", hostAddr)
		}
		must(t, h.Leave(ctx, containerID("a")))
		if _, err := h.Inspect(ctx, "wide"); err != nil {
			t.Errorf("Inspect while a container is attached: %v", err)
		}
		must(t, h.Leave(ctx, containerID("b")))
		if _, err := h.Inspect(ctx, "wide"); !errdefs.IsNotFound(err) || len(f.held) > 0 {
			t.Errorf("after the last container left: Inspect %v, attachments %v; want not found and none", err, f.held)
		}
	}
	h.wantAssigned(phone)
}
