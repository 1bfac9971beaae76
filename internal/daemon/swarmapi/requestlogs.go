package swarmapi

import (
	"context"
	"fmt"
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
	// A log is read from logMargin before a request until logMargin after it.
	logMargin = 2 * time.Second
	// crashMargin is how far back the log is read of a service that had no task for the request.
	crashMargin = 5 * time.Minute
)

// loggedDuring returns what was logged during a request by its task, and by the services of its stack that have data, and by
// those of any stack that its service needs. It reads only services whose ids are in allowed.
func loggedDuring(ctx context.Context, node *membership.Node, v store.View, r skepapi.Request, allowed []string) (
	log []skepapi.RequestLine, missing []string,
) {
	own := v.ServiceByName(r.Service)
	services := []*cluster.Service{own}
	for _, id := range allowed {
		s := v.Service(id)
		hasItsData := r.Stack != "" && s.Spec.Labels[cluster.LabelStack] == r.Stack && hasVolume(s)
		if s != own && len(services) < maxRequestLogs && (hasItsData || problems.MayNeed(v, own.ID, id)) {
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

	var lines selection
	err := taskLogs{node}.Logs(ctx, s.ID, "", servicelogs.Options{LogsOptions: opts}, func(bool) {}, func(e servicelogs.Entry) error {
		if !own || r.Task == "" || e.TaskID == r.Task {
			text := strings.TrimRight(sanitize.Line(sanitize.Shorten(string(e.Line), 2000)), " ")
			lines.add(skepapi.RequestLine{Time: e.Time, Service: s.Spec.Name, Text: text}, r)
		}
		return nil
	})

	shown := slices.Concat(lines.named, lines.before, lines.after, lines.errors)
	if left := lines.read - len(shown); left > 0 {
		text := fmt.Sprintf("[%d more lines of these seconds are left out]", left)
		shown = append(shown, skepapi.RequestLine{Time: opts.Until, Service: s.Spec.Name, Text: text})
	}

	return shown, err
}

// selection has the lines of a log that are shown with a request.
type selection struct {
	named         []skepapi.RequestLine // they have its id
	before, after []skepapi.RequestLine // the nearest to its end
	errors        []skepapi.RequestLine // of those that are further away
	read          int
}

func (s *selection) add(line skepapi.RequestLine, r skepapi.Request) {
	const maxBefore, maxOthers = 60, 20

	s.read++
	switch {
	case len(s.named) < maxOthers && strings.Contains(line.Text, r.ID):
		s.named = append(s.named, line)
		return
	case !line.Time.After(r.Time.Add(r.Duration)):
		if s.before = append(s.before, line); len(s.before) <= maxBefore {
			return
		}
		line, s.before = s.before[0], s.before[1:]
	case len(s.after) < maxOthers:
		s.after = append(s.after, line)
		return
	}

	repeats := func(other skepapi.RequestLine) bool {
		return sanitize.WithoutFigures(other.Text) == sanitize.WithoutFigures(line.Text)
	}
	if len(s.errors) < maxOthers && sanitize.HasErrorWord(line.Text) && !slices.ContainsFunc(s.errors, repeats) {
		s.errors = append(s.errors, line)
	}
}
