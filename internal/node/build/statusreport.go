package build

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/moby/buildkit/client"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/skepapi"
)

// statusReport sends the statuses of a sealed stack's build to its client, as JSON.
type statusReport struct {
	mu       sync.Mutex
	progress func(json.RawMessage) error // nil after close
}

// send sends a status in parts that have a bounded share of its logs. A part that is still too large is left out.
func (r *statusReport) send(status *client.SolveStatus) error {
	const envelope = 64 // bytes of a skepapi.BuildMessage around its status
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, part := range status.Marshal() {
		raw, err := json.Marshal(client.NewSolveStatus(part))
		if err == nil && r.progress != nil && len(raw) < skepapi.MaxBuildRequest-envelope {
			err = r.progress(raw)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// show sends BuildKit's statuses until they end or the client is gone.
func (r *statusReport) show(_ context.Context, statuses chan *client.SolveStatus) error {
	for status := range statuses {
		if err := r.send(status); err != nil {
			return err
		}
	}
	return nil
}

// step shows work outside of BuildKit as a step, until end is called. If the client is gone, show ends the build.
func (r *statusReport) step(name string) (end func(error)) {
	v := &client.Vertex{Digest: digest.FromString(name), Name: name, Started: new(time.Now())}
	_ = r.send(&client.SolveStatus{Vertexes: []*client.Vertex{v}})
	return func(err error) {
		if v.Completed = new(time.Now()); err != nil {
			v.Error = err.Error()
		}
		_ = r.send(&client.SolveStatus{Vertexes: []*client.Vertex{v}})
	}
}

// close ends the report. The frontend of a cancelled build may still have steps.
func (r *statusReport) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.progress = nil
}
