package schedule

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// requirements is what the tasks of one version of a service require of a node.
type requirements struct {
	constraints []cluster.Constraint // with the same result for all nodes of a class
	ofOneNode   []cluster.Constraint // with a result for each node
	unreadable  bool                 // invalid constraints, which no node meets
	platforms   []swarm.Platform
	plugins     []swarm.PluginDescription
	cpu, mem    int64
	generic     map[string]int64
	gates       []string // rights that the node must allow
	ports       []hostPort
	maxReplicas int
	spread      []string // descriptors of the spread preferences
	volumes     []mount.Mount
	named       bool // the tasks have named volumes on their node
	anyNode     bool // drained and paused nodes can run the tasks too
	refs        int  // number of taskUsages that refer to it
}

type hostPort struct {
	proto network.IPProtocol
	port  uint32
}

func needOf(spec *swarm.ServiceSpec) *requirements {
	n := &requirements{}
	if spec == nil {
		return n
	}
	n.place(spec)
	n.anyNode = cluster.IsGateway(spec)
	r := cluster.ReservationsOf(spec)
	n.cpu, n.mem, n.generic = r.NanoCPUs, r.MemoryBytes, countGeneric(r.GenericResources)
	if spec.EndpointSpec != nil {
		for _, p := range spec.EndpointSpec.Ports {
			if cluster.HostPort(p) && p.PublishedPort != 0 {
				n.ports = append(n.ports, portOf(p))
			}
		}
	}
	n.volumes = cluster.VolumeMounts(spec.TaskTemplate.ContainerSpec)
	n.named = len(cluster.NamedVolumes(spec))+len(cluster.Copies(spec)) > 0
	n.plugins = pluginsOf(&spec.TaskTemplate)
	rights, err := cluster.RightsOf(&spec.TaskTemplate)
	n.gates, n.unreadable = rights.Permissions(), n.unreadable || err != nil
	return n
}

// place sets the constraints, platforms, replica limit and spread preferences from a spec.
func (n *requirements) place(spec *swarm.ServiceSpec) {
	cs, err := cluster.ParseConstraints(cluster.ConstraintsOf(spec))
	n.unreadable = err != nil
	for _, c := range cs {
		if c.OfOneNode() {
			n.ofOneNode = append(n.ofOneNode, c)
		} else {
			n.constraints = append(n.constraints, c)
		}
	}
	p := spec.TaskTemplate.Placement
	if p == nil {
		return
	}
	n.platforms, n.maxReplicas = p.Platforms, int(p.MaxReplicas)
	for _, pref := range p.Preferences {
		if pref.Spread != nil {
			n.spread = append(n.spread, pref.Spread.SpreadDescriptor)
		}
	}
}

func portOf(p swarm.PortConfig) hostPort {
	if p.Protocol == "" {
		return hostPort{network.TCP, p.PublishedPort}
	}
	return hostPort{p.Protocol, p.PublishedPort}
}

// pluginsOf returns the plugins that a node must have. Built-in drivers are left out.
func pluginsOf(t *swarm.TaskSpec) []swarm.PluginDescription {
	var out []swarm.PluginDescription
	if t.ContainerSpec != nil {
		for _, m := range t.ContainerSpec.Mounts {
			if m.Type != mount.TypeVolume || m.VolumeOptions == nil || m.VolumeOptions.DriverConfig == nil {
				continue
			}
			if d := m.VolumeOptions.DriverConfig.Name; d != "" && d != "local" {
				out = append(out, swarm.PluginDescription{Type: "Volume", Name: d})
			}
		}
	}
	if t.LogDriver != nil && t.LogDriver.Name != "" && t.LogDriver.Name != "none" {
		out = append(out, swarm.PluginDescription{Type: "Log", Name: t.LogDriver.Name})
	}
	return out
}

// obstacle is a reason why a node cannot run a task, in the order of the checks.
type obstacle int

const (
	none obstacle = iota
	unavailable
	resources
	plugin
	constraint
	platform
	forbidden
	tooOld
	portTaken
	replicas
	volumes
	obstacles // number of reasons
)

