//go:build root

package network

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/pool"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// swarmItems returns a service "web" with a task on each of two nodes, in the ingress network and in a
// user's network, published on port 8080.
func swarmItems(self netip.Addr, nodes []netip.Addr) []nodeapi.Item {
	var items []nodeapi.Item
	for k, n := range []nodeapi.WantedNetwork{
		{ID: "ingressid", Name: "ingress", Subnet: netip.MustParsePrefix("10.0.0.0/24"), VNI: 4096, Ingress: true},
		{ID: "netid", Name: "net1", Subnet: netip.MustParsePrefix("10.0.1.0/24"), VNI: 4097, Attachable: true},
	} {
		n.Driver, n.Port, n.Gateway = "overlay", 4789, pool.First(n.Subnet)
		for i, data := range nodes {
			var own netip.Addr
			if n.Ingress {
				own = netip.MustParseAddr(fmt.Sprintf("10.0.0.%d", 2+i))
			}
			if data == self {
				n.NodeAddr = own
			}
			node := fmt.Sprint("node", i)
			items = append(items,
				nodeapi.Item{Kind: nodeapi.ItemPeer, ID: n.ID + "/" + node, Peer: &nodeapi.Peer{NetworkID: n.ID, NodeID: node, DataAddr: data, NodeAddr: own}},
				nodeapi.Item{Kind: nodeapi.ItemEndpoint, ID: fmt.Sprintf("%s/task%d", n.ID, i), Endpoint: &nodeapi.Endpoint{
					NetworkID: n.ID, TaskID: fmt.Sprint("task", i), NodeID: node, DataAddr: data, Addr: taskAddr(k, i),
					ServiceID: "webid", Names: []string{fmt.Sprint("web.", i+1)}, Serving: true}})
		}
		svc := nodeapi.VirtualService{NetworkID: n.ID, ServiceID: "webid", Name: "web", VIP: netip.MustParseAddr(fmt.Sprintf("10.0.%d.100", k))}
		if n.Ingress {
			svc.Ports = []swarm.PortConfig{{Protocol: "tcp", TargetPort: 80, PublishedPort: 8080, PublishMode: swarm.PortConfigPublishModeIngress}}
		}
		items = append(items, nodeapi.Item{Kind: nodeapi.ItemNetwork, ID: n.ID, Network: &n},
			nodeapi.Item{Kind: nodeapi.ItemService, ID: n.ID + "/webid", Service: &svc})
	}
	return items
}

func taskAddr(network, node int) netip.Addr {
	return netip.MustParseAddr(fmt.Sprintf("10.0.%d.%d", network, 10+node))
}

func TestSwarm(t *testing.T)                      { testSwarm(t, true) }
func TestSwarmDetectsItsDataAddress(t *testing.T) { testSwarm(t, false) }

