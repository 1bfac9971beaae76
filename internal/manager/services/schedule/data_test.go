package schedule

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// dataStage has the nodes a, b and c. Without volumes, c would be the last choice.
func dataStage(t *testing.T, volumes ...*cluster.LocalVolume) *stage {
	g := newStage(t)
	for _, id := range []string{"a", "b", "c"} {
		g.node(id, func(n *cluster.Node) { n.SupportedFormat = store.Format })
	}
	g.service("other")
	g.running("other", "b", 1)
	g.running("other", "c", 5)
	for _, o := range volumes {
		g.apply(store.PutVolume(o))
	}
	return g
}

func withData(replicas uint64, keep bool) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) {
		s.Mode.Replicated, s.TaskTemplate.ContainerSpec = &swarm.ReplicatedService{Replicas: &replicas}, volumetest.Mounts("data")
		s.Labels = map[string]string{labels.KeepData: strconv.FormatBool(keep)}
	}
}

func TestATaskRunsWhereItsDataIs(t *testing.T) {
	volume := func(home string, nodes ...string) *cluster.LocalVolume {
		return volumetest.Volume("data", home, nodes...)
	}
	held, awaited := volume("c", "c"), volume("")
	held.Hold, awaited.Awaited = &cluster.Hold{By: "x", Reason: "is being moved"}, true
	down := func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown }
	unknown := func(n *cluster.Node) { n.Status.State = swarm.NodeStateUnknown }
	drain := func(n *cluster.Node) { n.Spec = &swarm.NodeSpec{Availability: swarm.NodeAvailabilityDrain} }
	for name, c := range map[string]struct {
		volume          *cluster.LocalVolume
		c               func(*cluster.Node)
		prefers, pinned string // a node, or the beginning of the reason to wait
	}{
		"one copy":           {volume("", "c"), nil, "c", "c"},
		"a home and a copy":  {volume("c", "a", "c"), nil, "c", "c"},
		"a home without any": {volume("a", "c"), nil, "c", "c"},
		"no home":            {volume("", "b", "c"), nil, "b", "2 nodes have a volume data"},
		"drained":            {volume("c", "c"), drain, "a", "its volume data is on node c (1 node not available"},
		"down":               {volume("c", "c"), down, "a", "its volume data is on node c, which is down. Bring the node back, continue from the newest copy"},
		"reconnecting":       {volume("c", "c"), unknown, statustext.WaitsFor + "node c", "its volume data is on node c"},
		"removed": {volume("gone", "gone"), nil, "a", "its volume data is on node gone, which has left the swarm. Bring the node back, " +
			"continue from the newest copy with 'skep node recover gone'"},
		"held":           {held, nil, statustext.WaitsFor + "volume data", statustext.WaitsFor + "volume data, which is being moved"},
		"never restored": {awaited, nil, "its volume data could not be restored", "its volume data could not be restored"},
	} {
		for keep, want := range map[bool]string{false: c.prefers, true: c.pinned} {
			g := dataStage(t, c.volume)
			if c.c != nil {
				n := *g.s.View().Node("c")
				c.c(&n)
				g.apply(store.Nodes.Update(&n))
				g.s.ObserveNode("c", n.Status)
			}
			g.service("db", withData(1, keep))
			id := g.pending("db", 1)[0]
			g.schedule()
			if task := g.s.View().Task(id); task.NodeID != want && (len(want) == 1 || !strings.HasPrefix(task.Status.Err, want)) {
				t.Errorf("%s, keep-data=%v: node %q, reason %q; want %q", name, keep, task.NodeID, task.Status.Err, want)
			}
		}
	}
}

func TestTheWaitingTaskOfARemovedServiceIsNotPlaced(t *testing.T) {
	g := dataStage(t, volumetest.Volume("data", "gone", "gone"))
	g.service("db", withData(1, true))
	g.pending("db", 1)
	g.schedule()
	g.apply(store.Services.Delete(g.s.View().Service("db")))
	g.node("new")
	g.schedule()
	g.want("db", map[string]int{})
}

func TestReplicasThatShareANameStaySpread(t *testing.T) {
	g := dataStage(t, volumetest.Volume("data", "", "c"))
	g.service("db", withData(2, false))
	g.pending("db", 2)
	g.schedule()
	g.want("db", map[string]int{"a": 1, "c": 1})
}

