package schedule

import (
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestReservationsAreKeptAndFreedOnDeath(t *testing.T) {
	g := newStage(t)
	g.node("a") // 4 CPUs
	g.service("web", reserve(1e9, 0))
	ids := g.pending("web", 6)
	g.schedule()
	g.want("web", map[string]int{"a": 4})
	if got := g.errOf(ids[5]); got != "no suitable node (insufficient resources on 1 node)" {
		t.Errorf("%q", got)
	}
	c := *g.s.View().Task(ids[0]) // should stop, but still exists
	c.Desired = cluster.StateShutdown
	g.apply(store.UpdateTask(&c))
	if g.schedule(); g.placed("web")["a"] != 3 {
		t.Error("the resources of a stopping task were reassigned")
	}
	g.end(ids[0], cluster.StateShutdown)
	g.schedule()
	g.want("web", map[string]int{"a": 4})
}

func TestGenericResources(t *testing.T) {
	g := newStage(t)
	gpu := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{GenericResources: []swarm.GenericResource{
			{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: "gpu", Value: 2}},
		}}}
	}
	g.node("none")
	g.node("named", func(n *cluster.Node) {
		for _, v := range []string{"u1", "u2", "u3"} {
			n.Description.Resources.GenericResources = append(n.Description.Resources.GenericResources,
				swarm.GenericResource{NamedResourceSpec: &swarm.NamedGenericResource{Kind: "gpu", Value: v}})
		}
	})
	g.node("discrete", func(n *cluster.Node) {
		n.Description.Resources.GenericResources = []swarm.GenericResource{
			{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: "gpu", Value: 4}},
		}
	})
	g.service("train", gpu)
	g.pending("train", 5)
	g.schedule()
	g.want("train", map[string]int{"named": 1, "discrete": 2})
}

// TestNamedResourcesHaveOneOwner: named generic resources belong to one task until it has ended, also if
// its node was fixed before.
func TestNamedResourcesHaveOneOwner(t *testing.T) {
	g := newStage(t)
	g.node("n", func(n *cluster.Node) {
		for _, v := range []string{"u1", "u2", "u3"} {
			n.Description.Resources.GenericResources = append(n.Description.Resources.GenericResources,
				swarm.GenericResource{NamedResourceSpec: &swarm.NamedGenericResource{Kind: "gpu", Value: v}})
		}
		n.Description.Resources.GenericResources = append(n.Description.Resources.GenericResources,
			swarm.GenericResource{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: "ssd", Value: 4}})
	})
	one := func(kind string, n int64) swarm.GenericResource {
		return swarm.GenericResource{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: kind, Value: n}}
	}
	g.service("train", func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{GenericResources: []swarm.GenericResource{one("ssd", 1), one("gpu", 1)}}}
	})
	ids := g.pending("train", 4)
	for _, id := range ids[:2] { // as a global service's
		c := *g.s.View().Task(id)
		c.NodeID = "n"
		g.apply(store.UpdateTask(&c))
	}
	has := func(want ...string) {
		t.Helper()
		var got []string
		for _, task := range g.s.View().Tasks() {
			if len(task.Generic) == 0 || task.Status.State > cluster.StateRunning {
				continue
			}
			if len(task.Generic) != 2 || task.Generic[1].DiscreteResourceSpec == nil || task.Generic[1].DiscreteResourceSpec.Value != 1 {
				t.Fatalf("generic resources of a task = %+v, want one named and one discrete", task.Generic)
			}
			got = append(got, task.Generic[0].NamedResourceSpec.Value)
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("tasks have %q, want %q", got, want)
		}
	}
	g.schedule()
	has("u1", "u2", "u3")
	var second string
	for _, task := range g.s.View().Tasks() {
		if len(task.Generic) > 0 && task.Generic[0].NamedResourceSpec.Value == "u2" {
			second = task.ID
		}
	}
	g.end(second, cluster.StateFailed)
	has("u1", "u3")
	g.schedule()
	has("u1", "u2", "u3")
}

func TestPlatforms(t *testing.T) {
	g := newStage(t)
	g.node("amd")
	g.node("arm", func(n *cluster.Node) { n.Description.Platform.Architecture = "aarch64" })
	g.service("web", placement(swarm.Placement{Platforms: []swarm.Platform{{Architecture: "arm64", OS: "linux"}}}))
	g.service("win", placement(swarm.Placement{Platforms: []swarm.Platform{{Architecture: "amd64", OS: "windows"}}}))
	g.service("amd", placement(swarm.Placement{Platforms: []swarm.Platform{{Architecture: "amd64", OS: "linux"}}}))
	g.pending("web", 2)
	g.pending("amd", 2)
	id := g.pending("win", 1)[0]
	g.schedule()
	g.want("web", map[string]int{"arm": 2})
	g.want("amd", map[string]int{"amd": 2})
	if got := g.errOf(id); got != "no suitable node (unsupported platform on 2 nodes: the image is for windows/amd64, not for linux/amd64, linux/arm64)" {
		t.Errorf("%q", got)
	}
}