// testSwarm runs two nodes, whose addresses for overlay traffic are configured or not.
func testSwarm(t *testing.T, told bool) {
	world := newOutside(t)
	ctx := context.Background()
	hosts := []*testHost{newHostIn(t, world, "10.99.0.11"), newHostIn(t, world, "10.99.0.12")}
	if !told {
		for _, h := range hosts {
			h.stop()
			h.noDataAddr = true
			h.start()
		}
	}
	nodes := []netip.Addr{hosts[0].addr, hosts[1].addr}
	var boxes []*Sandbox
	for i, h := range hosts {
		must(t, h.Apply(ctx, true, swarmItems(h.addr, nodes)))
		req := h.request(fmt.Sprint("web", i), map[string]string{"80/tcp": "9090", "80/udp": "9090"})
		req.Endpoints = []EndpointRequest{{Network: "netid", Addr: taskAddr(1, i)}, {Network: "ingressid", Addr: taskAddr(0, i)}}
		sb, err := h.Join(ctx, req)
		must(t, err)
		t.Cleanup(func() { must(t, h.Leave(ctx, req.ContainerID)) })
		if got := sb.Endpoints[0].NetworkName; got != "ingress" {
			t.Errorf("eth0 is in %s", got)
		}
		if len(sb.Endpoints) != 2 {
			t.Errorf("endpoints: %v", sb.Endpoints)
		}
		hosts, err := os.ReadFile(req.Dir + "/hosts")
		must(t, err)
		if want := fmt.Sprintf("%s%s\th-web%d\n", hostsHead, taskAddr(1, i), i); string(hosts) != want {
			t.Errorf("a task with a published port calls itself %q, want %q", hosts, want)
		}
		echo(t, sb.NetNS, "tcp", 80)
		echo(t, sb.NetNS, "udp", 80)
		boxes = append(boxes, sb)
	}
	check := func(what string) {
		t.Helper()
		for i, h := range hosts {
			ns := boxes[i].NetNS
			reaches(t, what+": mesh", world, "tcp", h.addr.String()+":8080", outsideAddr)
			reaches(t, what+": mesh from the host", h.ns, "tcp", "127.0.0.1:8080", "")
			for _, proto := range []string{"tcp", "udp"} {
				reaches(t, what+": host port", world, proto, h.addr.String()+":9090", outsideAddr)
				reaches(t, what+": host port from the host", h.ns, proto, "127.0.0.1:9090", "")
			}
			reaches(t, what+": task to task", ns, "tcp", taskAddr(1, 1-i).String()+":80", taskAddr(1, i).String())
			reaches(t, what+": virtual address", ns, "tcp", "10.0.1.100:80", taskAddr(1, i).String())
			reaches(t, what+": mesh from a task", ns, "tcp", h.addr.String()+":8080", "")
			wantResolves(t, ns, "web", "10.0.1.100")
			wantResolves(t, ns, "tasks.web", "10.0.1.10", "10.0.1.11")
			wantResolves(t, ns, "tasks.web.net1", "10.0.1.10", "10.0.1.11")
			wantResolves(t, ns, "web.2", "10.0.1.11")
			wantResolves(t, ns, "tasks.unknown", "NXDOMAIN")
			wantResolves(t, ns, "tasks.unknown.net1", "NXDOMAIN")
			wantResolves(t, ns, "99.1.0.10.in-addr.arpa", "NXDOMAIN")
			wantResolves(t, ns, "tasks.org", "SERVFAIL") // forwarded, but no upstream server answers
			reaches(t, what+": outside", ns, "tcp", outsideAddr+":80", h.addr.String())
		}
	}
	echo(t, world, "tcp", 80)
	check("at first")

	h := hosts[0]
	for mac, ok := range map[string]bool{"03:42:11:22:33:44": false, "02:42:0a:00:01:63": true} { // a multicast address, and the MAC of 10.0.1.99
		req := h.request("mac", nil)
		req.Endpoints = []EndpointRequest{{Network: "netid", Addr: taskAddr(1, 9), MAC: mac}}
		if _, err := h.Join(ctx, req); (err == nil) != ok {
			t.Errorf("a task that asks for the MAC address %s: %v", mac, err)
		}
		must(t, h.Leave(ctx, req.ContainerID))
	}
	n, err := h.Inspect(ctx, "net1")
	must(t, err)
	if n.Scope != "swarm" || len(n.Peers) != 2 || len(n.Containers) != 1 {
		t.Errorf("inspect: %+v", n)
	}
	gw, err := h.Inspect(ctx, "docker_gwbridge")
	must(t, err)
	if len(gw.Containers) != 1 || gw.Options[hostnet.OptICC] != "false" {
		t.Errorf("inspect: %+v", gw)
	}
	h.stop()
	h.start()
	must(t, h.Adopt(ctx, []string{containerID("web0")}))
	wantResolves(t, boxes[0].NetNS, "web", "10.0.1.100") // no assignments yet: the saved names
	wantResolves(t, boxes[0].NetNS, "tasks.web", "10.0.1.10", "10.0.1.11")
	wantResolves(t, boxes[0].NetNS, "tasks.unknown", "SERVFAIL") // it may have been created meanwhile
	must(t, h.Apply(ctx, true, swarmItems(h.addr, nodes)))
	check("after a restart")

	must(t, h.Leave(ctx, containerID("web0")))
	must(t, h.LeaveSwarm(ctx))
	for _, name := range h.linkNames() {
		switch name {
		case "lo", "up0", "docker0":
		default:
			t.Errorf("left over: %s", name)
		}
	}
}

