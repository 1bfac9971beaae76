package overlay

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// model has the items that managers have sent, by network id.
type model map[string]*netItems

type netItems struct {
	net       *nodeapi.WantedNetwork
	peers     map[string]*nodeapi.Peer // these three by item id
	endpoints map[string]*nodeapi.Endpoint
	services  map[string]*nodeapi.VirtualService
}

func newNetItems() *netItems {
	return &netItems{
		peers:     map[string]*nodeapi.Peer{},
		endpoints: map[string]*nodeapi.Endpoint{},
		services:  map[string]*nodeapi.VirtualService{},
	}
}

// apply adds items and returns the model and the ids of the networks that have changed.
func (m model) apply(complete bool, items []nodeapi.Item) (model, map[string]bool) {
	touched := map[string]bool{}
	if complete {
		for id := range m {
			touched[id] = true
		}
		m = model{}
	}
	for _, it := range items {
		id, _, _ := strings.Cut(it.ID, "/")
		n := m[id]
		if n == nil {
			n = newNetItems()
		}
		switch it.Kind {
		case nodeapi.ItemNetwork:
			n.net = it.Network
			if n.net != nil && n.net.Driver != "" && n.net.Driver != "overlay" {
				n.net = nil // hosts create it themselves; see package network
			}
		case nodeapi.ItemPeer:
			put(n.peers, it.ID, it.Peer)
		case nodeapi.ItemEndpoint:
			put(n.endpoints, it.ID, it.Endpoint)
		case nodeapi.ItemService, nodeapi.ItemGuarded, nodeapi.ItemProxied:
			// If the kind of a service changes, managers send it with the new kind and delete it with the
			// old one. A deletion therefore counts only if its kind is that of the stored service.
			if was := n.services[it.ID]; it.Service != nil || was != nil && nodeapi.ServiceKind(was.Publishing) == it.Kind {
				put(n.services, it.ID, it.Service)
			}
		default:
			continue
		}
		touched[id] = true
		if n.net == nil && len(n.peers)+len(n.endpoints)+len(n.services) == 0 {
			delete(m, id)
		} else {
			m[id] = n
		}
	}
	return m, touched
}

func put[T any](m map[string]*T, id string, v *T) {
	if v == nil {
		delete(m, id)
	} else {
		m[id] = v
	}
}

// view is the wanted state of one network. It is immutable.
type view struct {
	net         nodeapi.WantedNetwork
	subnets     cluster.Subnets
	self        ownNode
	peers       []nodeapi.Peer
	endpoints   []*nodeapi.Endpoint
	remote      map[netip.Addr]netip.AddrPort // address in the network to where its node receives VXLAN
	nodeIDs     map[netip.Addr]string         // in an encrypted network, the nodes of the addresses in remote
	nodes       map[netip.AddrPort]bool       // where the other nodes of the network receive VXLAN
	targets     map[string]*target            // by service id
	ipv6Targets map[string]*target            // the same for IPv6, if the network has it
	names       nameIndex
	stackNames  map[string]nameIndex             // by stack: the part of names that belongs to it
	pointers    map[netip.Addr]string            // names for reverse lookups, by address
	owners      map[netip.Addr]*nodeapi.Endpoint // tasks, by address
	open        map[netip.Addr]openPorts         // of this node's tasks, in the ingress network
	// gone are addresses that were removed recently, oldest first. Connections to them are rejected, so that
	// clients do not wait for a timeout.
	gone []netip.Addr
	lost map[netip.Addr]bool // of tasks whose host does not answer; connections to them are rejected too
	// rejects has the addresses of gone and lost in both families.
	rejects map[netip.Addr]bool
}

// target is a service with its backends. If it has not changed, the next view has the same pointer.
type target struct {
	svc      *nodeapi.VirtualService
	own      []netip.Addr // serving tasks of the service, sorted
	backends []netip.Addr // own, and tasks of services that share its connections; without any, its fallback tasks
	slots    []netip.Addr // backends repeated by their weights; empty if all have the same
}

// maxGone limits view.gone.
const maxGone = 256

// ownNode identifies this node among the nodes of its swarm.
type ownNode struct {
	node   string     // id; "": not known
	addr   netip.Addr // for VXLAN
	offset uint16     // cluster.Node.PortOffset
}

