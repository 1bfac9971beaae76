package assign

import (
	"fmt"
	"net/netip"
	"reflect"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// allSeals is the key in Planner.nets of the items about sealed stacks. Every node gets them, if there is such a stack.
const allSeals = "seals"

// sealsDiffer reports whether a seal was added, changed or removed. Most changes of a stack's record leave it alone.
func sealsDiffer(old, current store.View) bool {
	written, deleted := store.Diff(store.Stacks.List(old), store.Stacks.List(current), func(s *cluster.Stack) string { return s.Name })
	sealIn := func(v store.View, stack string) *cluster.Seal {
		if s := store.Stacks.Get(v, stack); s != nil {
			return s.Seal
		}
		return nil
	}
	for _, s := range append(written, deleted...) {
		if !reflect.DeepEqual(sealIn(old, s.Name), sealIn(current, s.Name)) {
			return true
		}
	}
	return false
}

// sealedStackOf returns the name of the sealed stack of the tasks with a spec, or "". If their service or that of their
// hook was removed, the name in the spec decides.
func sealedStackOf(v store.View, spec *cluster.ServiceSpecVersion) string {
	s := v.Service(spec.ServiceID)
	if record := v.SealedStackOf(s); record != nil {
		return record.Name
	}
	if s == nil || s.HookOf != nil && v.Service(s.HookOf.Service) == nil {
		return v.Seals().OwnerOf(spec.Spec.Name)
	}
	return ""
}

// withSealedGrace returns a template whose stop grace period fits a seal. That of a task from before the seal may not.
func withSealedGrace(t *swarm.TaskSpec) *swarm.TaskSpec {
	if c := t.ContainerSpec; c == nil || c.StopGracePeriod == nil || *c.StopGracePeriod <= cluster.SealGrace {
		return t
	}
	template, container := *t, *t.ContainerSpec
	template.ContainerSpec, container.StopGracePeriod = &container, new(cluster.SealGrace)
	return &template
}

// seals computes the items about sealed stacks.
func (w *planning) seals() {
	all := w.v.Seals()
	if len(all) == 0 {
		delete(w.nets, allSeals)
		return
	}
	set := w.set(w.nets, allSeals)
	for stack, seal := range all {
		put(set, key{nodeapi.ItemSeal, stack}, sealInputs{seal}, w.body(func() any { return seal }))
	}
	b := border(w.v)
	put(set, key{nodeapi.ItemBorder, nodeapi.BorderID}, borderInputs(fmt.Sprint(*b)), w.body(func() any { return b }))
	set.sweep()
}

// border returns the addresses of the nodes. On a node without the gateway, another program may have the gateway's ports.
func border(v store.View) *nodeapi.Border {
	var b nodeapi.Border
	hasGateway := map[string]bool{}
	if g := v.Gateway(); g != nil {
		settings, _ := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // package control has checked them
		b.GatewayPorts = settings.Ports()
		for _, t := range v.TasksOf(g.ID) {
			hasGateway[t.NodeID] = hasGateway[t.NodeID] || t.MayBeAlive() && t.Status.State >= cluster.StateRunning
		}
	}
	var nodes, gateways []netip.Addr
	for _, n := range v.Nodes() {
		nodes = append(nodes, n.KnownAddrs()...)
		if hasGateway[n.ID] {
			gateways = append(gateways, n.KnownAddrs()...)
		}
	}
	b.Nodes, b.Gateways = cluster.SortedAddrs(nodes), cluster.SortedAddrs(gateways)
	for _, d := range serviceDoors(v) {
		if s := store.DoorService(v, d); s != nil {
			if b.Targets == nil {
				b.Targets = map[string]nodeapi.DoorTarget{}
			}
			b.Targets[d.Target()] = store.TargetOf(v, s, d.NetworkID)
		}
	}
	return &b
}

// serviceDoors returns the doors to services in all seals.
func serviceDoors(v store.View) (all []cluster.Door) {
	for _, seal := range v.Seals() {
		for _, d := range seal.Doors {
			if d.ServiceID != "" {
				all = append(all, d)
			}
		}
	}
	return all
}
