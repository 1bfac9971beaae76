package control

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Ingress returns the subnet of the ingress network, and which of its services do not serve there yet.
func (a *Swarm) Ingress(ctx context.Context) (skepapi.Renumbering, error) {
	return calls.Ask(ctx, a.calls, "ingress", none{}, a.ingress)
}

func (a *Swarm) ingress(context.Context, none) (skepapi.Renumbering, error) {
	return ingressStatus(a.store.View())
}

// RenumberIngress replaces the ingress network by one with another subnet. That is a single log entry: the loops of
// any leader then replace the addresses and tasks that are left in the removed network.
func (a *Swarm) RenumberIngress(ctx context.Context, r skepapi.RenumberRequest) (skepapi.Renumbering, error) {
	return calls.Ask(ctx, a.calls, "ingress.renumber", r, a.renumberIngress)
}

func (a *Swarm) renumberIngress(ctx context.Context, r skepapi.RenumberRequest) (skepapi.Renumbering, error) {
	v := a.store.View()
	out, err := ingressStatus(v)
	if err != nil {
		return out, err
	}
	old := v.Ingress()
	if out.To, err = nextIngressSubnet(v, old, r.Subnet); err != nil || out.To == out.From {
		return out, err
	}
	if err := checkRenumbering(v, old, out.To); err != nil || r.DryRun {
		return out, err
	}
	tombstone, spec := *old, *old.Spec
	tombstone.PendingDelete, spec.IPAMOptions = true, nil
	if r.Subnet.IsValid() {
		spec.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: r.Subnet}}}
	}
	successor := &cluster.Network{ID: ident.New(), Spec: &spec}
	if !r.Subnet.IsValid() { // the allocator's default may be smaller
		successor.Sizes = []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), out.To.Bits())}
	}
	return out, a.calls.Propose(ctx, store.Networks.Update(&tombstone), store.Networks.Create(successor))
}

func ingressStatus(v store.View) (skepapi.Renumbering, error) {
	ingress := v.Ingress()
	if ingress == nil {
		return skepapi.Renumbering{}, errs.NotFoundf("the swarm has no ingress network")
	}
	out := skepapi.Renumbering{From: ingress.Subnet, To: ingress.Subnet, Pending: map[string]string{}}
	isAttached := func(t *cluster.Task) bool { return t.Active() && t.AddrIn(ingress.ID).IsValid() }
	for _, s := range v.Services() {
		joins := cluster.IngressPorts(s.Spec) || cluster.Shares(s.Spec) || v.RoutedIn(s.Spec) != nil
		if cluster.Job(s.Spec) || !joins && !slices.ContainsFunc(v.TasksOf(s.ID), isAttached) {
			continue
		}
		out.Services = append(out.Services, s.Spec.Name)
		for _, replica := range slot.Places(v.TasksOf(s.ID)) {
			t := replica.Tasks[len(replica.Tasks)-1]
			// The restart policy may leave a task that failed in the new subnet without a successor.
			failed := (t.Status.State == cluster.StateFailed || t.Status.State == cluster.StateRejected) &&
				t.Desired != cluster.StateRemove && t.AddrIn(ingress.ID).IsValid()
			if failed || t.Desired <= cluster.StateRunning && (!t.Status.Serving || v.HasStaleAddr(t) || v.HasStaleVIP(s)) {
				out.Pending[s.Spec.Name] = cmp.Or(out.Pending[s.Spec.Name], t.Status.Err, s.AllocErr)
			}
		}
	}
	slices.Sort(out.Services)
	return out, nil
}

// nextIngressSubnet checks the requested subnet, or predicts the allocator's choice if it is zero. It returns the
// current subnet if that choice would be no better, so that repeating a request restarts no task.
func nextIngressSubnet(v store.View, n *cluster.Network, requested netip.Prefix) (netip.Prefix, error) {
	if requested.IsValid() {
		if requested == n.Subnet {
			return requested, nil
		}
		return requested, checkIngressSubnet(v, requested)
	}
	pools, bits := v.Cluster().AddressPools(false)
	next := cluster.ChooseLargeSubnet(pools, bits, cluster.UsedSubnets(v.Networks()), v.HostSubnets())
	switch current := riskOf(v, n.Subnet); {
	case next.IsValid() && riskOf(v, next) != overlapsHost &&
		(!isAutomatic(n) || riskOf(v, next) < current || next.Bits() < n.Subnet.Bits()):
		return next, nil
	case isAutomatic(n) && current != overlapsHost:
		return n.Subnet, nil
	}
	return next, errs.Conflictf("the address pools %v have no subnet that is free on all nodes: choose one with --subnet", pools)
}

