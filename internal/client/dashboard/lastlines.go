package dashboard

import (
	"context"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/loglines"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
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
			lines = lastLines{t.ID, strings.Join(plainLines(taskwait.Tail(ctx, s.api, *t)), "\n")}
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

// plainLines returns the lines of a log; see plain.
func plainLines(text string) (lines []string) {
	for line := range strings.Lines(text) {
		lines = append(lines, plain(line))
	}
	return lines
}

const maxLastLines = 12 // of a failed revision

// failedStep matches the line with which BuildKit ends a step that has failed.
var failedStep = regexp.MustCompile(`^#\d+ ERROR`)

// logLinesOf returns what the logs say about a failed revision, besides Failure.Output. It returns "" until the lines
// have been read in the background.
func logLinesOf(s *source, stack *stackView, r *cluster.Revision) string {
	key := "log lines " + stack.Name + " " + r.Began().String()

	return cachedInBackground(s, key, time.Minute, func(ctx context.Context) (_ string, err error) {
		var lines []string
		switch r.Failure.Code {
		case cluster.FailedBuild, cluster.FailedUnreachable:
			lines, err = linesOfBuild(ctx, s, r)
		case cluster.FailedCheck, cluster.FailedRegression, cluster.FailedTimeout:
			lines = linesOfServices(ctx, s, r, stack.Rows)
		}

		return strings.Trim(strings.Join(lines[max(0, len(lines)-maxLastLines):], "\n"), "\n"), err
	})
}

// linesOfBuild returns the log of the job of a commit until its failure, if a step of a build has failed.
func linesOfBuild(ctx context.Context, s *source, r *cluster.Revision) ([]string, error) {
	if r.Build == nil {
		return nil, nil
	}

	var log cluster.RunLog
	if err := s.get(ctx, runLogRoute(r.Stack, r.Build.ID), nil, &log); err != nil {
		return nil, err
	}

	lines := plainLines(string(log.Text))
	reason, _, _ := strings.Cut(r.Failure.Detail, "\n")
	if at := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, reason) }); at >= 0 && reason != "" {
		lines = lines[:at] // the page shows the reason separately
	}
	if !slices.ContainsFunc(lines, failedStep.MatchString) { // the lines of a good build explain nothing
		return nil, nil
	}

	return lines, nil
}

// linesOfServices returns the last lines of the services until a revision failed, since a proxy may only pass on the error
// of another service. It skips the service whose output the failure has.
func linesOfServices(ctx context.Context, s *source, r *cluster.Revision, services []serviceRow) (lines []string) {
	var streams [][]loglines.Line
	for _, svc := range services[:min(len(services), maxStackLogs)] {
		if svc.FullName() != r.Failure.Service || r.Failure.Output == "" {
			streams = append(streams, endsOfStreams(ctx, s, r, svc)...)
		}
	}

	// Each stream gets a share, so that an access log does not push out an error.
	var all []loglines.Line
	for _, stream := range streams {
		share := max(1, maxLastLines/len(streams))
		all = append(all, stream[max(0, len(stream)-share):]...)
	}

	slices.SortStableFunc(all, func(a, b loglines.Line) int { return a.Time.Compare(b.Time) })
	for _, line := range all {
		lines = append(lines, line.Text)
	}

	return lines
}

// endsOfStreams returns the last lines that a service wrote to stdout and to stderr during a revision. It omits an empty
// stream, and ignores errors, which the tab Logs shows.
func endsOfStreams(ctx context.Context, s *source, r *cluster.Revision, row serviceRow) [][]loglines.Line {
	svc, err := s.service(ctx, row.ID)
	if err != nil {
		return nil
	}
	c := svc.Spec.TaskTemplate.ContainerSpec
	format := loglines.Format{Raw: c != nil && c.TTY}

	log, err := s.api.ServiceLogs(ctx, row.ID, client.ServiceLogsOptions{
		ShowStdout: true, ShowStderr: true, Timestamps: true, Since: r.Began().Format(time.RFC3339Nano),
	})
	if err != nil {
		return nil
	}
	defer log.Close()

	var stdout, stderr []loglines.Line
	_ = format.Read(log, func(line loglines.Line) error {
		if line.Time.After(r.Settled()) {
			return io.EOF
		}

		stream := &stdout
		if line.Errors {
			stream = &stderr
		}
		line.Text = row.Name + " | " + plain(line.Text)
		*stream = append((*stream)[max(0, len(*stream)-maxLastLines):], line)

		return nil
	})

	return slices.DeleteFunc([][]loglines.Line{stdout, stderr}, func(lines []loglines.Line) bool { return len(lines) == 0 })
}
