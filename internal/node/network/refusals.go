package network

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/border"
	"github.com/skep-dev/skep/internal/node/network/conntrack"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/nodeapi"
)

const (
	refusalLifetime     = time.Hour
	maxRefusals         = 1000
	maxRefusalsOfSource = 8 // of one service
)

// refusal is a door that the tasks of a service have needed.
type refusal struct {
	stack, service string
	door           cluster.Refusal
}

// refusals has the time at which each refusal last occurred. The zero value is ready.
type refusals struct {
	mu   sync.Mutex
	last map[refusal]time.Time
}

// service returns the name of the service of a task's sandbox, which is the sandbox's name up to the first dot. It returns ""
// if the name has no dot.
func (s *sandbox) service() string {
	if name, _, isTask := strings.Cut(s.Name, "."); isTask {
		return name
	}
	return ""
}

// add records that the service of a sandbox has needed a door. It ignores containers that are no tasks, and new refusals
// beyond the limits.
func (r *refusals) add(s *sandbox, d cluster.Refusal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	x, ofService := refusal{s.Seal, s.service(), d}, 0
	for other := range r.last {
		if other.service == x.service {
			ofService++
		}
	}
	if r.last == nil {
		r.last = map[refusal]time.Time{}
	}
	if _, known := r.last[x]; known || x.service != "" && ofService < maxRefusalsOfSource && len(r.last) < maxRefusals {
		r.last[x] = time.Now()
	}
}

// collect records what the rules of a sandbox have refused since the last call. An error means that the namespace or its
// rules are gone, and so are the refusals.
func (b *borders) collect(s *sandbox) {
	seal, nodes := b.boundary(s.Seal)
	if seal == nil {
		return
	}
	var refused []netip.AddrPort
	_ = namespace.DoAt(s.NetNS, func(ns netns.NsHandle) (err error) {
		refused, err = border.TakeRefused(ns)
		return err
	})
	for _, to := range refused {
		doorIndex := slices.IndexFunc(seal.Doors, func(d cluster.Door) bool { return nodes.Targets[d.Target()].Has(to.Addr()) })
		if ep := s.overlayOf(to.Addr()); ep != nil && doorIndex >= 0 { // a door leads to this service, but at another port
			b.refusals.add(s, cluster.Refusal{Door: cluster.Door{Service: seal.Doors[doorIndex].Service, Port: to.Port()}})
		} else if ep == nil && cluster.SuitsDoor(to) {
			// Addresses in overlay networks are not recorded, since the stack must not learn what else is in the network of a door.
			b.refusals.add(s, cluster.Refusal{Door: cluster.DoorTo(to), OfNode: b.isNode(to.Addr(), nodes)})
		}
	}
}

// isNode reports whether an address is that of a node, or of any interface of this host, such as a bridge. If the
// interfaces cannot be read, any address may be.
func (b *borders) isNode(a netip.Addr, nodes *nodeapi.Border) bool {
	own, err := b.links.Addresses()
	_, isOwn := own[a]

	return err != nil || isOwn || slices.Contains(nodes.Nodes, a)
}

// overlayOf returns the endpoint in an overlay network whose subnet has an address, or nil.
func (s *sandbox) overlayOf(a netip.Addr) *endpoint {
	for i := range s.Endpoints {
		if ep := &s.Endpoints[i]; ep.Kind == hostnet.DriverOverlay && (ep.Addr.Contains(a) || ep.Addr6.Contains(a)) {
			return ep
		}
	}
	return nil
}

// resolved reports whether the cause of a refusal is gone: the stack has no seal any more, or the seal now allows the
// destination. A door to a service counts only if that service exists and all local tasks that need it are in its network.
func (b *borders) resolved(x refusal) bool {
	seal, nodes := b.boundary(x.stack)
	if seal == nil {
		return true
	}
	if a, err := netip.ParseAddr(x.door.Address); err == nil {
		return seal.HasAddress(a) || slices.Contains(b.names.destinations(seal.Doors), netip.AddrPortFrom(a, x.door.Port))
	}
	return slices.ContainsFunc(seal.Doors, func(d cluster.Door) bool {
		_, exists := nodes.Targets[d.Target()]
		lacksNetwork := func(s *sandbox) bool { return s.service() == x.service && s.in(d.NetworkID) == nil }
		return d.Same(x.door.Door) && exists && !slices.ContainsFunc(b.store.all(), lacksNetwork)
	})
}

// Refused returns the doors that sealed tasks have lacked in the last hour and still lack, by the name of their service.
func (m *Manager) Refused() map[string][]cluster.Refusal {
	b := m.kernel.borders
	b.refusals.mu.Lock()
	defer b.refusals.mu.Unlock()
	maps.DeleteFunc(b.refusals.last, func(x refusal, last time.Time) bool { return time.Since(last) > refusalLifetime || b.resolved(x) })
	all := map[string][]cluster.Refusal{}
	for x := range b.refusals.last {
		all[x.service] = append(all[x.service], x.door)
	}
	return all
}

// Connections returns what the tasks of a stack that is about to be sealed are connected to, by task. It leaves
// out the destinations that the seal would allow.
func (m *Manager) Connections(ctx context.Context, q nodeapi.ConnectionQuery) (nodeapi.Connections, error) {
	names := &doorNames{lookup: m.kernel.borders.names.lookup, seen: map[string]map[netip.Addr]time.Time{}}
	const onlyNew = false
	names.resolve(ctx, q.Doors, onlyNew)
	open, all := names.destinations(q.Doors), nodeapi.Connections{}
	for _, s := range m.store.all() {
		task := s.Name[strings.LastIndexByte(s.Name, '.')+1:] // the name of a task's container ends with the task's id
		if s.NetNS == "" || !slices.Contains(q.Tasks, task) {
			continue
		}
		err := namespace.DoAt(s.NetNS, func(ns netns.NsHandle) error {
			c := conntrack.On(ns)
			defer c.Close()
			return c.Answered(func(f *conntrack.Flow) {
				to, ep := f.OriginalDest, s.overlayOf(f.OriginalDest.Addr())
				switch {
				case !s.hasAddr(f.OriginalSource.Addr()) || s.hasAddr(to.Addr()) || to.Addr().IsLoopback() || to.Port() == 0:
					// The flow is inbound, stays in the container, or has no port.
				case ep != nil && strings.HasPrefix(ep.NetworkName, q.Stack+"_"): // in a network of the stack
				case ep == nil && (slices.Contains(open, to) || cluster.IsPublicAddr(to.Addr()) && !slices.Contains(q.Nodes, to.Addr())):
					// The seal will allow the flow.
				case len(all[task]) < nodeapi.MaxConnections && !slices.Contains(all[task], to):
					all[task] = append(all[task], to)
				}
			})
		})
		if err != nil && namespace.Exists(s.NetNS) {
			return nil, err
		}
		slices.SortFunc(all[task], netip.AddrPort.Compare)
	}
	return all, nil
}

func (s *sandbox) hasAddr(a netip.Addr) bool {
	return slices.ContainsFunc(s.Endpoints, func(ep endpoint) bool { return ep.Addr.Addr() == a || ep.Addr6.Addr() == a })
}
