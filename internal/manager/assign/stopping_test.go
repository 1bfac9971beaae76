package assign

import (
	"net/netip"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestANodeLearnsHowATaskStops(t *testing.T) {
	s, p, index := store.New(), New(cbor.Marshal), uint64(0)
	after := func(changes ...store.Change) (task nodeapi.WantedTask) {
		t.Helper()
		index++
		if err := s.Apply(index, store.Entry{Changes: changes}); err != nil {
			t.Fatal(err)
		}
		if err := p.Plan(s.View(), func(*cluster.Task) bool { return true }); err != nil {
			t.Fatal(err)
		}
		items, _ := p.Next("n", &Cursor{})
		for _, it := range items {
			if err := cbor.Unmarshal(it.Body, &task); it.Kind == nodeapi.ItemTask && err != nil {
				t.Fatal(err)
			}
		}
		return task
	}
	update := func(grace *time.Duration, order swarm.UpdateOrder) nodeapi.WantedTask {
		c := *s.View().Service("db")
		c.Spec = &swarm.ServiceSpec{Annotations: c.Spec.Annotations, UpdateConfig: &swarm.UpdateConfig{Order: order}}
		c.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "new", StopGracePeriod: grace}
		return after(store.Services.Update(&c))
	}
	long, short := 2*time.Minute, time.Second
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "db"}}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "old", StopGracePeriod: &long}
	after(store.Nodes.Create(&cluster.Node{ID: "n", Spec: &swarm.NodeSpec{}}), store.Services.Create(&cluster.Service{ID: "db", Spec: spec}))
	got := after(store.CreateTask(&cluster.Task{
		ID: "t", ServiceID: "db", SpecVersion: s.View().Service("db").SpecVersion, Slot: 1, NodeID: "n", Desired: cluster.StateRunning,
		Networks: []cluster.Attachment{{NetworkID: "net", Addr: netip.MustParseAddr("10.0.0.2")}},
		Status:   cluster.Status{State: cluster.StateRunning, Serving: true},
	}))
	if got.ID != "t" || got.Stopping || got.ServiceRemoved || got.StartsFirst {
		t.Errorf("a task that runs: %+v", got)
	}
	got = update(&short, swarm.UpdateOrderStartFirst)
	if c := got.Spec.ContainerSpec; *c.StopGracePeriod != short || c.Image != "old" || !got.StartsFirst {
		t.Errorf("after an update: %v to stop, image %s, start-first %v", c.StopGracePeriod, c.Image, got.StartsFirst)
	}
	if c := update(nil, "").Spec.ContainerSpec; *c.StopGracePeriod != long {
		t.Errorf("after an update without a period: %v to stop", c.StopGracePeriod)
	}
	if got = after(store.Services.Delete(s.View().Service("db"))); !got.ServiceRemoved {
		t.Errorf("after its service was removed: %+v", got)
	}
	c := *s.View().Task("t")
	c.Desired = cluster.StateRemove
	if got = after(store.UpdateTask(&c)); got.Desired != cluster.StateRunning || !got.Stopping {
		t.Errorf("while it leaves the load balancers: %+v", got)
	}
}
