package overlay

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// Network is a swarm network as this host has it.
type Network struct {
	nodeapi.WantedNetwork
	Bridge    string // name of its bridge on this host
	MTU       int    // of its containers' interfaces
	Peers     []nodeapi.Peer
	Endpoints []nodeapi.Endpoint // of all hosts; Networks leaves them out
	Services  []nodeapi.VirtualService
	// ViaKernel and ViaPort are the hosts that an encrypted network reaches by the kernel's IPsec
	// and by WireGuard.
	ViaKernel, ViaPort []netip.Addr
}

// Networks returns the swarm networks of this host, sorted by id.
func (o *Overlay) Networks() []Network {
	o.mu.Lock()
	defer o.mu.Unlock()
	var out []Network
	for _, id := range slices.Sorted(maps.Keys(o.views)) {
		out = append(out, o.describe(id))
	}
	return out
}

// Network returns a swarm network of this host by id, name or unique prefix of its id, or nil. A
// network that users have removed is found by its id only, which its last tasks use.
func (o *Overlay) Network(ref string) *Network {
	if ref == "" {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	found := ""
	if o.views[ref] != nil {
		found = ref
	} else {
		var named, prefixed []string
		for id, v := range o.views {
			if v.net.Removed {
				continue
			}
			if v.net.Name == ref {
				named = append(named, id)
			} else if strings.HasPrefix(id, ref) {
				prefixed = append(prefixed, id)
			}
		}
		switch {
		case len(named) > 0:
			found = slices.Min(named)
		case len(prefixed) == 1:
			found = prefixed[0]
		default:
			return nil
		}
	}
	n := o.describe(found)
	for _, e := range o.views[found].endpoints {
		n.Endpoints = append(n.Endpoints, *e)
	}
	return &n
}

// Knows reports whether this host has a swarm network with this id.
func (o *Overlay) Knows(networkID string) bool { return o.view(networkID) != nil }

// describe returns a network without its endpoints. o.mu is held.
func (o *Overlay) describe(id string) Network {
	v := o.views[id]
	n := Network{WantedNetwork: v.net, Bridge: o.place.get().links(v.net.VNI).bridge, MTU: v.net.MTU, Peers: v.peers}
	if d := o.devices[id]; d != nil {
		n.MTU = d.mtu
	}
	for _, p := range v.peers {
		switch {
		case !n.Encrypted || !v.reaches(p.NodeID, v.at(p.DataAddr, p.PortOffset)):
		case o.esp.reaches(v.at(p.DataAddr, p.PortOffset)):
			n.ViaKernel = append(n.ViaKernel, p.DataAddr)
		case len(p.WireGuard) > 0:
			n.ViaPort = append(n.ViaPort, p.DataAddr)
		}
	}
	for _, s := range slices.Sorted(maps.Keys(v.targets)) {
		n.Services = append(n.Services, *v.targets[s].svc)
	}
	return n
}
