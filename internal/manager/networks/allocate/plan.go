// Package allocate assigns what must be unique: the subnets and VNIs of networks, the virtual IPs
// and published ports of services, and the addresses of tasks and nodes. The leader runs it. It
// also writes to a waiting task why it waits, and changes it to PENDING when it has its addresses.
// That change is observed and not logged, because it follows from the logged state.
package allocate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Ranges for automatic assignment.
const (
	firstVNI  = 4096
	lastVNI   = 1<<24 - 1
	firstPort = cluster.FirstDynamicPort
	lastPort  = cluster.LastDynamicPort
)

// Plan returns the writes that assign missing addresses and ports, and the tasks that are ready
// for scheduling. It updates the ledger from v and adds the assignments to it.
func (l *ledger) Plan(v store.View) (todo reconcile.Todo, ready []store.Observation) {
	l.follow(v)
	l.refusals = l.refusals[:0]
	p := &planner{ledger: l, v: v, ingress: v.Ingress(), newSubnets: map[string]bool{}, waitReason: map[string]string{},
		guests: map[string]guests{}}
	p.networks()
	p.services()
	p.nodes()
	p.tasks()
	p.fullNetworks()
	return p.todo, p.ready
}

// refusal is an object that waits because something cannot be assigned.
type refusal struct{ kind, name, reason string }

type planner struct {
	*ledger
	v          store.View
	ingress    *cluster.Network
	newSubnets map[string]bool   // networks that get a subnet in this pass
	waitReason map[string]string // by network: why something waits for an address in it; becomes AllocErr
	onHosts    map[port]bool     // see hostPorts
	guests     map[string]guests // by network; see guestsOf
	todo       reconcile.Todo
	ready      []store.Observation
}

func (p *planner) networks() {
	var wait []*cluster.Network
	c := p.v.Cluster()
	for _, n := range p.v.Networks() {
		if n.Encrypted() && (c == nil || len(c.DataKeys) == 0) {
			continue // wait for package carotation to create the keys
		}
		if n.Plugin() != "" && !n.Leased.HasSubnets() {
			if n.Leased != nil && n.Leased.Err != n.AllocErr && !n.PendingDelete {
				c := *n
				c.AllocErr = n.Leased.Err
				p.updateNetwork(&c)
			}
			continue // wait for the IPAM plugin
		}
		if n.Overlay() && !n.PendingDelete && (!n.Subnet.IsValid() || n.Spec.IPv6Enabled && !n.Subnets().IPv6().Is6()) {
			wait = append(wait, n)
		}
	}
	slices.SortStableFunc(wait, func(a, b *cluster.Network) int {
		if a.Spec.Ingress != b.Spec.Ingress {
			if a.Spec.Ingress {
				return -1
			}
			return 1
		}
		return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ID, b.ID))
	})
	usedSubnets := cluster.UsedSubnets(p.v.Networks())
	vnis := maps.Clone(p.vnis)
	for _, n := range wait {
		c := *n
		err := p.subnets(&c, usedSubnets)
		c.AllocErr = ""
		if err != nil {
			c = *n
			c.AllocErr = err.Error()
		} else {
			p.newSubnets[c.ID] = true
			usedSubnets = append(usedSubnets, prefixes(&c)...)
			if c.VNI == 0 {
				c.VNI = freeVNI(vnis)
				vnis[c.VNI] = c.ID
			}
		}
		if !reflect.DeepEqual(c, *n) {
			p.updateNetwork(&c)
		}
	}
}

func (p *planner) updateNetwork(n *cluster.Network) {
	if n.AllocErr != "" && (n.Plugin() == "" || n.Leased.Err != "") { // otherwise the plugin has not answered yet
		p.refusals = append(p.refusals, refusal{"network", n.Spec.Name, n.AllocErr})
	}
	p.todo.Add(store.Networks.Update(n))
}

