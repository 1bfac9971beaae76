//go:build root

package network

import (
	"context"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// fakeSwarm attaches containers to net1. As a real swarm, it announces the network to the host only
// after the first attachment.
type fakeSwarm struct {
	host *testHost
	mu   sync.Mutex
	held map[string]netip.Addr
	next string // address to give
	away bool
}

func (f *fakeSwarm) Attach(ctx context.Context, network, containerID string, wanted netip.Addr, names []string) (Attachment, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch network {
	case "closed":
		return Attachment{}, errs.Deniedf("network closed not manually attachable")
	case "net1", "netid":
	default:
		return Attachment{}, errs.NotFoundf("network %s not found", network)
	}
	if !wanted.IsValid() {
		wanted = netip.MustParseAddr(f.next)
	}
	id := "task" + containerID[:6]
	f.held[id] = wanted
	items := swarmItems(f.host.addr, []netip.Addr{f.host.addr})
	for id, addr := range f.held {
		items = append(items, nodeapi.Item{Kind: nodeapi.ItemEndpoint, ID: "netid/" + id,
			Endpoint: &nodeapi.Endpoint{NetworkID: "netid", TaskID: id, NodeID: "node0", DataAddr: f.host.addr, Addr: addr}})
	}
	go f.host.Apply(context.WithoutCancel(ctx), true, items)
	return Attachment{TaskID: id, NetworkID: "netid", Addr: wanted}, nil
}

func (f *fakeSwarm) Detach(ctx context.Context, taskID string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.away {
		return errs.Unavailablef("no manager answers")
	}
	delete(f.held, taskID)
	return nil
}

// give sets the next address that is assigned.
func (f *fakeSwarm) give(addr string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.next = addr
}

func (f *fakeSwarm) holds() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.held)
}

func TestAttachable(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	fake := &fakeSwarm{held: map[string]netip.Addr{}, host: h, next: "10.0.1.77"}
	h.stop()
	h.swarm = fake
	h.start()
	for ref, want := range map[string]string{
		"closed": "Could not attach to network closed: rpc error: code = PermissionDenied desc = network closed not manually attachable",
		"nosuch": "network nosuch not found",
	} {
		if _, err := h.Join(ctx, h.request("c", nil, ref)); err == nil || err.Error() != want {
			t.Errorf("%s: %v", ref, err)
		}
	}
	sb := h.join("plain", nil, "net1")
	if got := sb.Endpoints[0]; got.NetworkID != "netid" || got.Addr.String() != "10.0.1.77/24" {
		t.Errorf("endpoint: %+v", got)
	}
	wantResolves(t, sb.NetNS, "web", "10.0.1.100")
	wish := h.request("wish", nil, "net1")
	wish.Plain, wish.Endpoints[0].Addr = true, netip.MustParseAddr("10.0.1.88")
	wished, err := h.Join(ctx, wish)
	must(t, err)
	defer h.Leave(ctx, wish.ContainerID)
	if got := wished.Endpoints[0].Addr.String(); got != "10.0.1.88/24" {
		t.Errorf("address %s", got)
	}
	// A container keeps its gateway when it joins a network of the swarm, and gets one in the gateway
	// network when it loses its own.
	both := h.join("both", map[string]string{"80/tcp": "8085"}, "bridge")
	echo(t, both.NetNS, "tcp", 80)
	echo(t, h.outside, "tcp", 80)
	fake.give("10.0.1.99")
	_, err = h.Connect(ctx, containerID("both"), EndpointRequest{Network: "net1"})
	must(t, err)
	wantResolves(t, both.NetNS, "web", "10.0.1.100")
	gateway := func() int {
		n, err := h.Inspect(ctx, hostnet.GatewayName)
		must(t, err)
		return len(n.Containers)
	}
	if gateway() != 2 { // the containers "plain" and "wish"
		t.Errorf("%d containers in the gateway network", gateway())
	}
	reaches(t, "published, connected", h.outside, "tcp", hostAddr+":8085", outsideAddr)
	must(t, h.Disconnect(ctx, containerID("both"), "bridge", false))
	if gateway() != 3 {
		t.Errorf("%d containers in the gateway network", gateway())
	}
	reaches(t, "published by the gateway network", h.outside, "tcp", hostAddr+":8085", outsideAddr)
	reaches(t, "outside by the gateway network", both.NetNS, "tcp", outsideAddr+":80", hostAddr)
	must(t, h.Disconnect(ctx, containerID("both"), "net1", false))
	if gateway() != 2 || fake.holds() != 2 {
		t.Errorf("%d containers in the gateway network, attachments: %v; want 2 of each", gateway(), fake.held)
	}
	// A failed Join releases the attachment.
	if _, err := h.Join(ctx, h.request("fails", map[string]string{"80/tcp": "bogus"}, "net1")); err == nil || !strings.Contains(err.Error(), "bogus") {
		t.Errorf("a bogus port: %v", err)
	}
	if fake.holds() != 2 {
		t.Errorf("places held: %v", fake.held)
	}
	must(t, h.Leave(ctx, wish.ContainerID))
	if fake.holds() != 1 {
		t.Errorf("places held: %v", fake.held)
	}
	// A host that leaves the swarm keeps its containers, without the swarm's networks.
	h.cfg.Disconnect = func(ctx context.Context, id, network string) error { return h.Disconnect(ctx, id, network, true) }
	must(t, h.LeaveSwarm(ctx))
	if s := h.store.sandbox(containerID("plain")); len(s.Endpoints) > 0 || fake.holds() != 0 {
		t.Errorf("after leaving the swarm: endpoints %+v, attachments %v; want none", s.Endpoints, fake.held)
	}
	must(t, h.Leave(ctx, containerID("plain")))
	fake.give("10.0.1.78")
	h.join("plain", nil, "net1")
	// A claim that cannot be released is released later, also by the next daemon.
	fake.away = true
	must(t, h.Leave(ctx, containerID("plain")))
	h.stop()
	fake.away = false
	h.start()
	eventually(t, "the attachment is released", func() bool { return fake.holds() == 0 })
	eventually(t, "the record is empty", func() bool {
		files, err := os.ReadDir(h.dir + "/state/places")
		return err == nil && len(files) == 0
	})
}