// classObstacle returns why no node of a class can run the task.
func (n *requirements) classObstacle(c *class) obstacle {
	node := c.like
	switch {
	case !node.Ready() && !(n.anyNode && node.Status.State == swarm.NodeStateReady):
		return unavailable
	case !hasPlugins(node, n.plugins):
		return plugin
	case n.unreadable || !cluster.MatchAll(n.constraints, node):
		return constraint
	case !onPlatform(node, n.platforms):
		return platform
	case cluster.MissingPermission(node.Description, n.gates) != "":
		return forbidden
	case node.TooOld():
		return tooOld
	}
	return none
}

// Suits reports whether a service could run on a node if that were active and had room.
func Suits(spec *swarm.ServiceSpec, node *cluster.Node) bool {
	active := *node
	active.Status.State = swarm.NodeStateReady

	n := needOf(spec)
	n.anyNode = true

	return n.classObstacle(&class{like: &active}) == none && cluster.MatchAll(n.ofOneNode, node)
}

// hostObstacle returns why one node cannot run the task although its class can. ofService is the number of the
// service's active tasks on the node.
func (n *requirements) hostObstacle(h *host, ofService int) obstacle {
	switch {
	case !h.hasRoom(n):
		return resources
	case len(n.ofOneNode) > 0 && !cluster.MatchAll(n.ofOneNode, h.node):
		return constraint
	case len(n.ports) > 0 && h.portsTaken(n.ports):
		return portTaken
	case n.maxReplicas > 0 && ofService >= n.maxReplicas:
		return replicas
	case len(n.volumes) > 0 && h.volumes.choose(h, n.volumes) == nil:
		return volumes
	}
	return none
}

// obstacleOn returns the first reason why a node cannot run the task, in Docker's order.
func (n *requirements) obstacleOn(h *host, ofService int) obstacle {
	ofClass, ofHost := n.classObstacle(h.class), n.hostObstacle(h, ofService)
	if ofClass == none || ofHost != none && ofHost < ofClass {
		return ofHost
	}
	return ofClass
}

func hasPlugins(node *cluster.Node, plugins []swarm.PluginDescription) bool {
	for _, want := range plugins {
		found, listed := false, false
		if node.Description != nil {
			for _, has := range node.Description.Engine.Plugins {
				listed = listed || has.Type == want.Type
				found = found || has.Type == want.Type && cluster.SamePlugin(has.Name, want.Name)
			}
		}
		if !found && (listed || want.Type != "Log") { // a node that lists no log drivers may have any
			return false
		}
	}
	return true
}

func onPlatform(node *cluster.Node, platforms []swarm.Platform) bool {
	if len(platforms) == 0 {
		return true
	}
	if node.Description == nil {
		return false
	}
	has := node.Description.Platform
	for _, p := range platforms {
		if (p.OS == "" || strings.EqualFold(p.OS, has.OS)) &&
			(p.Architecture == "" || arch(p.Architecture) == arch(has.Architecture)) {
			return true
		}
	}
	return false
}

// maxNames limits how many platforms a message names.
const maxNames = 8

// platformNames returns the distinct platforms as users write them.
func platformNames(all []swarm.Platform) string {
	var names []string
	for _, p := range all {
		name := cmp.Or(strings.ToLower(p.OS), "any") + "/" + cmp.Or(arch(p.Architecture), "any")
		if !slices.Contains(names, name) && name != "unknown/unknown" { // the platform of attestations
			names = append(names, name)
		}
	}
	slices.Sort(names)
	if len(names) > maxNames {
		names = append(names[:maxNames], "…")
	}
	return cmp.Or(strings.Join(names, ", "), "none that is known")
}

func platformsOf(hosts []*host) (all []swarm.Platform) {
	for _, h := range hosts {
		if h.node.Description != nil {
			all = append(all, h.node.Description.Platform)
		}
	}
	return all
}

func arch(a string) string {
	switch a = strings.ToLower(a); a {
	case "x86_64":
		return "amd64"
	case "aarch64":
		return "arm64"
	}
	return a
}
