package schedule

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func shelf(zone string, most int64) func(*cluster.Node) {
	return func(n *cluster.Node) {
		n.Description.CSIInfo = []swarm.NodeCSIInfo{{PluginName: "shelf", NodeID: n.ID, MaxVolumesPerNode: most, AccessibleTopology: &swarm.Topology{Segments: map[string]string{"zone": zone}}}}
	}
}

func (g *stage) volume(name, group string, scope volume.Scope, sharing volume.SharingMode, zones ...string) {
	g.t.Helper()
	info := &volume.Info{VolumeID: name}
	for _, z := range zones {
		info.AccessibleTopology = append(info.AccessibleTopology, volume.Topology{Segments: map[string]string{"zone": z}})
	}
	g.apply(store.Volumes.Create(&cluster.Volume{ID: "id-" + name, Info: info, Spec: &volume.CreateRequest{Name: name, Driver: "shelf", ClusterVolumeSpec: &volume.ClusterVolumeSpec{
		Group: group, Availability: volume.AvailabilityActive, AccessMode: &volume.AccessMode{Scope: scope, Sharing: sharing, MountVolume: &volume.TypeMount{}},
	}}}))
}

func with(source string, readOnly bool) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Mounts: []mount.Mount{{Type: mount.TypeCluster, Source: source, Target: "/d", ReadOnly: readOnly}}}
	}
}

// has returns how many tasks have each volume.
func (g *stage) has() map[string]int {
	out := map[string]int{}
	for _, t := range g.s.View().Tasks() {
		for _, id := range t.Volumes {
			out[id]++
		}
	}
	return out
}

// TestVolumeAccessModes checks how many tasks with a volume run, and on how many nodes.
func TestVolumeAccessModes(t *testing.T) {
	for _, c := range []struct {
		scope            volume.Scope
		sharing          volume.SharingMode
		writers, readers int // of three tasks that need it
		spread           bool
	}{
		{volume.ScopeSingleNode, volume.SharingNone, 1, 0, false},
		{volume.ScopeSingleNode, volume.SharingAll, 3, 3, false},
		{volume.ScopeMultiNode, volume.SharingAll, 3, 3, true},
		{volume.ScopeMultiNode, volume.SharingOneWriter, 1, 3, true},
		{volume.ScopeMultiNode, volume.SharingReadOnly, 0, 3, true},
	} {
		g := newStage(t)
		g.node("a", shelf("z1", 0))
		g.node("b", shelf("z1", 0))
		g.node("c") // without the plugin
		g.volume("v", "", c.scope, c.sharing)
		g.service("writes", with("v", false))
		g.service("reads", with("v", true))
		g.pending("writes", 3)
		g.schedule()
		g.pending("reads", 3)
		g.schedule()
		nodes, placed := map[string]bool{}, map[string]int{}
		for _, task := range g.s.View().Tasks() {
			if task.NodeID != "" {
				nodes[task.NodeID] = true
				placed[task.ServiceID]++
			}
		}
		if placed["writes"] != c.writers || placed["reads"] != c.readers || (len(nodes) == 2) != c.spread || nodes["c"] {
			t.Errorf("%s, %s: %v on %v, want %+v", c.scope, c.sharing, placed, nodes, c)
		}
	}
}