// view derives a network's view; old is the one before it, or nil.
func (n *netItems) view(old *view, self ownNode) *view {
	v := &view{
		net: *n.net, subnets: n.net.Subnets(), self: self,
		remote: map[netip.Addr]netip.AddrPort{}, nodes: map[netip.AddrPort]bool{},
		targets: map[string]*target{}, ipv6Targets: map[string]*target{},
	}
	for _, p := range n.peers {
		v.peers = append(v.peers, *p)
		at := v.at(p.DataAddr, p.PortOffset)
		if !v.reaches(p.NodeID, at) {
			continue
		}
		v.nodes[at] = true
		if p.NodeAddr.Is4() {
			v.remote[p.NodeAddr] = at
		}
	}
	slices.SortFunc(v.peers, func(a, b nodeapi.Peer) int { return cmp.Compare(a.NodeID, b.NodeID) })
	serving, fallbacks := map[string][]netip.Addr{}, map[string][]netip.Addr{}
	for _, e := range n.endpoints {
		if !e.Addr.Is4() {
			continue
		}
		v.endpoints = append(v.endpoints, e)
		if at := v.at(e.DataAddr, e.PortOffset); v.reaches(e.NodeID, at) {
			v.remote[e.Addr], v.nodes[at] = at, true
		}
		if e.Serving && e.ServiceID != "" {
			serving[e.ServiceID] = append(serving[e.ServiceID], e.Addr)
		} else if e.Fallback {
			fallbacks[e.ServiceID] = append(fallbacks[e.ServiceID], e.Addr)
		}
	}
	if v.net.Encrypted {
		v.indexNodeIDs()
	}
	slices.SortFunc(v.endpoints, func(a, b *nodeapi.Endpoint) int { return cmp.Compare(a.TaskID, b.TaskID) })
	canaries := map[string][]*nodeapi.VirtualService{} // by the name of the service whose connections they share
	for _, s := range n.services {
		if s.Share != nil {
			canaries[s.Share.Of] = append(canaries[s.Share.Of], s)
		}
	}
	for _, s := range n.services {
		t := &target{svc: s, own: serving[s.ServiceID]}
		slices.SortFunc(t.own, netip.Addr.Compare)
		t.own = slices.Compact(t.own)
		t.balance(canaries[s.Name], serving)
		if len(t.backends) == 0 {
			t.backends = slices.Compact(slices.SortedFunc(slices.Values(fallbacks[s.ServiceID]), netip.Addr.Compare))
		}
		if old != nil {
			if was := old.targets[s.ServiceID]; was != nil && was.equal(t) {
				t = was
			}
		}
		v.targets[s.ServiceID] = t
		if v.subnets.IPv6().Is6() {
			v.ipv6Targets[s.ServiceID] = v.ipv6Target(t, old)
		}
	}
	v.gone = v.departed(old)
	v.lost = v.lostAddrs()
	v.rejects = v.rejected()
	v.indexNames()
	v.indexOpenPorts()
	return v
}

func (v *view) indexNodeIDs() {
	v.nodeIDs = map[netip.Addr]string{}
	for _, p := range v.peers {
		v.nodeIDs[p.NodeAddr] = p.NodeID
	}
	for _, e := range v.endpoints {
		v.nodeIDs[e.Addr] = e.NodeID
	}
}

// at returns where a node receives unencrypted VXLAN.
func (v *view) at(a netip.Addr, offset uint16) netip.AddrPort {
	return netip.AddrPortFrom(a, dataPort(&v.net)+offset)
}

// publishes reports whether this node serves the published ports of services. Nodes of one swarm
// that share a network namespace would all serve the same ports, so only the first one does.
func (v *view) publishes() bool {
	return !slices.ContainsFunc(v.peers, func(p nodeapi.Peer) bool {
		return p.DataAddr == v.self.addr && p.PortOffset < v.self.offset && v.reaches(p.NodeID, v.at(p.DataAddr, p.PortOffset))
	})
}

// own returns where this node receives unencrypted VXLAN.
func (v *view) own() netip.AddrPort { return v.at(v.self.addr, v.self.offset) }

// reaches reports whether a node is not this one, and VXLAN can send to it: its address must be of the same family as
// this node's. Until the managers know this node's offset, only the id distinguishes it from the first node at the same
// address.
func (v *view) reaches(node string, at netip.AddrPort) bool {
	return at.IsValid() && at != v.own() && (v.self.node == "" || node != v.self.node) && at.Addr().Is4() == v.self.addr.Is4()
}

// ipv6Target returns the IPv6 counterpart of a target.
func (v *view) ipv6Target(t *target, old *view) *target {
	if old != nil && old.targets[t.svc.ServiceID] == t && old.ipv6Targets[t.svc.ServiceID] != nil {
		return old.ipv6Targets[t.svc.ServiceID]
	}
	svc := *t.svc
	svc.VIP = v.subnets.IPv6For(svc.VIP)
	six := &target{svc: &svc}
	for _, a := range t.backends {
		six.backends = append(six.backends, v.subnets.IPv6For(a))
	}
	for _, a := range t.slots {
		six.slots = append(six.slots, v.subnets.IPv6For(a))
	}
	return six
}