// checkIngressSubnet refuses a subnet that is in use, or that would cut a node off.
func checkIngressSubnet(v store.View, subnet netip.Prefix) error {
	if a := subnet.Addr(); !a.Is4() || !a.IsGlobalUnicast() || subnet.Bits() < 8 || subnet.Bits() > 29 {
		return errs.Invalidf("%s is not an IPv4 subnet with a prefix of 8 to 29 bits", subnet)
	}
	if subnet != subnet.Masked() {
		return errs.Invalidf("%s is an address: its subnet is %s", subnet, subnet.Masked())
	}
	pools, bits := v.Cluster().AddressPools(false)
	inPool := slices.ContainsFunc(pools, func(pool netip.Prefix) bool { return within(subnet, pool) })
	for _, bridges := range []string{"172.16.0.0/12", "192.168.0.0/16"} {
		if !inPool && subnet.Overlaps(netip.MustParsePrefix(bridges)) { // nodes report only their subnets in the pools
			return errs.Conflictf("%s overlaps %s, where hosts have their bridges: choose a part of 10.0.0.0/8", subnet, bridges)
		}
	}
	// A wider route is accepted only if the pools have no room beside it: they may be a part that is reserved for the swarm.
	free := cluster.ChooseSubnet(pools, bits, nil, v.HostSubnets())
	hasRoom := free.IsValid() && riskOf(v, free) != overlapsHost
	for _, n := range v.Networks() {
		if overlap, ok := n.Subnets().Overlap([]netip.Prefix{subnet}); ok {
			return errs.Conflictf("%s overlaps %s of the network %s", subnet, overlap.Network, n.Spec.Name)
		}
	}
	for _, n := range v.Nodes() {
		covered := slices.ContainsFunc(n.HostSubnets, func(p netip.Prefix) bool { return within(p, subnet) || hasRoom && p.Overlaps(subnet) })
		if addr, _ := netip.ParseAddr(n.Status.Addr); covered || subnet.Contains(addr) || subnet.Contains(n.DataAddr) {
			return errs.Conflictf("%s overlaps an address, route or name server of node %s", subnet, n.Hostname())
		}
	}
	return nil
}

// checkRenumbering returns an error if a task in the ingress network might not start again in the subnet next.
func checkRenumbering(v store.View, n *cluster.Network, next netip.Prefix) error {
	if n.Plugin() != "" {
		return errs.Invalidf("network %s gets its subnet from the plugin %s", n.Spec.Name, n.Plugin())
	}
	room, _ := gateways.Addresses(v, &cluster.Network{Subnet: next})
	if _, used := gateways.Addresses(v, n); used > room {
		return errs.Conflictf("%s has %d addresses, but %d are in use: choose a larger --subnet", next, room, used)
	}
	for _, t := range v.TasksIn(n.ID) {
		s := v.Service(t.ServiceID)
		if s == nil || !t.Active() {
			continue
		}
		if s.Allocated != s.SpecVersion || s.Update != nil && s.Update.CompletedAt == nil {
			return errs.Conflictf("service %s has an unfinished update, which all its new tasks would get: "+
				"wait for it, or run 'skep service rollback %[1]s'", s.Spec.Name)
		}
		if node := v.Node(t.NodeID); node != nil && node.Paused() {
			return errs.Conflictf("node %s is paused, so its task of %s cannot restart: "+
				"run 'skep node update --availability active %[1]s'", node.Hostname(), s.Spec.Name)
		}
	}
	return nil
}

// risk says how likely a subnet is to hide other machines. Greater is worse.
type risk int

const (
	noKnownRisk   risk = iota
	usualInClouds      // at the start of the default pool, where Docker and skep 1.1.0 take their subnets
	overlapsHost
)

func riskOf(v store.View, subnet netip.Prefix) risk {
	pools, _ := v.Cluster().AddressPools(false)
	switch {
	case slices.ContainsFunc(v.HostSubnets(), subnet.Overlaps):
		return overlapsHost
	case slices.Contains(pools, cluster.DefaultPool()) && subnet.Overlaps(netip.MustParsePrefix("10.0.0.0/10")):
		return usualInClouds
	}
	return noKnownRisk
}

// isAutomatic reports whether the swarm has chosen the IPv4 subnet of a network.
func isAutomatic(n *cluster.Network) bool {
	o := n.Spec.IPAMOptions
	return n.Subnet.IsValid() && n.Plugin() == "" &&
		(o == nil || !slices.ContainsFunc(o.Configs, func(c swarm.IPAMConfig) bool { return c.Subnet.Addr().Is4() }))
}

// RenumberRestored returns the changes that move the automatic subnets of a restored swarm away from those that its
// new hosts may use. The networks keep their ids, so the changes must be applied before any loop or node sees them.
func RenumberRestored(v store.View) (changes []store.Change) {
	pools, bits := v.Cluster().AddressPools(false)
	used, hosts := cluster.UsedSubnets(v.Networks()), v.HostSubnets()
	networks := slices.Clone(v.Networks())
	if i := slices.Index(networks, v.Ingress()); i > 0 { // it is first, as in a new swarm
		networks[0], networks[i] = networks[i], networks[0]
	}
	for _, old := range networks {
		hasFixedAddr := func(s *cluster.Service) bool { return slices.ContainsFunc(s.Options().IP, old.Subnet.Contains) }
		if !isAutomatic(old) || old.PendingDelete || slices.ContainsFunc(v.Services(), hasFixedAddr) {
			continue
		}
		n := *old
		n.Subnet = cluster.ChooseSubnet(pools, old.Subnet.Bits(), used, hosts)
		if n.Spec.Ingress && len(n.Sizes)+len(n.More) == 0 {
			n.Subnet = cluster.ChooseLargeSubnet(pools, bits, used, hosts)
		}
		if n.Subnet.IsValid() && riskOf(v, n.Subnet) < riskOf(v, old.Subnet) {
			n.Gateway = n.Subnet.Addr().Next()
			used, changes = append(used, n.Subnet), append(changes, store.Networks.Update(&n))
		}
	}
	return changes
}
