package dashboard

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/deploy"
)

const (
	maxWithLines  = 5 // services of a page that show their last lines
	linesEvery    = 5 * time.Second
	recentFailure = 10 * time.Minute
)

// lastLines is the end of the log of a task that has failed.
type lastLines struct{ Task, Text string }

// addLastLines fills in the last lines of the first services that have a problem.
func addLastLines(s *source, rows []serviceRow) {
	left := maxWithLines
	for i, row := range rows {
		if row.Why != "" && left > 0 {
			rows[i].LastLines = lastLinesOf(s, row.ID)
			left--
		}
	}
}

// lastLinesOf returns the last lines of a service that crashes. It does not wait for the node, which may be slow.
func lastLinesOf(s *source, service string) lastLines {
	return cachedInBackground(s, "last lines "+service, linesEvery, func(ctx context.Context) (lines lastLines, err error) {
		if !s.can(ctx).Logs {
			return lines, nil
		}
		tasks, err := s.api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", service)})
		if t := lastFailed(tasks.Items, time.Now()); t != nil {
			var text []string
			for line := range strings.Lines(deploy.Tail(ctx, s.api, *t)) {
				text = append(text, plain(line))
			}
			lines = lastLines{t.ID, strings.Join(text, "\n")}
		}
		return lines, err
	})
}

// lastFailed returns the newest task that has failed, if it has done so recently or no task has run since.
func lastFailed(tasks []swarm.Task, now time.Time) *swarm.Task {
	slices.SortFunc(tasks, func(a, b swarm.Task) int { return b.CreatedAt.Compare(a.CreatedAt) })
	ranSince := false
	for _, t := range tasks {
		if t.Status.State == swarm.TaskStateFailed && (!ranSince || now.Sub(t.Status.Timestamp) < recentFailure) {
			return &t
		}
		ranSince = ranSince || t.Status.ContainerStatus != nil && t.Status.ContainerStatus.ContainerID != ""
	}
	return nil
}