// TestVolumeGroupsTopologyAndLimits checks that a task gets any volume of a group that its node can use.
func TestVolumeGroupsTopologyAndLimits(t *testing.T) {
	g := newStage(t)
	g.node("a", shelf("z1", 1))
	g.node("b", shelf("z2", 0))
	for _, name := range []string{"v1", "v2", "v3"} {
		g.volume(name, "fast", volume.ScopeSingleNode, volume.SharingNone)
	}
	g.volume("far", "", volume.ScopeSingleNode, volume.SharingNone, "z2")
	g.volume("nowhere", "", volume.ScopeSingleNode, volume.SharingNone, "z3")
	g.service("web", with("group:fast", false))
	g.service("db", with("far", false))
	g.service("lost", with("nowhere", false))
	ids := g.pending("web", 4)
	g.pending("db", 1)
	waits := g.pending("lost", 1)
	g.schedule()
	g.want("db", map[string]int{"b": 1})
	if d := cmp.Diff(map[string]int{"id-v1": 1, "id-v2": 1, "id-v3": 1, "id-far": 1}, g.has()); d != "" {
		t.Error(d)
	}
	on := 0
	for _, id := range ids {
		if g.s.View().Task(id).NodeID == "a" {
			on++
		}
	}
	if on != 1 {
		t.Errorf("%d volumes on a node whose limit is 1", on)
	}
	if got := g.s.View().Task(waits[0]).Status.Err; got != "no suitable node (cannot fulfill requested CSI volume mounts on 2 nodes)" {
		t.Error(got)
	}

	// A waiting task is placed when another ends, but not with a paused volume.
	v := *store.Volumes.Named(g.s.View(), "v1")
	spec, own := *v.Spec, *v.Spec.ClusterVolumeSpec
	own.Availability = volume.AvailabilityPause
	spec.ClusterVolumeSpec, v.Spec = &own, &spec
	g.apply(store.Volumes.Update(&v))
	for _, end := range []string{"id-v1", "id-v2"} {
		for _, task := range g.s.View().Tasks() {
			if len(task.Volumes) > 0 && task.Volumes[0] == end && !task.Status.State.Terminal() {
				g.apply(store.SetStatus(task.ID, cluster.Status{State: cluster.StateFailed}))
			}
		}
		g.schedule()
		if placed := g.has()["id-v2"]; (placed == 2) != (end == "id-v2") {
			t.Errorf("after the task that used %s ended, %d tasks have v2", end, placed)
		}
	}
}

// TestVolumeThatStaysMounted checks that while a plugin is down, the next task only gets the volume on the
// node where it is still mounted, unless the volume allows several nodes. A volume for one writer never
// gets two.
func TestVolumeThatStaysMounted(t *testing.T) {
	for _, c := range []struct {
		scope   volume.Scope
		sharing volume.SharingMode
		a, b    bool // whether the next task may be there
	}{
		{volume.ScopeSingleNode, volume.SharingNone, true, false},
		{volume.ScopeSingleNode, volume.SharingAll, true, false},
		{volume.ScopeMultiNode, volume.SharingOneWriter, true, false},
		{volume.ScopeMultiNode, volume.SharingNone, true, true},
		{volume.ScopeMultiNode, volume.SharingAll, true, true},
	} {
		for _, only := range []string{"a", "b"} {
			g := newStage(t)
			g.node("a", shelf("z1", 0))
			g.volume("v", "", c.scope, c.sharing)
			g.service("db", with("v", false))
			first := g.pending("db", 1)[0]
			g.schedule()
			g.want("db", map[string]int{"a": 1})
			g.node("b", shelf("z1", 0))
			a := *g.s.View().Node("a")
			gone := *a.Description
			gone.CSIInfo, a.Description = nil, &gone // its plugin does not answer
			g.apply(store.Nodes.Update(&a))
			g.s.ObserveAll([]store.Observation{{TaskID: first, Status: cluster.Status{State: cluster.StateRunning, Ended: cluster.StateFailed}}})

			next := "db-" + only
			g.service(next, with("v", false), func(s *swarm.ServiceSpec) {
				s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==" + only}}
			})
			ids := g.pending(next, 2)
			g.schedule()
			placed := 0
			for _, id := range ids {
				if g.s.View().Task(id).NodeID != "" {
					placed++
				}
			}
			may := map[string]bool{"a": c.a, "b": c.b}[only]
			if (placed > 0) != may || placed > 1 && c.sharing != volume.SharingAll {
				t.Errorf("%s, %s: %d placed on %s, want any: %v", c.scope, c.sharing, placed, only, may)
			}
		}
	}
}
