package assign

import (
	"cmp"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// changed has the networks and nodes whose items may have changed.
type changed struct {
	nets, nodes map[string]bool
	hosts       bool // an attribute of any node
	routes      bool // any service, the maintenance of a stack, or a secret for the gateway
	files       bool // the files of the gateway
	seals       bool // a seal, or what nodeapi.Border is computed from
}

// since returns what must be computed again. With 100,000 tasks, most of the time of a complete
// pass would be spent on unchanged items.
func (p *Planner) since(v store.View) changed {
	c := changed{nets: map[string]bool{}, nodes: map[string]bool{}}
	tasks, tasksKnown := v.TasksSince(p.last)
	services, servicesKnown := v.ServicesSince(p.last)
	// Everything is computed again if the store cannot list the changes, or a change may concern every node.
	if !tasksKnown || !servicesKnown || v.Cluster() != p.last.Cluster() || p.affectsAllNodes(v) || sealsDiffer(p.last, v) {
		c.markAll(p, v)
		return c
	}
	c.routes = len(services) > 0 || maintenanceDiffers(p.last, v)
	written, deleted := store.Diff(store.GatewayFiles.List(p.last), store.GatewayFiles.List(v), func(f *cluster.GatewayFile) string { return f.ID })
	c.files = len(written)+len(deleted) > 0
	gateway := v.Gateway()
	c.seals = gateway != p.last.Gateway()
	behindDoor := map[string]bool{}
	for _, d := range serviceDoors(v) {
		behindDoor[d.ServiceID] = true
		c.seals = c.seals || v.Service(d.ServiceID) != p.last.Service(d.ServiceID)
	}
	for _, m := range tasks {
		c.task(m.Old)
		c.task(m.New)
		if t := cmp.Or(m.New, m.Old); t != nil && (behindDoor[t.ServiceID] || gateway != nil && t.ServiceID == gateway.ID) {
			c.seals = true
		}
	}
	nodes, deletedNodes := store.Diff(p.last.Nodes(), v.Nodes(), func(n *cluster.Node) string { return n.ID })
	c.hosts = len(nodes)+len(deletedNodes) > 0
	c.seals = c.seals || c.hosts
	for _, n := range append(nodes, deletedNodes...) {
		c.nodes[n.ID] = true
		for _, id := range p.networksByNode[n.ID] {
			c.nets[id] = true
		}
		for id := range n.Addrs {
			c.nets[id] = true
		}
		for _, t := range v.TasksOn(n.ID) {
			c.task(t)
		}
	}
	// A node that a volume has left need not be marked: no task there uses the volume.
	volumes, deletedVolumes := store.Diff(store.Volumes.List(p.last), store.Volumes.List(v), func(o *cluster.Volume) string { return o.ID })
	for _, m := range services {
		c.service(m.Old, m.New, v)
	}
	for _, vols := range [][]*cluster.Volume{volumes, deletedVolumes} {
		for _, o := range vols {
			for _, at := range o.Published {
				c.nodes[at.NodeID] = true
			}
		}
	}
	local, deletedLocal := store.Diff(store.LocalVolumes.List(p.last), store.LocalVolumes.List(v), func(o *cluster.LocalVolume) string { return o.Name })
	for _, o := range append(local, deletedLocal...) {
		for _, version := range []*cluster.LocalVolume{o, p.last.LocalVolume(o.Name)} {
			if version != nil && v.Node(version.Home) != nil {
				c.nodes[version.Home] = true
			}
		}
	}
	c.adoptedStacks(p.last, v)
	// A delayed stop can be released without a change in the store.
	for id := range p.held {
		c.nodes[id] = true
	}
	return c
}

// affectsAllNodes reports whether something has changed that affects all nodes. New secrets and
// configs do not, because nothing refers to them yet, except secrets with certificates of registries or of the gateway,
// which nodes get without a reference.
func (p *Planner) affectsAllNodes(v store.View) bool {
	nets, deletedNets := store.Diff(p.last.Networks(), v.Networks(), func(n *cluster.Network) string { return n.ID })
	if len(nets)+len(deletedNets) > 0 {
		return true
	}
	secrets, deletedSecrets := store.Diff(store.Secrets.List(p.last), store.Secrets.List(v), func(s *cluster.Secret) string { return s.ID })
	for _, s := range secrets {
		if store.Secrets.Get(p.last, s.ID) != nil || len(s.Registries()) > 0 || s.GatewayCertificate() {
			return true
		}
	}
	configs, deletedConfigs := store.Diff(store.Configs.List(p.last), store.Configs.List(v), func(c *cluster.Config) string { return c.ID })
	for _, c := range configs {
		if store.Configs.Get(p.last, c.ID) != nil {
			return true
		}
	}
	return len(deletedSecrets)+len(deletedConfigs) > 0
}

// markAll marks all networks and nodes as changed: those in v, and those that only the planner still has, so that
// their items are removed.
func (c *changed) markAll(p *Planner, v store.View) {
	c.hosts, c.routes, c.files, c.seals = true, true, true, true
	for _, n := range v.Networks() {
		c.nets[n.ID] = true
	}
	for id := range p.nets {
		c.nets[id] = true
	}
	for id := range p.nodesByNetwork {
		c.nets[id] = true
	}
	for _, n := range v.Nodes() {
		c.nodes[n.ID] = true
	}
	for id := range p.nodes {
		c.nodes[id] = true
	}
}

// adoptedStacks adds the services of each stack that has got its first revision or lost its last: they keep other data by
// default.
func (c *changed) adoptedStacks(last, v store.View) {
	hasRevision := func(v store.View, name string) bool {
		return cmp.Or(store.Stacks.Get(v, name), &cluster.Stack{}).Revision > 0
	}

	written, deleted := store.Diff(store.Stacks.List(last), store.Stacks.List(v), func(s *cluster.Stack) string { return s.Name })
	for _, stack := range append(written, deleted...) {
		if hasRevision(last, stack.Name) == hasRevision(v, stack.Name) {
			continue
		}

		for _, s := range v.Services() {
			if s.Spec.Labels[cluster.LabelStack] == stack.Name {
				c.service(nil, s, v)
			}
		}
	}
}

// task adds the nodes and networks that depend on a task, before or after its change.
func (c *changed) task(t *cluster.Task) {
	if t == nil {
		return
	}
	if t.NodeID != "" {
		c.nodes[t.NodeID] = true
	}
	for i := range t.Networks {
		c.nets[t.Networks[i].NetworkID] = true
	}
}

// service adds what depends on a service: its networks, and the nodes of its tasks, whose items
// contain its name and registry credentials.
func (c *changed) service(old, current *cluster.Service, v store.View) {
	for _, s := range []*cluster.Service{old, current} {
		if s != nil {
			for _, vip := range s.VIPs {
				c.nets[vip.NetworkID] = true
			}
		}
	}
	// The items of its tasks stay the same if neither the spec nor the registry credentials have changed.
	if old != nil && current != nil && old.SpecVersion == current.SpecVersion &&
		old.RegistryAuth == current.RegistryAuth && old.PreviousAuth == current.PreviousAuth {
		return
	}
	for _, s := range []*cluster.Service{old, current} {
		if s != nil {
			for _, t := range v.TasksOf(s.ID) {
				c.task(t)
			}
			return
		}
	}
}
