package servicelogs

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/skepapi"
)

// A trace has the managers' steps, followed by the node's. If the node is unreachable, the managers' are still
// returned.
func TestTrace(t *testing.T) {
	ran := skepapi.Step{At: time.Unix(9, 0).UTC(), Took: time.Second, What: "running", Node: true}
	f := &fakeSwarm{
		tasks: func() []swarm.Task {
			return []swarm.Task{task("t1", "n1", swarm.TaskStateRunning), task("t2", "away", swarm.TaskStateRunning), task("t3", "", swarm.TaskStatePending)}
		},
		nodes: map[string]*fakeEngine{"n1": {}}, steps: map[string][]skepapi.Step{"t1": {ran}},
	}
	r := &Reader{Control: f.control(), Nodes: f}
	created := skepapi.Step{What: "created"}
	for _, c := range []struct {
		task    string
		want    []skepapi.Step
		missing bool
	}{{"t1", []skepapi.Step{created, ran}, false}, {"t2", []skepapi.Step{created}, true}, {"t3", []skepapi.Step{created}, false}} {
		got, missing, err := r.Trace(t.Context(), c.task)
		if err != nil || (missing != nil) != c.missing || cmp.Diff(c.want, got) != "" {
			t.Errorf("%s: %+v, missing %v, %v", c.task, got, missing, err)
		}
	}
	if _, _, err := r.Trace(t.Context(), "none"); err == nil {
		t.Error("Trace of an unknown task succeeded, want an error")
	}
}
