package seal

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func (a *audit) networks() {
	for _, n := range a.v.Networks() {
		s := subject{audit: a, object: "network " + n.Spec.Name}
		if !n.PendingDelete {
			s = a.enter("network", n.Spec.Annotations)
		} else if stack := n.Spec.Labels[cluster.LabelStack]; a.seals[stack] != nil {
			a.usage[stack].networks++ // it keeps its subnet until its last task has ended
		}
		if !s.sealed() {
			continue
		}
		a.usage[s.stack].networks++
		s.privileges(confine.Labels(n.Spec.Labels))
		if !n.Overlay() || n.Spec.Ingress || n.Spec.ConfigFrom != nil {
			s.violates(Objects, "is not a plain overlay")
		}
		if a.seals[s.stack].ClosedCopy && !n.Spec.Internal {
			s.violates(Border, "is in an isolated copy, and must be internal")
		}
		ipam := cmp.Or(n.Spec.IPAMOptions, &swarm.IPAMOptions{})
		if len(ipam.Configs)+len(n.Sizes)+len(n.Reserved)+len(ipam.Driver.Options) > 0 || cmp.Or(ipam.Driver.Name, "default") != "default" {
			s.violates(Objects, "has a subnet or an IPAM driver of its own")
		}
		for _, key := range slices.Sorted(maps.Keys(cmp.Or(n.Spec.DriverConfiguration, &swarm.Driver{}).Options)) {
			if !slices.Contains(cluster.SealedNetworkOptions, key) {
				s.violates(Privileges, "has the option %s", key)
			}
		}
		for _, t := range a.v.TasksIn(n.ID) {
			if t.Attach != nil && !t.Status.State.Terminal() {
				s.violates(Objects, "cannot have the container %.12s, which is no task", t.Attach.ContainerID)
			}
		}
	}
}

func (a *audit) payloads() {
	check := func(kind string, o swarm.Annotations, size int) subject {
		s := a.enter(kind, o)
		if s.sealed() {
			s.privileges(confine.Labels(o.Labels))
			a.usage[s.stack].payloads++
			a.usage[s.stack].bytes += size + sizeOf(o.Labels)
		}
		return s
	}
	for _, o := range store.Secrets.List(a.v) {
		if s := check("secret", o.Spec.Annotations, len(o.Spec.Data)); s.sealed() && o.Spec.Driver != nil {
			s.violates(Privileges, "has a driver")
		}
	}
	for _, o := range store.Configs.List(a.v) {
		check("config", o.Spec.Annotations, len(o.Spec.Data))
	}
}

// volumes checks the volumes that have a name of a sealed stack. Nodes report theirs, so a write is never refused for
// them, but a new seal is.
func (a *audit) volumes() {
	for _, o := range store.Volumes.List(a.v) {
		if s := a.enter("volume", swarm.Annotations{Name: o.Spec.Name, Labels: o.Spec.Labels}); s.sealed() {
			s.violates(Objects, "is a cluster volume")
		}
	}
	for _, o := range store.LocalVolumes.List(a.v) {
		s := subject{a, "volume " + o.Name, a.seals.OwnerOf(o.Name)}
		if !s.sealed() {
			continue
		}
		for _, c := range o.Copies {
			if stack := cmp.Or(c.Labels[cluster.LabelStack], s.stack); stack != s.stack {
				s.violates(Names, "on %s has a name of the stack, but belongs to %s: see 'skep volume rename'", c.Hostname, stack)
			} else if c.External {
				s.violates(Privileges, "on %s has a driver or options", c.Hostname)
			}
		}
	}
}

func (a *audit) grants() {
	for _, g := range store.Grants.List(a.v) {
		for _, stack := range g.Stacks {
			s := subject{a, "access " + g.Name, stack}
			switch owner := a.seals.OwnerOf(stack); {
			case owner != "":
				s.violatesSealOf(owner, Names, "is for the stack %s, whose objects would have names of the sealed one", stack)
			case a.seals[stack] == nil || !g.Role.Includes(cluster.RoleOperate):
			case g.Role == cluster.RoleAdmin:
				s.violates(Clients, "may have at most the role operate")
			case len(g.HostPaths)+len(g.Devices) > 0:
				s.violates(Clients, "cannot have host paths or devices")
			case !a.seals.Mark(g.ClientRights).Confined:
				s.violates(Clients, "cannot also be for a label or for a stack that is not sealed")
			}
		}
	}
}
