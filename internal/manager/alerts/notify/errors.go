package notify

import (
	"context"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Lines returns those of the last n lines of a task's log that are not older than since.
type Lines func(ctx context.Context, taskID string, n int, since time.Time) []string

const (
	maxSuspects, tasksOfSuspect = 5, 3
	linesRead, errorsShown      = 1000, 4 // for each task, and for each service
	// lead is how long before a problem its cause may have been logged.
	lead = 2 * time.Minute
)

// errorWords only chooses the lines that a message quotes.
var errorWords = regexp.MustCompile(`(Error|Exception)\b|(?i)\b(errors?|exception|err|fatal|panic|crit|critical|emerg|alert|failed|refused|denied|timeout|timed out|cannot)\b`)

// loggedErrors returns the errors that were logged while a site or a deploy failed, as lines of the form SERVICE: ERROR.
// names has the services that have logged them.
func (s *Sender) loggedErrors(ctx context.Context, v store.View, a *cluster.Alert) (lines, names []string) {
	if s.Lines == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, tailTime)
	defer cancel()
	services, since := suspects(v, a)
	found := make([][]string, min(len(services), maxSuspects))
	var reading sync.WaitGroup // a node that is gone must not use up the time of the others
	for i := range found {
		reading.Go(func() { found[i] = s.errorsOf(ctx, v, services[i], since) })
	}
	reading.Wait()
	for i, errs := range found {
		for _, line := range errs {
			lines = append(lines, services[i].Spec.Name+": "+line)
		}
		if len(errs) > 0 {
			names = append(names, services[i].Spec.Name)
		}
	}
	return lines, names
}

// suspects returns the services whose logs may explain an alert, and the time from which to read these logs. The service
// that has failed is the first, and the others are of the alert's stack. Only alerts about a deploy or a site have any.
func suspects(v store.View, a *cluster.Alert) (services []*cluster.Service, since time.Time) {
	r := store.History(v, a.Stack).Trouble()
	ofDeploy := r.Failure != nil && r.Applied && (a.Kind == health.Deploy.Alert() || a.Kind == health.Commit.Alert())
	subject := v.Service(a.ServiceID)
	if ofDeploy {
		since = r.Started()
	} else if subject != nil && (a.Kind == health.Site.Alert() || a.Kind == health.Routes.Alert()) {
		services, since = append(services, subject), a.Since.Add(-lead)
	} else {
		return nil, since
	}
	for _, s := range v.Services() {
		if a.Stack != "" && s.Spec.Labels[cluster.LabelStack] == a.Stack && s != subject && (ofDeploy || problems.MayNeed(v, subject.ID, s.ID)) {
			services = append(services, s)
		}
	}
	if i := slices.IndexFunc(services, func(s *cluster.Service) bool { return ofDeploy && s.Spec.Name == r.Failure.Service }); i > 0 {
		services[0], services[i] = services[i], services[0]
	}
	return services, since
}

// errorsOf returns the last errors in the logs of the newest tasks of a service that ran after since, the oldest first.
// Of lines that differ only in their numbers it returns one.
func (s *Sender) errorsOf(ctx context.Context, v store.View, service *cluster.Service, since time.Time) (errs []string) {
	tasks := slices.DeleteFunc(slices.Clone(v.TasksOf(service.ID)), func(t *cluster.Task) bool {
		return t.Status.State < cluster.StateStarting || t.Status.State.Terminal() && t.Status.At.Before(since)
	})
	slices.SortFunc(tasks, func(a, b *cluster.Task) int { return b.CreatedAt.Compare(a.CreatedAt) })
	seen := map[string]bool{}
	for _, t := range tasks[:min(len(tasks), tasksOfSuspect)] {
		for _, line := range slices.Backward(s.Lines(ctx, t.ID, linesRead, since)) {
			if text := sanitize.WithoutFigures(line); len(errs) < errorsShown && !seen[text] && errorWords.MatchString(line) {
				seen[text], errs = true, append(errs, line)
			}
		}
	}
	slices.Reverse(errs)
	return errs
}