// fullNetworks writes to each network whether services wait for an address in it.
func (p *planner) fullNetworks() {
	for _, n := range p.v.Networks() {
		if n.Subnet.IsValid() && n.AllocErr != p.waitReason[n.ID] {
			c := *n
			c.AllocErr = p.waitReason[n.ID]
			p.updateNetwork(&c)
		}
	}
}

func freeVNI(vnis map[uint32]string) uint32 {
	for vni := uint32(firstVNI); vni < lastVNI; vni++ {
		if vnis[vni] == "" {
			return vni
		}
	}
	return 0
}

// services assigns ports and virtual IPs to services with a new spec or a renumbered network.
func (p *planner) services() {
	var wait []*cluster.Service
	for _, s := range p.fresh {
		wait = append(wait, s)
	}
	slices.SortFunc(wait, func(a, b *cluster.Service) int {
		return cmp.Or(cmp.Compare(a.SpecVersion, b.SpecVersion), cmp.Compare(a.ID, b.ID))
	})
	for _, s := range wait {
		c := *s
		mark := len(p.tentative)
		ready, err := p.service(&c)
		if err != nil || !ready {
			p.giveBack(mark)
			c = *s
		}
		switch {
		case err != nil:
			if c.AllocErr = err.Error(); c.AllocErr != s.AllocErr {
				p.refusals = append(p.refusals, refusal{"service", s.Spec.Name, c.AllocErr})
			}
		case ready:
			c.Allocated, c.AllocErr = s.SpecVersion, ""
			for _, pc := range c.Ports {
				if !cluster.HostPort(pc) {
					p.promise(&claim{portOf(pc), s.ID, c.Publishing.Where(pc)})
				}
			}
		}
		if c.Allocated != s.Allocated || c.AllocErr != s.AllocErr || !slices.Equal(c.VIPs, s.VIPs) {
			p.todo.Add(store.Services.Update(&c))
		}
	}
}

// service sets Ports, Publishing and VIPs. ready is false while one of the networks has no subnet.
func (p *planner) service(s *cluster.Service) (ready bool, err error) {
	needs, ready, err := p.networksOf(s.Spec, false)
	if err != nil || !ready {
		return false, err
	}
	if s.Publishing, err = cluster.PublishingIn(s.Options()); err != nil {
		return false, err
	}
	if s.Ports, err = p.published(s); err != nil {
		return false, err
	}
	oldVIPs := map[string]netip.Addr{}
	for _, vip := range s.VIPs {
		if !p.v.StaleAddr(vip.NetworkID, vip.Addr) {
			oldVIPs[vip.NetworkID] = vip.Addr
		}
	}
	options := s.Options()
	if err := options.Err(labels.IP); err != nil {
		return false, err
	}
	s.VIPs = nil
	for _, n := range needs {
		if n.subnetless {
			continue
		}
		vip := cluster.VIP{NetworkID: n.id}
		want := p.chosen(n.id, options.IP)
		switch {
		case cluster.DNSRR(s.Spec):
		case want.IsValid() && want != oldVIPs[n.id]:
			if vip.Addr, err = p.ask(p.v.Network(n.id), want); err != nil {
				return false, err
			}
		case oldVIPs[n.id].IsValid():
			vip.Addr = oldVIPs[n.id]
		default:
			var ok bool
			if vip.Addr, ok = p.give(n.id); !ok {
				return false, p.exhausted(n.id)
			}
		}
		s.VIPs = append(s.VIPs, vip)
	}
	return true, nil
}

// chosen returns the first of the requested addrs that is in the network, or zero if there is none. For an IPv6 address
// it returns the IPv4 address that is paired with it.
func (p *planner) chosen(networkID string, addrs []netip.Addr) netip.Addr {
	for _, a := range addrs {
		if p.pools[networkID].subnets.Contains(a) {
			if four := p.pools[networkID].four(a); four.IsValid() {
				return four
			}
			return a // refused later with the reason
		}
	}
	return netip.Addr{}
}

