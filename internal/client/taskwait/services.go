package taskwait

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/skepapi"
)

// PollInterval is the time between two looks at tasks.
const PollInterval = 250 * time.Millisecond

// AwaitServices waits until the named services have replaced their tasks, and these have run for a while. was has the
// services before the change. It calls show after each look. Failed reports true for the error if one will not serve.
func AwaitServices(ctx context.Context, api client.APIClient, was []swarm.Service, names []string, show func([]skepapi.ServiceProgress)) error {
	w := readiness.NewTracker(tasksOf(api), was...)
	return poll.Until(ctx, PollInterval, func() (bool, error) {
		var progress []skepapi.ServiceProgress
		ready := true
		for _, name := range names {
			r, err := api.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
			if err != nil {
				return false, err
			}
			tasks, err := w.Tasks(ctx, r.Service, true)
			if err != nil {
				return false, err
			}

			st := w.Observe(r.Service, tasks)
			w.Record(name, st)
			if w.GivesUp(ctx, r.Service) {
				return false, explain(ctx, api, w, r.Service)
			}
			progress = append(progress, st.Progress(name))
			ready = ready && w.Ready(name, true)
		}

		show(progress)
		return ready, nil
	})
}
