package gateways

import (
	"net/netip"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// site returns the status of a swarm with a gateway and the service "web". Its tasks are at 127.0.0.1.
func site(t *testing.T, mode swarm.ServiceMode, of map[string]string, tasks ...cluster.State) skepapi.RoutedService {
	t.Helper()
	s, gateway := newState(t), swarm.Annotations{Name: cluster.GatewayService, Labels: map[string]string{labels.Gateway: "true"}}
	s.apply(store.Nodes.Create(&cluster.Node{ID: "n", Status: cluster.NodeStatus{State: swarm.NodeStateReady}}),
		store.Networks.Create(&cluster.Network{ID: "ingress", Spec: &swarm.NetworkSpec{Ingress: true}, Subnet: netip.MustParsePrefix("127.0.0.0/24")}),
		store.Services.Create(&cluster.Service{ID: "gateway", Spec: &swarm.ServiceSpec{Annotations: gateway}}),
		store.Services.Create(&cluster.Service{ID: "web", Spec: &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web", Labels: of}, Mode: mode}}))
	for i, state := range tasks {
		task := &cluster.Task{ID: string(rune('a' + i)), ServiceID: "web", SpecVersion: s.View().Service("web").SpecVersion, Slot: 1, NodeID: "n",
			Desired: cluster.StateRunning, Networks: []cluster.Attachment{{NetworkID: "ingress", Addr: netip.MustParseAddr("127.0.0.1")}}}
		s.apply(store.CreateTask(task), store.SetStatus(task.ID, cluster.Status{State: state, Serving: state == cluster.StateRunning}))
	}
	status, err := (&API{calls: &calls.Table{Store: s.Store}}).status(t.Context(), none{})
	if err != nil || !status.Enabled || len(status.Services) != 1 {
		t.Fatalf("status %+v, %v", status, err)
	}
	return status.Services[0]
}

func replicas(n uint64) swarm.ServiceMode {
	return swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &n}}
}

func TestASiteWithoutTasksFails(t *testing.T) {
	plain := map[string]string{labels.HTTPHost: "a.test", labels.HTTPPort: "80"}
	idle := map[string]string{labels.HTTPHost: "a.test", labels.Scale: "0..1"}
	for name, c := range map[string]struct {
		got  skepapi.RoutedService
		want bool
	}{
		"it runs":          {site(t, replicas(2), plain, cluster.StateRunning, cluster.StateFailed), false},
		"it has crashed":   {site(t, replicas(1), plain, cluster.StateFailed), true},
		"it is unhealthy":  {site(t, replicas(1), plain, cluster.StateStarting), true},
		"global, no node":  {site(t, swarm.ServiceMode{Global: &swarm.GlobalService{}}, plain), true},
		"scaled to zero":   {site(t, replicas(0), plain), false},
		"a job":            {site(t, swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}, plain), false},
		"idle":             {site(t, replicas(0), idle), false},
		"it wakes":         {site(t, replicas(1), idle, cluster.StateStarting), false},
		"it fails to wake": {site(t, replicas(1), idle, cluster.StateFailed, cluster.StateStarting), true},
	} {
		if c.got.Failing != c.want || c.want && len(c.got.Problems) == 0 {
			t.Errorf("%s: failing: %t, with the problems %q", name, c.got.Failing, c.got.Problems)
		}
	}
}
