package overlay

import (
	"fmt"
	"net/netip"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// underlayIPv6 returns the IPv6 address that is paired with the IPv4 address a in the underlay.
func underlayIPv6(a netip.Addr) netip.Addr {
	b := netip.MustParseAddr("fd99::").As16()
	b[15] = a.As4()[3]
	return netip.AddrFrom16(b)
}

// plan is a network as the manager has it. Each node's items are derived from it.
type plan struct {
	net       nodeapi.WantedNetwork
	six       bool      // the underlay is IPv6
	esp       [4][]byte // each node's announced IPsec key
	nodeAddrs [4]string // ingress: each node's own address
	endpoints []nodeapi.Endpoint
	services  []nodeapi.VirtualService
}

// data returns a node's address in the underlay.
func (p *plan) data(node int) netip.Addr {
	a := netip.AddrFrom4([4]byte{10, 99, 0, byte(node)})
	if p.six {
		return underlayIPv6(a)
	}
	return a
}

func (p *plan) endpoint(task string, node int, addr, service string, names ...string) *plan {
	p.endpoints = append(p.endpoints, nodeapi.Endpoint{
		NetworkID: p.net.ID, TaskID: task, NodeID: fmt.Sprint("n", node), DataAddr: p.data(node),
		Addr: netip.MustParseAddr(addr), ServiceID: service, Serving: true, Names: names,
	})
	return p
}

// items returns the assignments of node n.
func (p *plan) items(n int) []nodeapi.Item {
	w := p.net
	w.ESP = p.esp[n]
	if w.Ingress {
		w.NodeAddr = netip.MustParseAddr(p.nodeAddrs[n])
	}
	out := []nodeapi.Item{{Kind: nodeapi.ItemNetwork, ID: w.ID, Network: &w}}
	for i := 1; i <= 3; i++ {
		if i == n {
			continue
		}
		peer := &nodeapi.Peer{NetworkID: w.ID, NodeID: fmt.Sprint("n", i), DataAddr: p.data(i), ESP: p.esp[i]}
		if w.Ingress {
			peer.NodeAddr = netip.MustParseAddr(p.nodeAddrs[i])
		}
		out = append(out, nodeapi.Item{Kind: nodeapi.ItemPeer, ID: w.ID + "/" + peer.NodeID, Peer: peer})
	}
	for _, e := range p.endpoints {
		out = append(out, endpointItem(e))
	}
	for _, s := range p.services {
		out = append(out, nodeapi.Item{Kind: nodeapi.ItemService, ID: w.ID + "/" + s.ServiceID, Service: &s})
	}
	return out
}

func endpointItem(e nodeapi.Endpoint) nodeapi.Item {
	return nodeapi.Item{Kind: nodeapi.ItemEndpoint, ID: e.NetworkID + "/" + e.TaskID, Endpoint: &e}
}