func TestServicesThatKeepOneNewVolumeStartOnOneNode(t *testing.T) {
	for name, volumes := range map[string][]*cluster.LocalVolume{"new": nil, "never created on its home": {volumetest.Volume("data", "a")}} {
		t.Run(name, func(t *testing.T) {
			g := dataStage(t, volumes...)
			g.running("other", "a", 1) // a is first, but not with one more task
			for _, service := range []string{"db", "worker"} {
				g.service(service, withData(1, true))
				g.pending(service, 1)
			}
			if todo := newLedger().Plan(g.now, g.s.View()); len(todo) != 1 {
				t.Errorf("%d groups of writes: after a conflict of the first, a task would run without a home", len(todo))
			}
			g.schedule()
			home := map[string]int{g.s.View().LocalVolume("data").Home: 1}
			g.want("db", home)
			g.want("worker", home)
		})
	}
}

func TestATaskWaitsForTheResourcesOfItsStoppingPredecessor(t *testing.T) {
	g := dataStage(t, volumetest.Volume("data", "c", "c"))
	g.service("db", withData(1, false), reserve(3e9, 0))
	id := g.running("db", "c", 1)[0]
	old := *g.s.View().Task(id)
	next := old
	old.Desired, next.ID, next.NodeID, next.Status = cluster.StateShutdown, "next", "", cluster.Status{State: cluster.StatePending}
	g.apply(store.UpdateTask(&old), store.CreateTask(&next))
	g.schedule()
	g.want("db", map[string]int{})
	g.end(old.ID, cluster.StateShutdown)
	g.schedule()
	g.want("db", map[string]int{"c": 1})
}

func TestATransferGoesToANodeThatCanRunItsServices(t *testing.T) {
	for name, c := range map[string]struct{ to, prefer, constraint, want string }{
		"the least loaded other node": {want: "b"},
		"a preferred host name":       {prefer: "c", want: "c"},
		"a constraint":                {constraint: "node.id!=b", want: "c"},
		"a named node":                {to: "c", want: "c"},
		"a named node that is unfit":  {to: "b", constraint: "node.id!=b", want: "no suitable node (scheduling constraints not satisfied on 1 node)"},
	} {
		g := dataStage(t)
		g.service("db", withData(1, true), placement(swarm.Placement{Constraints: strings.Fields(c.constraint)}))
		g.apply(store.Transfers.Create(&cluster.Transfer{
			ID: "x", Source: cluster.FromNode, From: "a", To: c.to, Prefer: c.prefer, Services: []string{"db"}, Phase: cluster.TransferRequested,
		}))
		g.schedule()
		got := store.Transfers.Get(g.s.View(), "x")
		if !slices.Contains([]string{"copying " + c.want, "failed " + c.to + c.want}, string(got.Phase)+" "+got.To+got.Err) {
			t.Errorf("%s: %s to %q, %q; want %q", name, got.Phase, got.To, got.Err, c.want)
		}
	}
}

func TestAPinnedReplicaStartsOnItsNodeOrNowhere(t *testing.T) {
	for node, want := range map[string]string{"c": "c", "b": "keeps it on node b (1 node not available", "gone": "is not in it"} {
		g := dataStage(t, volumetest.Volume("data", "", "a", "b", "c"))
		b := *g.s.View().Node("b")
		b.Spec = &swarm.NodeSpec{Availability: swarm.NodeAvailabilityDrain}
		g.apply(store.Nodes.Update(&b))
		g.s.ObserveNode("b", b.Status)
		// The stage has six tasks, so the next gets slot 7.
		spec := &swarm.Spec{Annotations: swarm.Annotations{Labels: map[string]string{labels.Pin: "db.1=a,db.7=" + node}}}
		g.apply(store.PutCluster(&cluster.Cluster{ID: "swarm", Spec: spec}))
		g.service("db", withData(1, false))
		id := g.pending("db", 1)[0]
		g.schedule()
		if task := g.s.View().Task(id); task.NodeID != want && (task.NodeID != "" || len(want) == 1 || !strings.Contains(task.Status.Err, want)) {
			t.Errorf("pinned to %s: node %q, reason %q; want %q", node, task.NodeID, task.Status.Err, want)
		}
	}
}
