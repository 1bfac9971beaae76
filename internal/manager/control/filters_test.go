package control

import (
	"context"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestEveryFilterMatches checks that each filter of the swarm's lists finds the one matching object, and
// nothing if none matches.
func TestEveryFilterMatches(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	labels := map[string]string{"com.docker.stack.namespace": "shop", "tier": "front"}
	spec := webSpec("web")
	spec.Labels = labels
	web, err := a.Services.Create(t.Context(), spec, ServiceOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.Services.Create(t.Context(), swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "all"},
		TaskTemplate: webSpec("all").TaskTemplate, Mode: swarm.ServiceMode{Global: &swarm.GlobalService{}}}, ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
	all := s.store.View().ServiceByName("all")
	newer := *all.Spec
	newer.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "busybox:2"}
	if _, err := a.Services.Update(t.Context(), "all", all.Version, newer, ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
	svc := s.store.View().Service(web.ID)
	all = s.store.View().ServiceByName("all")
	node := *s.store.View().Node("m1")
	node.Spec = &swarm.NodeSpec{Annotations: swarm.Annotations{Labels: labels}, Role: swarm.NodeRoleManager, Availability: "active"}
	node.Description = &swarm.NodeDescription{Hostname: "manager1", Engine: swarm.EngineDescription{Labels: labels}}
	s.propose(t, store.Nodes.Update(&node),
		store.Nodes.Create(&cluster.Node{ID: "w1", Spec: &swarm.NodeSpec{Role: swarm.NodeRoleWorker, Availability: "active"}, Description: &swarm.NodeDescription{Hostname: "worker1"}}),
		store.CreateTask(&cluster.Task{ID: "t1", ServiceID: svc.ID, SpecVersion: svc.SpecVersion, Slot: 1, NodeID: "m1", Desired: cluster.StateRunning}),
		store.CreateTask(&cluster.Task{ID: "t2", ServiceID: all.ID, SpecVersion: all.PrevVersion, NodeID: "w1", Desired: cluster.StateShutdown}))
	if _, err := a.Secrets.Create(t.Context(), swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key", Labels: labels}, Data: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.Configs.Create(t.Context(), swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "key", Labels: labels}, Data: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	key, conf := store.Secrets.Named(s.store.View(), "key").ID, store.Configs.Named(s.store.View(), "key").ID
	const label = "com.docker.stack.namespace=shop"
	payload := func(id string) map[string][2]string {
		return map[string][2]string{"id": {id, "no"}, "label": {label, "tier=back"}, "name": {"ke", "no"}, "names": {"key", "ke"}}
	}
	for _, c := range []struct {
		noun   string
		known  filters.Keys
		list   func(Filters) (int, error)
		values map[string][2]string // matches one object, matches none
	}{
		{"nodes", filters.Nodes, counted(t, a.Nodes.List), map[string][2]string{
			"id": {"m1", "no"}, "label": {label, "tier=back"}, "node.label": {label, "tier=back"}, "name": {"manager", "no"}, "role": {"manager", ""}, "membership": {"", "pending"}}},
		{"services", filters.Services, counted(t,
			func(ctx context.Context, f Filters) ([]swarm.Service, error) { return a.Services.List(ctx, f, false) }), map[string][2]string{
			"id": {web.ID, "no"}, "label": {label, "tier=back"}, "name": {"we", "no"}, "mode": {"global", "replicated-job"}, "runtime": {"", "plugin"}}},
		{"tasks", filters.Tasks, counted(t, a.Tasks.List), map[string][2]string{
			"id": {"t1", "no"}, "label": {label, "tier=back"}, "name": {"web.1", "no"}, "node": {"manager1", ""}, "service": {"web", ""},
			"desired-state": {"running", "ready"}, "runtime": {"", "plugin"}, "up-to-date": {"true", ""}, "_up-to-date": {"true", ""}}},
		{"secrets", filters.Payloads, counted(t, a.Secrets.List), payload(key)},
		{"configs", filters.Payloads, counted(t, a.Configs.List), payload(conf)},
	} {
		for _, key := range c.known {
			values, known := c.values[key]
			if !known {
				t.Errorf("%s: the filter %s has no test case", c.noun, key)
			}
			for i, value := range values {
				if value == "" {
					continue
				}
				if n, err := c.list(Filters{key: {value: true}}); err != nil || n != 1-i {
					t.Errorf("%s --filter %s=%s: %d, %v; want %d", c.noun, key, value, n, err, 1-i)
				}
			}
		}
		if _, err := c.list(Filters{"bogus": {"x": true}}); err == nil {
			t.Errorf("%s --filter bogus=x is accepted", c.noun)
		}
	}
}

func counted[T any](t *testing.T, list func(context.Context, Filters) ([]T, error)) func(Filters) (int, error) {
	return func(f Filters) (int, error) {
		all, err := list(t.Context(), f)
		return len(all), err
	}
}
