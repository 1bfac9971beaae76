package sim

import (
	"fmt"
	"net/netip"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Invariants returns an error if the state violates one of the rules that always apply.
func Invariants(v store.View) error {
	for _, check := range []func(store.View) error{addresses, ports, uniqueSlots, hostPorts} {
		if err := check(v); err != nil {
			return err
		}
	}
	return nil
}

// held is an address in a network.
type held struct {
	network string
	addr    netip.Addr
}

// addresses checks that no address is used twice.
func addresses(v store.View) error {
	owners := map[held]string{}
	take := func(network string, a netip.Addr, owner string) error {
		if !a.IsValid() {
			return nil
		}
		k := held{network, a}
		if other := owners[k]; other != "" {
			return fmt.Errorf("%s and %s both hold %s in %s", other, owner, a, network)
		}
		owners[k] = owner
		if n := v.Network(network); n != nil && !n.Subnets().Contains(a) {
			return fmt.Errorf("%s holds %s, which is not in %s", owner, a, n.Subnet)
		}
		return nil
	}
	for _, n := range v.Networks() {
		if err := take(n.ID, n.Gateway, "gateway"); err != nil {
			return err
		}
	}
	for _, s := range v.Services() {
		for _, vip := range s.VIPs {
			if err := take(vip.NetworkID, vip.Addr, "service "+s.ID); err != nil {
				return err
			}
		}
	}
	for _, n := range v.Nodes() {
		for id, a := range n.Addrs {
			if err := take(id, a, "node "+n.ID); err != nil {
				return err
			}
		}
	}
	for _, t := range v.Tasks() {
		if t.Status.State.Terminal() {
			continue
		}
		for _, at := range t.Networks {
			if err := take(at.NetworkID, at.Addr, "task "+t.ID); err != nil {
				return err
			}
		}
	}
	return nil
}

// ports checks that no two services publish the same port.
func ports(v store.View) error {
	owners := map[string]string{}
	for _, s := range v.Services() {
		for _, p := range s.Ports {
			if cluster.HostPort(p) || p.PublishedPort == 0 {
				continue
			}
			k := fmt.Sprintf("%d/%s", p.PublishedPort, p.Protocol)
			if other := owners[k]; other != "" {
				return fmt.Errorf("services %s and %s both publish %s", other, s.ID, k)
			}
			owners[k] = s.ID
		}
	}
	return nil
}

// uniqueSlots checks that no slot has two active tasks of the same version. It skips services with the
// order start-first, where a task on a drained node waits for its successor, and removed services.
func uniqueSlots(v store.View) error {
	type key struct {
		service string
		place   cluster.SlotKey
		version uint64
		run     uint64
	}
	owners := map[key]string{}
	for _, t := range v.Tasks() {
		if t.Desired > cluster.StateRunning || t.Status.State.Terminal() || t.Attach != nil || startsFirst(v.Service(t.ServiceID)) {
			continue
		}
		k := key{t.ServiceID, t.Key(), t.SpecVersion, overlapping(v, t)}
		if other := owners[k]; other != "" {
			return fmt.Errorf("tasks %s and %s both have place %v of service %s", other, t.ID, t.Key(), t.ServiceID)
		}
		owners[k] = t.ID
	}
	return nil
}

// startsFirst reports whether a service has the update order start-first. It is also true for a removed service (nil).
func startsFirst(s *cluster.Service) bool {
	return s == nil || s.Spec.UpdateConfig != nil && s.Spec.UpdateConfig.Order == swarm.UpdateOrderStartFirst
}

// hostPorts checks that no two tasks use the same port of a node.
func hostPorts(v store.View) error {
	owners := map[string]string{}
	for _, t := range v.Tasks() {
		sv := v.SpecOf(t.ServiceID, t.SpecVersion)
		if !t.MayBeAlive() || t.Status.State <= cluster.StateReady && t.Desired != cluster.StateRunning || sv == nil || sv.Spec.EndpointSpec == nil {
			continue
		}
		for _, p := range sv.Spec.EndpointSpec.Ports {
			if !cluster.HostPort(p) || p.PublishedPort == 0 {
				continue
			}
			k := fmt.Sprintf("%s %d/%s", t.NodeID, p.PublishedPort, p.Protocol)
			if other := owners[k]; other != "" {
				return fmt.Errorf("tasks %s and %s both have port %s", other, t.ID, k)
			}
			owners[k] = t.ID
		}
	}
	return nil
}

// overlapping returns the run of a job's task if runs of the job may overlap, otherwise 0.
func overlapping(v store.View, t *cluster.Task) uint64 {
	if svc := v.Service(t.ServiceID); svc != nil && slot.ScheduleOf(svc).Overlaps() {
		return t.Iteration
	}
	return 0
}
