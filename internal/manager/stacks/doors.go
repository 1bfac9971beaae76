package stacks

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// changedDoors returns the doors of a seal after a request. A door that is added again leads to the service that has its
// name now.
func changedDoors(v store.View, old []cluster.Door, r sealCall) ([]cluster.Door, error) {
	if n := len(r.Add.Doors) + len(r.Remove.Doors); n > maxSealChanges {
		return nil, errs.Invalidf("a list of a seal cannot have %d changes", n)
	}
	doors := slices.Clone(old)
	for _, d := range r.Remove.Doors {
		if !slices.ContainsFunc(old, d.Same) {
			return nil, errs.NotFoundf("the seal does not have %.255s", d)
		}
		doors = slices.DeleteFunc(doors, d.Same)
	}
	for _, d := range r.Add.Doors {
		at := slices.IndexFunc(doors, d.Same)
		if at >= 0 && store.DoorService(v, doors[at]) != nil { // the seal has this door, and it still leads to its service
			continue
		}
		d, err := bindDoor(v, r.Stack, d)
		if err != nil {
			return nil, err
		}
		doors = append(slices.DeleteFunc(doors, d.Same), d)
	}
	return doors, nil
}

// bindDoor returns a door with the ids of its service and network. Of several networks it takes one that the stack is in
// already, or else the one with the fewest services.
func bindDoor(v store.View, stack string, d cluster.Door) (cluster.Door, error) {
	if d.ServiceID, d.NetworkID = "", ""; d.Service == "" { // a door to an address has no ids
		return d, nil
	}
	s := v.ServiceByName(d.Service)
	switch {
	case s == nil || s.Spec.Name != d.Service:
		return d, errs.NotFoundf("service %.255s not found: write its full name, as 'skep service ls' shows it", d.Service)
	case strings.HasPrefix(d.Service, stack+"_"):
		return d, errs.Invalidf("the service %s is inside the stack %s, which reaches it already", d.Service, stack)
	}
	networks := slices.DeleteFunc(slices.Clone(v.Networks()), func(n *cluster.Network) bool {
		return !n.Overlay() || n.Spec.Ingress || n.PendingDelete || !store.Joins(s.Spec, n)
	})
	if len(networks) == 0 {
		return d, errs.Invalidf("the service %s is in no overlay network, so no sealed stack can connect to it", d.Service)
	}
	members := func(n *cluster.Network, services []*cluster.Service) int {
		return len(slices.DeleteFunc(slices.Clone(services), func(s *cluster.Service) bool { return !store.Joins(s.Spec, n) }))
	}
	own := store.ServicesOf(v, stack)
	d.ServiceID, d.NetworkID = s.ID, slices.MinFunc(networks, func(a, b *cluster.Network) int {
		return cmp.Or(members(b, own)-members(a, own), members(a, v.Services())-members(b, v.Services()), cmp.Compare(a.Spec.Name, b.Spec.Name))
	}).ID
	return d, nil
}

// lacksDoor reports whether a task should run, but has no address in the network of one of the seal's doors. A task that
// still awaits its addresses does not count.
func lacksDoor(v store.View, seal *cluster.Seal, t *cluster.Task) bool {
	version := v.SpecOf(t.ServiceID, t.SpecVersion)
	return t.Active() && version != nil && slices.ContainsFunc(store.GuestNetworks(v, seal, version.Spec), t.Lacks)
}

// withoutDoorNetworks returns the networks of a spec without those that doors replace. seal may be nil.
func withoutDoorNetworks(seal *cluster.Seal, spec *swarm.ServiceSpec) []swarm.NetworkAttachmentConfig {
	return slices.DeleteFunc(slices.Clone(spec.TaskTemplate.Networks), func(at swarm.NetworkAttachmentConfig) bool {
		return slices.Contains(seal.DoorNetworks(), at.Target)
	})
}

// closedDoors returns the doors of a seal that no longer lead to their service.
func closedDoors(v store.View, seal *cluster.Seal) []cluster.Door {
	return slices.DeleteFunc(slices.Clone(seal.Doors), func(d cluster.Door) bool {
		return d.Service == "" || store.DoorService(v, d) != nil
	})
}

// sealWarnings returns what an admin should know about the seal of a stack.
func sealWarnings(v store.View, stack string, seal *cluster.Seal) (all []string) {
	for _, p := range seal.Addresses {
		if at := slices.IndexFunc(v.Nodes(), func(n *cluster.Node) bool { return n.HasAddrIn(p) }); at >= 0 {
			all = append(all, fmt.Sprintf("--address %s opens every port of the node %s, also those of the swarm. Open only what the stack "+
				"needs with --service NAME:PORT or --address HOST:PORT, and then use --address-rm %[1]s", p, v.Nodes()[at].Hostname()))
		}
	}
	for _, d := range closedDoors(v, seal) {
		all = append(all, fmt.Sprintf("the allowed connection to %s is closed, because that service was removed or has left its network. To open it to "+
			"the service that has this name now, run '%s'", d, advice.OpenCommand(stack, d)))
	}
	for _, id := range seal.DoorNetworks() {
		n := v.Network(id)
		joins := func(s *cluster.Service) bool { return store.Joins(s.Spec, n) }
		if n != nil && slices.ContainsFunc(store.ServicesOf(v, stack), joins) {
			all = append(all, fmt.Sprintf("an allowed connection replaces the network %s in the services of the stack. Remove that network from its Compose "+
				"file before the next deploy", n.Spec.Name))
		}
	}
	routes := v.Routes()
	for _, id := range slices.Sorted(maps.Keys(routes)) {
		spec := v.Service(id).Spec
		if p, admitted := store.RangeOfTasks(v, routes[id]); admitted && spec.Labels[cluster.LabelStack] != stack {
			all = append(all, fmt.Sprintf("its tasks pass the allow list of service %s, since %s has addresses of nodes: narrow that range",
				spec.Name, p))
		}
	}
	return all
}

// doorWarnings returns a warning for each door of another stack that closes if a stack is removed. They name no stack
// that is outside of rights.
func doorWarnings(v store.View, stack string, rights *cluster.ClientRights) (all []string) {
	seals := v.Seals()
	for _, guest := range slices.Sorted(maps.Keys(seals)) {
		for _, d := range seals[guest].Doors {
			if s := store.DoorService(v, d); s == nil || s.Spec.Labels[cluster.LabelStack] != stack {
				continue
			}

			if rights.HasStack(guest) {
				all = append(all, fmt.Sprintf("the stack %s loses its connection to %s. After the next deploy, an admin opens it again with '%s'",
					guest, d, advice.OpenCommand(guest, d)))
			} else {
				all = append(all, fmt.Sprintf("another stack loses its connection to %s. After the next deploy, an admin has to open it again", d))
			}
		}
	}

	return all
}
