package swarmapi

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/apiserver/servicelogs"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

const (
	maxRequestLogs = 6 // services
	// A log is read from logMargin before a request until logMargin after it. Of the lines up to its end, the last
	// linesBefore are shown, and of the others the first linesAfter. Up to linesWithID that name the request are added.
	logMargin                            = 2 * time.Second
	linesBefore, linesAfter, linesWithID = 60, 20, 20
	// crashMargin is how far back the log is read of a service that had no task for the request.
	crashMargin = 5 * time.Minute
)

// loggedDuring returns what was logged during a request by its task, and by the services of its stack that have data or
// that its service needs. It reads only services whose ids are in allowed.
func loggedDuring(ctx context.Context, node *membership.Node, v store.View, r skepapi.Request, allowed []string) (
	log []skepapi.RequestLine, missing []string,
) {
	own := v.ServiceByName(r.Service)
	services := []*cluster.Service{own}
	for _, id := range allowed {
		s := v.Service(id)
		neighbour := s != own && r.Stack != "" && s.Spec.Labels[cluster.LabelStack] == r.Stack
		if neighbour && len(services) < maxRequestLogs && (hasVolume(s) || problems.MayNeed(v, own.ID, id)) {
			services = append(services, s)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, requestsTime)
	defer cancel()
	logs, failures := make([][]skepapi.RequestLine, len(services)), make([]error, len(services))
	var reading sync.WaitGroup
	for i, s := range services {
		reading.Go(func() { logs[i], failures[i] = linesAround(ctx, node, s, r) })
	}
	reading.Wait()

	for i, s := range services {
		if failures[i] != nil {
			missing = append(missing, "a part of the log of "+s.Spec.Name)
		}
	}
	log = slices.Concat(logs...)
	slices.SortStableFunc(log, func(a, b skepapi.RequestLine) int { return a.Time.Compare(b.Time) })

	return log, missing
}

func hasVolume(s *cluster.Service) bool {
	c := s.Spec.TaskTemplate.ContainerSpec

	return c != nil && slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool { return m.Type == mount.TypeVolume })
}

// linesAround returns the lines of a service that are nearest to the end of a request. Of the request's own service it
// reads only the task that has got it, if one has.
func linesAround(ctx context.Context, node *membership.Node, s *cluster.Service, r skepapi.Request) ([]skepapi.RequestLine, error) {
	end, own := r.Time.Add(r.Duration), s.Spec.Name == r.Service
	opts := engine.LogsOptions{Stdout: true, Stderr: true, Tail: -1, Since: r.Time.Add(-logMargin), Until: end.Add(logMargin)}
	if own && r.Task == "" && r.Failed() {
		opts.Since = r.Time.Add(-crashMargin)
	}

	var named, before, after []skepapi.RequestLine
	err := taskLogs{node}.Logs(ctx, s.ID, "", servicelogs.Options{LogsOptions: opts}, func(bool) {}, func(e servicelogs.Entry) error {
		if own && r.Task != "" && e.TaskID != r.Task {
			return nil
		}

		text := strings.TrimRight(sanitize.Line(sanitize.Shorten(string(e.Line), 2000)), " ")
		line := skepapi.RequestLine{Time: e.Time, Service: s.Spec.Name, Text: text}
		switch {
		case len(named) < linesWithID && strings.Contains(text, r.ID):
			named = append(named, line)
		case !e.Time.After(end):
			before = append(before[max(0, len(before)+1-linesBefore):], line)
		case len(after) < linesAfter:
			after = append(after, line)
		}
		return nil
	})

	return slices.Concat(named, before, after), err
}
