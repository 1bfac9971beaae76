package assign

import (
	"encoding/json"
	"net/netip"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// twoNodes is a swarm whose service shop_db has the tasks "a" and "b" on the nodes with these ids.
type twoNodes struct {
	t       *testing.T
	store   *store.Store
	planner *Planner
}

func newTwoNodes(t *testing.T) *twoNodes {
	s := &twoNodes{t: t, store: store.New(), planner: New(json.Marshal)}
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "shop_db", Labels: map[string]string{cluster.LabelStack: "shop"}}}
	s.apply(
		store.Networks.Create(&cluster.Network{ID: "net", Spec: &swarm.NetworkSpec{}, Subnet: netip.MustParsePrefix("10.0.0.0/24")}),
		store.Services.Create(&cluster.Service{ID: "db", Spec: spec, VIPs: []cluster.VIP{{NetworkID: "net"}}}),
	)

	for id, addr := range map[string]string{"a": "10.0.0.3", "b": "10.0.0.4"} {
		s.apply(store.Nodes.Create(&cluster.Node{ID: id, Spec: &swarm.NodeSpec{}}))
		s.addTask(id, "db", id, addr)
	}

	return s
}

func (s *twoNodes) addTask(id, service, node, addr string) {
	s.apply(store.CreateTask(&cluster.Task{
		ID: id, ServiceID: service, SpecVersion: s.store.View().Service(service).SpecVersion, NodeID: node, Desired: cluster.StateRunning,
		Networks: []cluster.Attachment{{NetworkID: "net", Addr: netip.MustParseAddr(addr)}},
		Status:   cluster.Status{State: cluster.StateRunning, Serving: true},
	}))
}

func (s *twoNodes) apply(changes ...store.Change) {
	s.t.Helper()
	if err := s.store.Apply(s.store.View().Index()+1, store.Entry{Changes: changes}); err != nil {
		s.t.Fatal(err)
	}

	if err := s.planner.Plan(s.store.View(), func(*cluster.Task) bool { return false }); err != nil {
		s.t.Fatal(err)
	}
}

// item returns what node a gets about a task or service in the network.
func (s *twoNodes) item(kind nodeapi.ItemKind, id string) nodeapi.Item {
	s.t.Helper()
	sent, _ := s.planner.Next("a", &Cursor{})
	items, err := Decode(Latest(sent), json.Unmarshal)
	for _, it := range items {
		if it.Kind == kind && it.ID == "net/"+id {
			return it
		}
	}

	s.t.Fatalf("no item %s: %v", id, err)
	return nodeapi.Item{}
}

func TestTasksAreLostOnlyIfTheirHostDoesNotAnswer(t *testing.T) {
	s := newTwoNodes(t)
	for _, c := range []struct {
		status cluster.NodeStatus
		lost   bool
	}{
		{cluster.NodeStatus{State: swarm.NodeStateDown, Message: "heartbeat failure"}, false},
		{cluster.NodeStatus{State: swarm.NodeStateDown, Message: cluster.NodeLost}, true},
		{cluster.NodeStatus{State: swarm.NodeStateDown, Message: cluster.NodeHalted}, false},
		{cluster.NodeStatus{State: swarm.NodeStateDown, Message: cluster.NodeLost}, true},
		{cluster.NodeStatus{State: swarm.NodeStateReady}, false},
	} {
		n := *s.store.View().Node("b")
		n.Status = c.status
		s.apply(store.Nodes.Update(&n))

		if e := s.item(nodeapi.ItemEndpoint, "b").Endpoint; e.Lost != c.lost {
			t.Errorf("on a node that is %+v: lost is %t", c.status, e.Lost)
		}
	}
}

func TestNodesLearnTheStacksOfServicesAndOfTheirCommands(t *testing.T) {
	s := newTwoNodes(t)
	s.apply(store.Services.Create(&cluster.Service{ID: "job", Spec: &swarm.ServiceSpec{}, HookOf: &cluster.HookJob{Service: "db"}}))
	s.addTask("hook", "job", "a", "10.0.0.5")

	for what, got := range map[string]string{
		"the service": s.item(nodeapi.ItemService, "db").Service.Stack,
		"its task":    s.item(nodeapi.ItemEndpoint, "a").Endpoint.Stack,
		"its hook":    s.item(nodeapi.ItemEndpoint, "hook").Endpoint.Stack,
	} {
		if got != "shop" {
			t.Errorf("%s is in the stack %q, want shop", what, got)
		}
	}
}