// ask assigns the address that a user has requested.
func (p *planner) ask(n *cluster.Network, a netip.Addr) (netip.Addr, error) {
	if err := p.checkAddress(n, &a); err != nil {
		return a, err
	}
	if n.Plugin() != "" && !p.pools[n.ID].inAutoRange(number(a)) {
		switch reason, known := n.Leased.Chosen[a]; {
		case reason != "":
			return a, errors.New(reason)
		case !known: // package lease finds the address in the service or task and asks the plugin; the new AllocErr wakes it
			p.waitReason[n.ID] = fmt.Sprintf("network %s: the plugin %s is asked for %s", n.Spec.Name, n.Plugin(), a)
			return a, errors.New(p.waitReason[n.ID])
		}
	}
	if !p.claim(n.ID, a) {
		return a, errs.Conflictf("Address already in use: %s in network %s (%s)", a, n.Spec.Name, n.Subnet)
	}
	return a, nil
}

// need is a network that the tasks of a service join.
type need struct {
	id         string
	aliases    []string
	subnetless bool // not an overlay network: each host creates it and assigns its addresses
}

// networksOf returns the networks of a service's tasks, with the ingress network first. routed
// means that the gateway sends requests to the tasks, for which the service needs no virtual IP.
func (p *planner) networksOf(spec *swarm.ServiceSpec, routed bool) (needs []need, ready bool, err error) {
	if cluster.IngressPorts(spec) {
		if p.ingress == nil {
			return nil, false, fmt.Errorf("service needs ingress network, but no ingress network is present")
		}
		needs = append(needs, need{id: p.ingress.ID})
	} else if p.ingress != nil && (routed || cluster.Shares(spec)) { // with skep.weight, tasks also serve another service's published ports
		needs = append(needs, need{id: p.ingress.ID})
	}
	for _, at := range spec.TaskTemplate.Networks {
		n := p.v.Network(at.Target)
		if n == nil {
			n = p.v.NetworkByName(at.Target)
		}
		switch {
		case n == nil && (at.Target == "host" || at.Target == "bridge" || at.Target == "none"):
			needs = append(needs, need{id: at.Target, aliases: at.Aliases, subnetless: true})
		case n == nil || n.PendingDelete: // removed at the same time as the service was created
			return nil, false, fmt.Errorf("network %s not found", at.Target)
		case !slices.ContainsFunc(needs, func(o need) bool { return o.id == n.ID }):
			needs = append(needs, need{id: n.ID, aliases: at.Aliases, subnetless: !n.Overlay()})
		}
	}
	for _, nd := range needs {
		if nd.subnetless || p.pools[nd.id] != nil {
			continue
		}
		return nil, false, p.subnetError(p.v.Network(nd.id))
	}
	return needs, true, nil
}

// subnetError returns why a network has no subnet, or nil if it is about to get one.
func (p *planner) subnetError(n *cluster.Network) error {
	if n.AllocErr == "" || p.newSubnets[n.ID] {
		return nil
	}
	return fmt.Errorf("network %s: %s", n.Spec.Name, n.AllocErr)
}

func exhausted(n *cluster.Network) error {
	switch {
	case n.Plugin() == "":
	case n.Leased.Err != "":
		return fmt.Errorf("network %s: %s", n.Spec.Name, n.Leased.Err)
	default: // as the network's AllocErr, this makes package lease request more; the count changes with each answer
		return fmt.Errorf("network %s: more addresses are needed than the %d that the plugin %s has given", n.Spec.Name, len(n.Leased.Addrs), n.Plugin())
	}
	err := fmt.Errorf("could not find an available IP: network %s (%s) has no free address left", n.Spec.Name, n.Subnet)
	if n.Spec.Ingress {
		return fmt.Errorf("%w; 'skep network renumber %s' can give it a larger subnet", err, n.Spec.Name)
	}
	return err
}

// awaitsPlugin reports whether err only means that the plugin has not answered yet.
func (p *planner) awaitsPlugin(n *cluster.Network, err error) bool {
	return n.Plugin() != "" && n.Leased.Err == "" && err.Error() == p.waitReason[n.ID]
}

