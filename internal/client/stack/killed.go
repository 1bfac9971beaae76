package stack

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/statustext"
)

// warnOfKills names the services whose former tasks the revision had to kill, since those may have lost work. After an
// error it names none; 'skep stack ps' shows them too.
func (r *rollout) warnOfKills(ctx context.Context) {
	now, api := r.revision(), r.plan.api
	if r.unchanged || len(now.Writes) == 0 {
		return
	}

	filters := revision.OfStack(now.Stack).Add("desired-state", string(swarm.TaskStateShutdown))
	tasks, _ := api.TaskList(ctx, client.TaskListOptions{Filters: filters})
	killed := slices.DeleteFunc(tasks.Items, func(t swarm.Task) bool {
		return !statustext.IsKilled(t.Status.Message) || !t.Status.Timestamp.After(now.Began())
	})
	if len(killed) == 0 {
		return
	}

	services, _ := api.ServiceList(ctx, client.ServiceListOptions{Filters: revision.OfStack(now.Stack)})
	for _, s := range services.Items {
		if at := slices.IndexFunc(killed, func(t swarm.Task) bool { return t.ServiceID == s.ID }); at >= 0 {
			r.warn("a task of service " + s.Spec.Name + " was " + killed[at].Status.Message)
		}
	}
}