func TestOneHostPortPerNode(t *testing.T) {
	port := func(proto string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) {
			s.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{
				{TargetPort: 80, PublishedPort: 80, Protocol: swarm.PortConfig{}.Protocol, PublishMode: swarm.PortConfigPublishModeHost},
			}}
			if proto == "udp" {
				s.EndpointSpec.Ports[0].Protocol = "udp"
			}
		}
	}
	g := newStage(t)
	g.node("a")
	g.node("b")
	g.service("web", port("tcp"))
	g.service("dns", port("udp"))
	g.service("also", port("tcp"))
	ids := g.pending("web", 3)
	g.schedule()
	g.want("web", map[string]int{"a": 1, "b": 1})
	if got := g.errOf(ids[2]); got != "no suitable node (host-mode port already in use on 2 nodes)" {
		t.Errorf("%q", got)
	}
	g.pending("dns", 2)
	g.pending("also", 1)
	g.schedule()
	g.want("dns", map[string]int{"a": 1, "b": 1}) // UDP is another port
	g.want("also", map[string]int{})
}

func TestMaxReplicasANode(t *testing.T) {
	g := newStage(t)
	g.node("a")
	g.node("b")
	g.service("web", placement(swarm.Placement{MaxReplicas: 2}))
	ids := g.pending("web", 5)
	g.schedule()
	g.want("web", map[string]int{"a": 2, "b": 2})
	if got := g.errOf(ids[4]); got != "no suitable node (max replicas per node limit exceed)" {
		t.Errorf("%q", got)
	}
}

func TestMissingPlugins(t *testing.T) {
	g := newStage(t)
	g.node("a")
	g.node("b", func(n *cluster.Node) {
		n.Description.Engine.Plugins = []swarm.PluginDescription{{Type: "Log", Name: "json-file"}}
	})
	driver := func(name string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { s.TaskTemplate.LogDriver = &swarm.Driver{Name: name} }
	}
	g.service("lb", driver("bogus"), placement(swarm.Placement{Constraints: []string{"node.hostname==b"}}))
	g.service("ok", driver("json-file"))
	id := g.pending("lb", 1)[0]
	g.pending("ok", 2)
	g.schedule()
	g.want("ok", map[string]int{"a": 1, "b": 1})
	if got := g.errOf(id); got != "no suitable node (missing plugin on 1 node; scheduling constraints not satisfied on 1 node)" {
		t.Errorf("%q", got)
	}
}

func TestConstraintsOfOneNode(t *testing.T) {
	g := newStage(t)
	g.node("a", func(n *cluster.Node) { n.Status.Addr = "10.0.0.1" })
	g.node("b", func(n *cluster.Node) { n.Status.Addr = "10.0.1.2" })
	for c, want := range map[string]string{
		"node.id==a": "a", "node.hostname!=a": "b", "node.ip==10.0.1.0/24": "b", "node.ip!=10.0.1.2": "a",
		"node.hostname==B": "b",
	} {
		g.service(c, placement(swarm.Placement{Constraints: []string{c}}))
		g.pending(c, 3)
		g.schedule()
		g.want(c, map[string]int{want: 3})
	}
}

// TestPrivilegedTasksNeedNodePermission: tasks with additional rights only run on nodes that allow them.
func TestPrivilegedTasksNeedNodePermission(t *testing.T) {
	g := newStage(t)
	allows := func(words string) func(*cluster.Node) {
		return func(n *cluster.Node) { n.Description.Engine.Labels = map[string]string{labels.Allow: words} }
	}
	g.node("none")
	g.node("devices", allows("devices"))
	g.node("all", allows("privileged,devices,host"))
	asks := func(labels map[string]string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "a", Labels: labels}
		}
	}
	g.service("vpn", asks(map[string]string{labels.Devices: "/dev/net/tun"}))
	g.service("agent", asks(map[string]string{labels.Privileged: "true", labels.PID: "host"}))
	g.pending("vpn", 4)
	g.pending("agent", 2)
	g.schedule()
	g.want("vpn", map[string]int{"devices": 2, "all": 2})
	g.want("agent", map[string]int{"all": 2})
	shut := *g.s.View().Node("all")
	shut.Description = &swarm.NodeDescription{Hostname: "all", Resources: shut.Description.Resources}
	g.apply(store.Nodes.Update(&shut))
	ids := g.pending("agent", 1)
	g.schedule()
	if got := g.s.View().Task(ids[0]).Status.Err; got != "no suitable node (3 nodes do not allow it (skep.allow))" {
		t.Errorf("pending reason = %q, want it to name skep.allow", got)
	}
}