// exhausted returns the error for a service or task that waits for a free address, and records it in waitReason.
func (p *planner) exhausted(networkID string) error {
	err := exhausted(p.v.Network(networkID))
	p.waitReason[networkID] = err.Error()
	return err
}

// nodes assigns an address in the ingress network to every ready node, and removes addresses in
// removed or renumbered networks.
func (p *planner) nodes() {
	for _, n := range p.v.Nodes() {
		lacksIngress := p.ingress != nil && n.Status.State == swarm.NodeStateReady && !n.Addrs[p.ingress.ID].IsValid()
		staleAddrs := 0
		for id, a := range n.Addrs {
			if p.v.StaleAddr(id, a) {
				staleAddrs++
			}
		}
		if !lacksIngress && staleAddrs == 0 {
			continue // nothing to do, as for most nodes
		}
		c := *n
		c.Addrs = maps.Clone(n.Addrs)
		maps.DeleteFunc(c.Addrs, p.v.StaleAddr)
		if lacksIngress {
			if a, ok := p.give(p.ingress.ID); ok {
				if c.Addrs == nil {
					c.Addrs = map[string]netip.Addr{}
				}
				c.Addrs[p.ingress.ID] = a
			}
		}
		if !maps.Equal(c.Addrs, n.Addrs) {
			p.todo.Add(store.Nodes.Update(&c))
		}
	}
}

// tasks assigns addresses to new tasks, and adds those that are ready for scheduling to p.ready.
func (p *planner) tasks() {
	var wait []*cluster.Task
	for _, t := range p.waiting {
		if t.Desired <= cluster.StateRunning {
			wait = append(wait, t)
		}
	}
	slices.SortStableFunc(wait, func(a, b *cluster.Task) int {
		return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ServiceID, b.ServiceID),
			cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.ID, b.ID))
	})
	for _, t := range wait {
		mark := len(p.tentative)
		at, ready, err := p.task(t)
		switch {
		case err != nil:
			p.giveBack(mark)
			if t.Status.Err != err.Error() {
				p.todo.Add(store.SetStatus(t.ID, cluster.Status{State: cluster.StateNew, Message: t.Status.Message, Err: err.Error()}))
			}
		case len(at) > 0:
			c := *t
			c.Networks = at
			p.todo.Add(store.UpdateTask(&c))
		case ready:
			p.ready = append(p.ready, store.Observation{TaskID: t.ID, Status: cluster.Status{
				State: cluster.StatePending, At: t.UpdatedAt, Message: "pending task scheduling",
			}})
		}
	}
}

// task returns the attachments to write to a new task, and whether it has all it needs. With ready false and no error,
// the task waits for its service or a network.
func (p *planner) task(t *cluster.Task) (at []cluster.Attachment, ready bool, err error) {
	if len(t.Networks) > 0 {
		return nil, true, nil // already assigned
	}
	if t.Attach != nil {
		return p.attach(t)
	}
	sv := p.v.SpecOf(t.ServiceID, t.SpecVersion)
	if sv == nil {
		return nil, false, nil
	}
	s := p.v.Service(t.ServiceID)
	if s != nil && t.SpecVersion == s.SpecVersion && s.Allocated != s.SpecVersion {
		if s.AllocErr != "" { // tasks show why their service waits
			err = errors.New(s.AllocErr)
		}
		return nil, false, err
	}
	needs, ready, err := p.networksOf(sv.Spec, s != nil && p.v.RoutedIn(s.Spec) != nil && !p.v.WithoutInterfaces(sv.Spec))
	if err != nil || !ready {
		return nil, false, err
	}
	var fixedAddrs []netip.Addr
	if cluster.DNSRR(sv.Spec) { // otherwise skep.ip names the virtual IPs of the service
		options := sv.Options()
		if err := options.Err(labels.IP); err != nil {
			return nil, false, err
		}
		fixedAddrs = options.IP
	}
	for _, n := range needs {
		a := cluster.Attachment{NetworkID: n.id, Aliases: n.aliases}
		if n.subnetless {
			at = append(at, a)
			continue
		}
		if want := p.chosen(n.id, fixedAddrs); want.IsValid() {
			if a.Addr, err = p.inherit(t, p.v.Network(n.id), want); err != nil {
				return nil, false, err
			}
		} else {
			var ok bool
			if a.Addr, ok = p.give(n.id); !ok {
				return nil, false, p.exhausted(n.id)
			}
		}
		at = append(at, a)
	}
	guest, err := p.guestAttachments(s, sv.Spec, at)
	return append(at, guest...), err == nil, err
}

