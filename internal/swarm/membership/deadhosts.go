package membership

import (
	"context"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/gossip"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	// probeInterval is how often a host is probed whose daemon does not answer gossip.
	probeInterval = 2 * time.Second
	maxProbes     = 32 // at a time
)

// detector is the part of gossip.Gossip that deadHostFilter uses.
type detector interface {
	DeadAddrs() map[string]netip.Addr
	Watch() (<-chan struct{}, func())
}

// deadHostFilter is an Agent that takes the tasks of dead hosts out of this node's load balancers, DNS answers and
// gateway while no leader can. It passes their endpoints on as lost and not serving.
//
// A host is dead if gossip says so and its kernel does not answer either, since tasks outlive their daemon. It
// counts as alive again only when gossip says so: a host that answers after a reboot has lost its tasks, and does
// not gossip before it has reached a leader.
type deadHostFilter struct {
	Agent
	gossip    detector
	answers   func(ctx context.Context, host netip.AddrPort) bool
	health    *health.Board
	connected atomic.Bool
	wake      chan struct{}                // capacity 1
	lost      atomic.Pointer[[]netip.Addr] // the addresses in dead, for readers without the lock

	assigning keylock.Mutex                // held during Agent.Assign; guards the following
	endpoints map[string]*nodeapi.Endpoint // as the managers have sent them, by item id
	routes    map[string]*nodeapi.Route
	assigned  bool                  // Assign has been called
	dead      map[string]netip.Addr // gossip address by node id
}

func newDeadHostFilter(agent Agent, g detector, cfg *Config) *deadHostFilter {
	return &deadHostFilter{
		Agent: agent, gossip: g, answers: cfg.Answers, health: cfg.Health, wake: make(chan struct{}, 1), assigning: keylock.NewMutex(),
		endpoints: map[string]*nodeapi.Endpoint{}, routes: map[string]*nodeapi.Route{},
	}
}

// Connected implements Agent.
func (f *deadHostFilter) Connected(yes bool) {
	f.Agent.Connected(yes)
	if f.connected.Swap(yes) != yes {
		sendLatest(f.wake, struct{}{})
	}
}

// Assign implements Agent.
func (f *deadHostFilter) Assign(ctx context.Context, complete bool, items []nodeapi.Item) error {
	if err := f.assigning.LockContext(ctx); err != nil {
		return err
	}
	defer f.assigning.Unlock()
	if f.assigned = true; complete {
		clear(f.endpoints)
		clear(f.routes)
	}
	for _, it := range items {
		switch {
		case it.Endpoint != nil:
			f.endpoints[it.ID] = it.Endpoint
		case it.Route != nil:
			f.routes[it.ID] = it.Route
		case it.Kind == nodeapi.ItemEndpoint:
			delete(f.endpoints, it.ID)
		case it.Kind == nodeapi.ItemRoute:
			delete(f.routes, it.ID)
		}
	}
	if len(f.dead) > 0 {
		sendLatest(f.wake, struct{}{}) // the leader may have removed the endpoints of the dead hosts
	}
	return f.Agent.Assign(ctx, complete, f.filter(items))
}

// filter returns items without serving tasks on dead hosts.
func (f *deadHostFilter) filter(items []nodeapi.Item) []nodeapi.Item {
	if len(f.dead) == 0 {
		return items
	}
	tasks := map[string]bool{}
	for _, e := range f.endpoints {
		if f.dead[e.NodeID].IsValid() {
			tasks[e.TaskID] = true
		}
	}
	items = slices.Clone(items)
	for i, it := range items {
		switch {
		case it.Endpoint != nil && tasks[it.Endpoint.TaskID]:
			e := *it.Endpoint
			e.Serving, e.Lost = false, true
			items[i].Endpoint = &e
		case it.Route != nil:
			r := *it.Route
			r.Backends = slices.DeleteFunc(slices.Clone(r.Backends), func(b nodeapi.Backend) bool { return tasks[b.Task] })
			items[i].Route = &r
		}
	}
	return items
}

// Run implements Agent.
func (f *deadHostFilter) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() { f.watch(ctx) })
	return f.Agent.Run(ctx)
}

