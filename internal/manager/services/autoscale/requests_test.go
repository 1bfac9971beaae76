package autoscale

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// publish gives the service a port that can start it.
func (w *world) publish() *world {
	s := *w.st.View().Service("web")
	spec := *s.Spec
	spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{Protocol: "tcp", TargetPort: 80}}}
	s.Spec = &spec
	w.write(store.Services.Update(&s))
	return w
}

func TestReplicasFollowTheRequests(t *testing.T) {
	w := newWorld(t, 5, "skep.scale.cpu", "", "skep.scale.requests", "100")
	w.use.Rate = 540
	w.wants("within the tolerance", w.run(time.Minute))
	w.use.Rate = 700
	w.wants("a part of the rise is measured", w.run(interval), 7)
	w.use.Rate = 1000
	w.wants("the load has doubled", w.run(interval), 10)
	w.use.Rate = 2000
	w.wants("at most twice as many within 15 seconds", w.run(10*time.Second))
	w.wants("then more", w.run(10*time.Second), 14, 20)
}

func TestRequestsAddReplicasWhileCPUIsUnknown(t *testing.T) {
	w := newWorld(t, 4, "skep.scale.requests", "100")
	w.silent = 100
	w.wants("no requests", w.run(10*time.Minute))
	w.use.Rate = 600
	w.wants("many", w.run(interval), 6)
}

func TestIdleServiceHasNoReplicasUntilItIsUsed(t *testing.T) {
	w := newWorld(t, 1, "skep.scale", "0..1", "skep.scale.cpu", "", "skep.scale.idle", "1m").publish()
	for range 10 {
		w.use.Last = w.now
		w.wants("in use", w.run(time.Minute))
	}
	w.wants("idle", w.run(time.Hour), 0)
	w.use.Last = w.now
	w.wants("a request", w.run(interval), 1)
	if steps := w.st.View().Service("web").ScaleSteps; len(steps) != 2 || steps[1].Reason != "a request or connection waits" {
		t.Errorf("steps: %+v", steps)
	}
}

func TestNewLeaderWaitsBeforeItScalesToZero(t *testing.T) {
	w := newWorld(t, 1, "skep.scale", "0..1", "skep.scale.cpu", "", "skep.scale.idle", "1m").publish()
	w.write(store.Nodes.Create(&cluster.Node{ID: "n", Status: cluster.NodeStatus{State: swarm.NodeStateReady}}))
	w.wants("the first leader", w.run(time.Minute))
	w.p = newPlanner()
	w.wants("the next one", w.run(time.Minute))
	w.st.ObserveNode("n", cluster.NodeStatus{State: swarm.NodeStateUnknown})
	w.wants("a node has not connected", w.run(10*time.Minute))
	w.st.ObserveNode("n", cluster.NodeStatus{})
	w.wants("it has", w.run(2*time.Minute), 0)
	w.p = newPlanner()
	w.wants("a further leader leaves it at zero", w.run(time.Hour))
}

func TestServiceThatNothingCanStartKeepsAReplica(t *testing.T) {
	w := newWorld(t, 0, "skep.scale", "0..1", "skep.scale.cpu", "", "skep.http.host", "a.example.com")
	w.wants("without a gateway", w.run(time.Hour), 1)
}
