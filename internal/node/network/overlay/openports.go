package overlay

import (
	"cmp"
	"maps"
	"math"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// taskPort is a port of a task.
type taskPort struct {
	proto uint8
	port  uint16
}

// openPorts are the ports at which a task accepts connections in the ingress network. It is nil for a task outside of it.
type openPorts map[taskPort]bool

func (p openPorts) equal(q openPorts) bool { return (p == nil) == (q == nil) && maps.Equal(p, q) }

func (p openPorts) add(proto uint8, port uint32) {
	if proto != 0 && port <= math.MaxUint16 {
		p[taskPort{proto, uint16(port)}] = true
	}
}

func (p openPorts) addPublished(s *nodeapi.VirtualService) {
	for _, published := range s.Ports {
		p.add(hostport.Protocols[cmp.Or(string(published.Protocol), "tcp")], published.TargetPort)
	}
}

// indexOpenPorts fills v.open for this node's tasks in the ingress network. A task accepts connections at the ports that
// the gateway routes to, and at the target ports of its service and of the service whose connections it shares.
func (v *view) indexOpenPorts() {
	if !v.net.Ingress {
		return
	}
	v.open = map[netip.Addr]openPorts{}
	for _, e := range v.endpoints {
		if v.self.node != "" && e.NodeID != v.self.node {
			continue
		}
		if v.open[e.Addr] == nil { // a lost task and its successor may have the same address
			v.open[e.Addr] = openPorts{}
		}
		open := v.open[e.Addr]
		for _, port := range e.RoutedPorts {
			open.add(unix.IPPROTO_TCP, port)
		}
		own := v.targets[e.ServiceID]
		if own == nil {
			continue
		}
		open.addPublished(own.svc)
		if own.svc.Share == nil {
			continue
		}
		for _, t := range v.targets {
			if t.svc.Name == own.svc.Share.Of {
				open.addPublished(t.svc)
			}
		}
	}
}

// openAt returns the open ports of this node's task with an address in the ingress network.
func (v *view) openAt(a netip.Addr) openPorts {
	if v.open[a] == nil {
		return openPorts{}
	}
	return v.open[a]
}

// neededICMP are the ICMP types that a task accepts: errors, and IPv6's neighbour discovery.
var neededICMP = map[nft.Family][]byte{nft.IP4: {3, 11, 12}, nft.IP6: {1, 2, 3, 4, 135, 136}}

// changeOpenPorts updates the rules that drop packets to a task's other ports. They do not reject them, so that a
// client tries again if its node has learned of a new port first. Established connections stay.
func changeOpenPorts(b *nft.Batch, t *nft.Table, was, now *taskRules) {
	if was.ingress == now.ingress && was.open.equal(now.open) {
		return
	}
	const chain = "ingress-ports"
	f, ports := nft.Family(t.Family), t.Set("open", nft.Proto, nft.Port)
	if was.open != nil && was.ingress.own(f).IsValid() {
		b.DeleteChain(t, chain)
		b.DeleteSet(ports)
	}
	if now.open == nil || !now.ingress.own(f).IsValid() {
		return
	}
	var elements []nft.Element
	for p := range now.open {
		elements = append(elements, nft.Element{Key: nft.PortKey(p.proto, p.port)})
	}
	b.Set(ports, elements...)
	// This hook comes before the task's own DNAT, and also sees packets that it would forward.
	c := b.BaseChain(t, chain, nft.Prerouting)
	b.Rule(c, nft.Established(), nft.Accept())
	b.Rule(c, nft.NotIif(now.ingress.ifName), nft.Accept())
	b.Rule(c, nft.Is(nft.Dest, now.ingress.own(f)), nft.In(ports), nft.Accept())
	for _, kind := range neededICMP[f] {
		b.Rule(c, nft.ICMPType(f, kind), nft.Accept())
	}
	b.Rule(c, nft.Drop())
}

// own returns the task's address of a family in the ingress network, or zero.
func (in ingressRules) own(f nft.Family) netip.Addr {
	if f == nft.IP6 {
		return in.own6
	}
	return in.addr
}
