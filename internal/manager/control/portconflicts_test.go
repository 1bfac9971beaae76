package control

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestPortInUseByAnotherProgram checks that the answers to create and update, and the service's tasks,
// name the node that cannot publish the port.
func TestPortInUseByAnotherProgram(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	n := *s.store.View().Node("m1")
	n.Status = cluster.NodeStatus{State: swarm.NodeStateReady}
	n.Description = &swarm.NodeDescription{Hostname: "manager1", Engine: swarm.EngineDescription{
		Labels: map[string]string{cluster.LabelTaken("8080/tcp"): "nginx (pid 7)", "zone": "a"},
	}}
	s.propose(t, store.Nodes.Update(&n))
	const words = "node manager1 does not serve port 8080/tcp: nginx (pid 7) holds it"
	told := func(what string, warnings []string, err error) {
		t.Helper()
		if err != nil || len(warnings) != 1 || warnings[0] != words {
			t.Errorf("%s: %v, %q; want %q", what, err, warnings, words)
		}
	}
	spec := published(webSpec("web"), swarm.PortConfig{TargetPort: 80, PublishedPort: 8080}, swarm.PortConfig{TargetPort: 81, PublishedPort: 8080, Protocol: "udp"})
	made, err := a.Services.Create(t.Context(), spec, ServiceOptions{})
	told("create", made.Warnings, err)
	svc := *s.store.View().Service(made.ID)
	spec.TaskTemplate.ForceUpdate++
	up, err := a.Services.Update(t.Context(), "web", svc.Version, spec, ServiceOptions{})
	told("update", up.Warnings, err)

	svc = *s.store.View().Service(made.ID)
	svc.Ports = svc.Spec.EndpointSpec.Ports
	s.propose(t, store.Services.Update(&svc), store.CreateTask(&cluster.Task{
		ID: "t1", ServiceID: svc.ID, SpecVersion: svc.SpecVersion, Slot: 1, NodeID: "m1", Desired: cluster.StateRunning,
		Status: cluster.Status{State: cluster.StateRunning},
	}))
	one, err := a.Tasks.Get(t.Context(), "t1")
	told("task", []string{one.Status.Err}, err)
	all, err := a.Tasks.List(t.Context(), nil)
	if len(all) == 1 {
		told("tasks", []string{all[0].Status.Err}, err)
	} else {
		t.Errorf("%d tasks, %v", len(all), err)
	}
}