// TestChosenMAC: a container in an overlay network has the MAC address that it requested. Others reach
// it by the one that follows from its IP address, in both families.
func TestChosenMAC(t *testing.T) {
	world := newOutside(t)
	ctx := context.Background()
	hosts := []*testHost{newHostIn(t, world, "10.99.0.11"), newHostIn(t, world, "10.99.0.12")}
	nodes := []netip.Addr{hosts[0].addr, hosts[1].addr}
	six := cluster.Subnet{Prefix: netip.MustParsePrefix("fd01::/64"), Gateway: netip.MustParseAddr("fd01::1")}
	const mac = "02:ab:cd:ef:01:23"
	join := func(h *testHost, name string, addr netip.Addr, mac string) *Sandbox {
		t.Helper()
		req := h.request(name, nil)
		req.Endpoints = []EndpointRequest{{Network: "netid", Addr: addr, MAC: mac, LinkLocal: []netip.Addr{netip.MustParseAddr("169.254.9." + fmt.Sprint(addr.As4()[3]))}}}
		sb, err := h.Join(ctx, req)
		must(t, err)
		t.Cleanup(func() { must(t, h.Leave(ctx, req.ContainerID)) })
		echo(t, sb.NetNS, "tcp", 80)
		return sb
	}
	for _, h := range hosts {
		items := swarmItems(h.addr, nodes)
		for i := range items {
			if n := items[i].Network; n != nil && n.ID == "netid" {
				n.More = []cluster.Subnet{six}
			}
		}
		must(t, h.Apply(ctx, true, items))
	}
	chosen := join(hosts[0], "chosen", taskAddr(1, 0), mac)
	near, far := join(hosts[0], "near", taskAddr(1, 9), ""), join(hosts[1], "far", taskAddr(1, 1), "")
	if got := chosen.Endpoints[0].MAC; got != mac {
		t.Errorf("it has %s", got)
	}
	must(t, namespace.DoAt(chosen.NetNS, func(netns.NsHandle) error {
		l, err := net.InterfaceByName("eth0")
		if err == nil && l.HardwareAddr.String() != mac {
			t.Errorf("its interface has %s", l.HardwareAddr)
		}
		return err
	}))
	check := func(what string) {
		t.Helper()
		for name, other := range map[string]*Sandbox{"on its host": near, "elsewhere": far} {
			for _, six := range hostnet.Families {
				to, from := chosen.Endpoints[0].addr(six), other.Endpoints[0].addr(six)
				reaches(t, what+": it reaches the container "+name, chosen.NetNS, "tcp", within(from, 80), to.Addr().String())
				reaches(t, what+": it is reached from "+name, other.NetNS, "tcp", within(to, 80), from.Addr().String())
			}
		}
	}
	check("at first")
	reaches(t, "by its link-local address", near.NetNS, "tcp", "169.254.9.10:80", "169.254.9.19")
	hosts[0].in("nft delete table netdev $(nft list tables | grep -o 'skep-face.*')")
	_, err := hosts[0].firewall.Check()
	must(t, err)
	check("its rules were taken away")
	hosts[0].stop()
	hosts[0].start()
	must(t, hosts[0].Adopt(ctx, []string{containerID("chosen"), containerID("near")}))
	check("after a restart")
	hosts[0].stop()
	hosts[0].tune = func(cfg *Config) { cfg.NoEgressHook = true }
	hosts[0].start()
	must(t, hosts[0].Adopt(ctx, []string{containerID("chosen"), containerID("near")}))
	check("on a kernel without an egress hook")
	must(t, hosts[0].Leave(ctx, containerID("chosen")))
	if got := hosts[0].in("nft list tables"); strings.Contains(got, "skep-face") {
		t.Errorf("left over:\n%s", got)
	}
}

// TestSwarmsDoNotUseUpSubnets: the gateway network is removed when the host leaves its swarm, and a
// daemon reuses the address of an interface that an earlier one left.
func TestSwarmsDoNotUseUpSubnets(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	items := swarmItems(h.addr, []netip.Addr{h.addr})
	gateway := func() netip.Prefix {
		t.Helper()
		must(t, h.Apply(ctx, true, items))
		n, err := h.Inspect(ctx, hostnet.GatewayName)
		must(t, err)
		return n.IPAM.Config[0].Subnet
	}
	first := gateway()
	for range 3 {
		must(t, h.LeaveSwarm(ctx))
		if _, err := h.Inspect(ctx, hostnet.GatewayName); !errdefs.IsNotFound(err) {
			t.Fatalf("after leaving: %v", err)
		}
		if again := gateway(); again != first {
			t.Errorf("another swarm, another subnet: %s, then %s", first, again)
		}
		h.stop()
		must(t, os.RemoveAll(h.dir+"/state"))
		h.start()
		if again := gateway(); again != first {
			t.Errorf("another daemon, another subnet: %s, then %s", first, again)
		}
	}
	// A network that a user created stays.
	must(t, h.LeaveSwarm(ctx))
	h.network(network.CreateRequest{Name: hostnet.GatewayName, Options: map[string]string{hostnet.OptName: "mine"}})
	gateway()
	must(t, h.LeaveSwarm(ctx))
	if _, err := h.Inspect(ctx, hostnet.GatewayName); err != nil {
		t.Errorf("the user's own: %v", err)
	}
}