// inBoth returns an address and the IPv6 address that belongs to it, if the network has IPv6.
func (v *view) inBoth(a netip.Addr) []netip.Addr {
	if six := v.subnets.IPv6For(a); six.IsValid() {
		return []netip.Addr{a, six}
	}
	return []netip.Addr{a}
}

func (t *target) equal(u *target) bool {
	return t.svc.Name == u.svc.Name && t.svc.Stack == u.svc.Stack && t.svc.VIP == u.svc.VIP && t.svc.Idle == u.svc.Idle &&
		slices.Equal(t.svc.Aliases, u.svc.Aliases) &&
		slices.Equal(t.svc.Ports, u.svc.Ports) &&
		t.svc.Publishing.Equal(u.svc.Publishing) &&
		slices.Equal(t.own, u.own) && t.sameBackends(u)
}

// departed returns the addresses of old.gone and of old's endpoints that no endpoint of v has, at most the newest
// maxGone.
func (v *view) departed(old *view) []netip.Addr {
	if old == nil {
		return nil
	}
	skip := make(map[netip.Addr]bool, len(v.endpoints))
	for _, e := range v.endpoints {
		skip[e.Addr] = true
	}
	var gone []netip.Addr
	add := func(a netip.Addr) {
		if !skip[a] {
			skip[a] = true // add each address once
			gone = append(gone, a)
		}
	}
	for _, a := range old.gone {
		add(a)
	}
	for _, e := range old.endpoints {
		add(e.Addr)
	}
	return gone[max(0, len(gone)-maxGone):]
}

// publication is the target of a published port.
type publication struct {
	*target
	port  uint16 // of the backends
	proxy uint8  // version of the PROXY protocol that tasks expect, or 0
	own   bool   // only for connections of this host; see proxied.go
	wakes bool   // connections wait if there is no backend; see wake.go
}

// from returns the networks that may connect. If it is empty, all may.
func (p publication) from() []netip.Prefix {
	if p.own {
		return nil
	}
	return p.svc.Publishing.From()
}

// admits reports whether a client may connect.
func (p publication) admits(client netip.Addr) bool {
	from := p.from()
	return len(from) == 0 || slices.ContainsFunc(from, func(f netip.Prefix) bool { return f.Contains(client) })
}

// like reports whether p and q have the same target port and allowed clients, and agree on waiting for a backend.
func (p publication) like(q publication) bool {
	return p.port == q.port && p.wakes == q.wakes && slices.Equal(p.from(), q.from())
}

// everywhere are the addresses of a port that is published without an address.
var everywhere = []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()}

// published returns the published ports of an ingress network's services. If two services publish the same
// port, the one with the lower id has it.
func (v *view) published() map[hostport.Key]publication {
	out := map[hostport.Key]publication{}
	for _, id := range slices.Sorted(maps.Keys(v.targets)) {
		t := v.targets[id]
		for _, p := range t.svc.Ports {
			proto, ok := hostport.Protocols[cmp.Or(string(p.Protocol), "tcp")]
			if !ok || p.PublishedPort == 0 || p.PublishedPort > 65535 || p.TargetPort == 0 || p.TargetPort > 65535 ||
				p.PublishMode == swarm.PortConfigPublishModeHost {
				continue
			}
			proxy := uint8(0)
			if pub := t.svc.Publishing; pub != nil && proto == unix.IPPROTO_TCP {
				proxy = pub.Proxy
			}
			if proxy != 0 && !t.svc.VIP.Is4() {
				continue // the PROXY relay needs a virtual IP (see target.inner); package control refuses such services
			}
			at := t.svc.Publishing.Where(p)
			if len(at) == 0 {
				at = everywhere
			}
			for _, a := range at {
				to := t
				// IPv6 clients need IPv6 backends, except with the PROXY protocol, whose relay connects over IPv4. In a
				// network without IPv6, to becomes nil and the port is skipped.
				if six := v.ipv6Targets[id]; a.Is6() && (six == nil || proxy == 0) {
					to = six
				}
				k := hostport.Key{Addr: a, Proto: proto, Port: uint16(p.PublishedPort)}
				if _, taken := out[k]; !taken && to != nil {
					out[k] = publication{target: to, port: uint16(p.TargetPort), proxy: proxy, wakes: t.svc.Idle > 0 && proto == unix.IPPROTO_TCP}
				}
			}
		}
	}
	return out
}