func (f *deadHostFilter) watch(ctx context.Context) {
	changed, stop := f.gossip.Watch()
	defer stop()
	defer f.health.Replace(health.HostDead, nil)
	for {
		var again <-chan time.Time
		if f.check(ctx) {
			again = time.After(probeInterval)
		}
		select {
		case <-changed:
		case <-f.wake:
		case <-again:
		case <-ctx.Done():
			return
		}
	}
}

// check updates the dead hosts, and reports whether a suspected host has answered and must be probed again. Hosts are
// only added while this node has no session. They stay dead after an election, because the new leader needs some seconds to
// find them dead itself.
func (f *deadHostFilter) check(ctx context.Context) (again bool) {
	suspects := f.gossip.DeadAddrs()
	if f.assigning.LockContext(ctx) != nil {
		return false
	}
	if !f.assigned { // no endpoints are known yet, and the dead hosts inherited in takeOver would be dropped
		f.assigning.Unlock()
		return false
	}
	before := f.dead
	dataAddrs := map[string]netip.Addr{} // of the suspects that have serving tasks
	if len(suspects) > 0 {
		for _, e := range f.endpoints {
			if e.Serving && suspects[e.NodeID].IsValid() {
				dataAddrs[e.NodeID] = e.DataAddr
			}
		}
	}
	f.assigning.Unlock()

	dead, unknown := map[string]netip.Addr{}, []string(nil)
	for node := range dataAddrs {
		if before[node].IsValid() {
			dead[node] = suspects[node]
		} else if !f.connected.Load() {
			unknown = append(unknown, node)
		}
	}
	alive := make([]bool, len(unknown))
	var probes errgroup.Group
	probes.SetLimit(maxProbes)
	for i, node := range unknown {
		probes.Go(func() error {
			alive[i] = f.hostAnswers(ctx, suspects[node], dataAddrs[node])
			return nil
		})
	}
	_ = probes.Wait() // probes return no errors
	for i, node := range unknown {
		if !alive[i] {
			dead[node] = suspects[node]
		}
	}
	if !maps.Equal(dead, before) {
		f.setDead(ctx, dead)
	}
	return slices.Contains(alive, true)
}

// hostAnswers probes a host at its address for gossip and at that for overlay traffic, which may be in a network
// that still works.
func (f *deadHostFilter) hostAnswers(ctx context.Context, addr, data netip.Addr) bool {
	return f.answers(ctx, netip.AddrPortFrom(addr, gossip.Port)) ||
		data.IsValid() && data != addr && f.answers(ctx, netip.AddrPortFrom(data, gossip.Port))
}

// setDead replaces the set of dead hosts, and passes the endpoints of those that have died or returned, and all routes,
// to the agent again.
func (f *deadHostFilter) setDead(ctx context.Context, dead map[string]netip.Addr) {
	if f.assigning.LockContext(ctx) != nil {
		return
	}
	defer f.assigning.Unlock()
	var items []nodeapi.Item
	for _, id := range slices.Sorted(maps.Keys(f.endpoints)) {
		if e := f.endpoints[id]; dead[e.NodeID] != f.dead[e.NodeID] {
			items = append(items, nodeapi.Item{Kind: nodeapi.ItemEndpoint, ID: id, Endpoint: e})
		}
	}
	for _, id := range slices.Sorted(maps.Keys(f.routes)) {
		items = append(items, nodeapi.Item{Kind: nodeapi.ItemRoute, ID: id, Route: f.routes[id]})
	}
	f.dead = dead
	if f.Agent.Assign(ctx, false, f.filter(items)) != nil {
		return // ctx has ended; the agent itself retries what the kernel refuses
	}
	addrs, details := slices.Collect(maps.Values(dead)), map[string]string{}
	f.lost.Store(&addrs)
	for node, addr := range dead {
		details[node] = addr.String()
	}
	f.health.Replace(health.HostDead, details)
}

// withDeadHost adds one of the dead hosts to the addresses that gossip tries to join. After a partition, nodes
// otherwise only find each other through a manager.
func (f *deadHostFilter) withDeadHost(managers []netip.Addr) []netip.Addr {
	if lost := f.lost.Load(); lost != nil && len(*lost) > 0 {
		if addr := (*lost)[rand.N(len(*lost))]; !slices.Contains(managers, addr) {
			return append(managers, addr)
		}
	}
	return managers
}