// inherit assigns the fixed address (skep.ip) of a service with one replica to its next task t, once the previous task
// has ended or its node is down.
func (p *planner) inherit(t *cluster.Task, n *cluster.Network, a netip.Addr) (netip.Addr, error) {
	lostHolders := 0
	for _, o := range p.v.TasksOf(t.ServiceID) {
		if i := slices.IndexFunc(o.Networks, func(at cluster.Attachment) bool { return at.NetworkID == n.ID }); i >= 0 &&
			o.Networks[i].Addr == a && !o.Status.State.Terminal() && o.Desired > cluster.StateRunning && p.v.Node(o.NodeID).Down() {
			lostHolders++
		}
	}
	// The address is shared only if all its holders are replaced tasks on nodes that are down.
	if lostHolders == 0 || p.pools[n.ID].held[number(a)] > lostHolders {
		return p.ask(n, a)
	}
	p.pools[n.ID].take(a)
	p.tentative = append(p.tentative, addr{n.ID, a})
	return a, nil
}

// attach assigns an address to a container that is not part of a service.
func (p *planner) attach(t *cluster.Task) ([]cluster.Attachment, bool, error) {
	n := p.v.Network(t.Attach.NetworkID)
	if n == nil {
		return nil, false, fmt.Errorf("network %s not found", t.Attach.NetworkID)
	}
	if !n.Overlay() { // the host assigns the address
		return []cluster.Attachment{{NetworkID: n.ID}}, true, nil
	}
	if p.pools[n.ID] == nil {
		if p.subnetError(n) == nil {
			return nil, false, nil
		}
		return nil, false, errors.New(n.AllocErr) // without the network's name, which the client knows
	}
	a := t.Attach.Wanted
	if a.IsValid() {
		var err error
		if a, err = p.ask(n, a); err != nil && p.awaitsPlugin(n, err) {
			return nil, false, nil
		} else if err != nil {
			return nil, false, err
		}
	} else {
		var ok bool
		if a, ok = p.give(n.ID); !ok && n.Plugin() != "" && p.awaitsPlugin(n, p.exhausted(n.ID)) {
			return nil, false, nil
		} else if !ok {
			return nil, false, exhausted(n) // containers do not wait; the caller gets the error
		}
	}
	return []cluster.Attachment{{NetworkID: n.ID, Addr: a}}, true, nil
}

// checkAddress checks that a requested address can be used in n, and replaces an IPv6 address by the
// IPv4 address that belongs to it.
func (p *planner) checkAddress(n *cluster.Network, a *netip.Addr) error {
	requested, subnets := *a, n.Subnets()
	if *a = p.pools[n.ID].four(requested); !a.IsValid() && subnets.Contains(requested) {
		return fmt.Errorf("network %s: address %s has no corresponding IPv4 address: only the first addresses of %s are paired, in order, with those of %s", n.Spec.Name, requested, subnets.Of(requested), n.Subnet)
	}
	if in := subnets.Of(*a); in.IsValid() {
		if lo, hi := bounds(in); number(*a) != lo && number(*a) != hi {
			return nil
		}
	}
	return fmt.Errorf("network %s: no configured subnet contains IP address %s", n.Spec.Name, requested)
}
