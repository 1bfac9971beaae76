package notify

import (
	"context"
	"regexp"
	"slices"
	"strings"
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
	lastLinesShown              = 8       // of a failed service that has logged no error
	// lead is how long before a problem its cause may have been logged.
	lead = 2 * time.Minute
)

// harmlessLevel matches the lines that their program does not count as errors, whatever words they have.
var harmlessLevel = regexp.MustCompile(`\b(DEBUG|INFO|NOTICE|WARN|WARNING)\b|(?i)(\[|level=|"level": ?")(debug|info|note|notice|warn|warning)\b`)

// suspect is a service whose log may explain an alert.
type suspect struct {
	*cluster.Service
	// failed means that the alert is about it.
	failed bool
	// The lines count from since, and the tasks that were created up to until. If until is zero, all tasks count.
	since, until time.Time
}

// loggedErrors returns the errors that were logged while a site or a deploy failed, as lines of the form SERVICE: ERROR.
// names has the services that have logged them. The service that has failed comes first.
func (s *Sender) loggedErrors(ctx context.Context, v store.View, to *cluster.Receiver, a *cluster.Alert) (lines, names []string) {
	quote := func(service string, found []string) {
		for _, line := range found {
			if line = service + ": " + line; !slices.Contains(lines, line) {
				lines = append(lines, line)
			}
		}
		if len(found) > 0 && !slices.Contains(names, service) {
			names = append(names, service)
		}
	}

	r := failedRevision(v, a)
	if r != nil && r.Failure.Output != "" {
		quote(r.Failure.Service, strings.Split(strings.TrimSuffix(r.Failure.Output, "\n"), "\n"))
	}

	// Without a word of error, the last lines are the best guess. Those of a migration are not in the service's log.
	guess := r != nil && r.Failure.Output == "" && r.Failure.Code != cluster.FailedMigration
	all := suspects(v, to, a, r)
	for i, log := range s.readLogs(ctx, v, all) {
		found := lastDistinct(log, errorsShown, all[i].isError)
		if len(found) == 0 && all[i].failed && guess {
			found = lastDistinct(log, lastLinesShown, func(line string) bool { return line != "" && !sanitize.IsStackFrame(line) })
		}
		quote(all[i].Spec.Name, found)
	}

	if a.Kind == health.Commit.Alert() {
		redact(lines, store.Stacks.Get(v, a.Stack))
	}

	return lines, names
}

// failedRevision returns the revision that an alert is about if that has failed after it began to write services, or nil.
func failedRevision(v store.View, a *cluster.Alert) *cluster.Revision {
	if r := store.History(v, a.Stack).Trouble(); aboutDeploy(a) && r.Failure != nil && r.Applied {
		return r
	}

	return nil
}

// redact replaces the stored values of a stack in lines, as in the log of a commit. stack may be nil.
func redact(lines []string, stack *cluster.Stack) {
	if stack == nil {
		return
	}

	var r sanitize.Redactor
	for name, value := range stack.Running.Variables {
		r.Add(name, value)
	}
	for name, value := range stack.Values.Variables {
		r.Add(name, value)
	}
	for name, value := range stack.Values.Secrets {
		r.Add(name, string(value))
	}

	for i, line := range lines {
		lines[i] = r.Redact(line)
	}
}

// suspects returns at most maxSuspects services of an alert's stack, the failed one first, and then those that it needs in
// other stacks of the receiver. Only alerts about a site have any, and those about a revision r, which is otherwise nil.
func suspects(v store.View, to *cluster.Receiver, a *cluster.Alert, r *cluster.Revision) (all []suspect) {
	subject := suspect{Service: v.Service(a.ServiceID), failed: true, since: a.Since.Add(-lead)}
	switch {
	case r != nil: // later tasks are those of its undo
		subject.Service, subject.since, subject.until = v.ServiceByName(r.Failure.Service), r.Started(), r.Settled()
	case subject.Service == nil, a.Kind != health.Site.Alert() && a.Kind != health.Routes.Alert():
		return nil
	}

	if subject.Service != nil && (r == nil || subject.Spec.Labels[cluster.LabelStack] == a.Stack) {
		all = append(all, subject)
	}
	for _, s := range v.Services() {
		inStack := a.Stack != "" && s.Spec.Labels[cluster.LabelStack] == a.Stack
		if inStack && s != subject.Service && (r != nil || problems.MayNeed(v, subject.ID, s.ID)) {
			all = append(all, suspect{Service: s, since: subject.since, until: subject.until})
		}
	}
	for _, s := range v.Services() {
		stack := s.Spec.Labels[cluster.LabelStack]
		isOther := stack != a.Stack && subject.Service != nil && receives(to, &cluster.Problem{Stack: stack})
		if isOther && problems.MayNeed(v, subject.ID, s.ID) {
			all = append(all, suspect{Service: s, since: subject.since, until: subject.until})
		}
	}

	return all[:min(len(all), maxSuspects)]
}

// isError reports whether a line of the suspect's log is worth quoting.
func (s suspect) isError(line string) bool {
	return sanitize.HasErrorWord(line) && !sanitize.IsStackFrame(line) && (s.failed || !harmlessLevel.MatchString(line))
}

// readLogs returns the lines of the newest tasks of each suspect, those of the newest task last.
func (s *Sender) readLogs(ctx context.Context, v store.View, all []suspect) [][]string {
	if s.Lines == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, tailTime)
	defer cancel()

	logs := make([][]string, len(all))
	var reading sync.WaitGroup // a node that is gone must not use up the time of the others
	for i, x := range all {
		reading.Go(func() {
			for _, t := range x.newestTasks(v) {
				logs[i] = slices.Concat(s.Lines(ctx, t.ID, linesRead, x.since), logs[i])
			}
		})
	}
	reading.Wait()

	return logs
}

// newestTasks returns at most tasksOfSuspect tasks that ran in the suspect's time, the newest first.
func (s suspect) newestTasks(v store.View) []*cluster.Task {
	tasks := slices.DeleteFunc(slices.Clone(v.TasksOf(s.ID)), func(t *cluster.Task) bool {
		earlier := t.Status.State.Terminal() && t.Status.At.Before(s.since)
		later := !s.until.IsZero() && t.CreatedAt.After(s.until)

		return t.Status.State < cluster.StateStarting || earlier || later
	})
	slices.SortFunc(tasks, func(a, b *cluster.Task) int { return b.CreatedAt.Compare(a.CreatedAt) })

	return tasks[:min(len(tasks), tasksOfSuspect)]
}

// lastDistinct returns the last n lines for which wanted holds. Of lines that differ only in their numbers it returns one.
func lastDistinct(log []string, n int, wanted func(string) bool) (lines []string) {
	seen := map[string]bool{}
	for _, line := range slices.Backward(log) {
		if text := sanitize.WithoutFigures(line); len(lines) < n && !seen[text] && wanted(line) {
			seen[text] = true
			lines = append(lines, line)
		}
	}
	slices.Reverse(lines)

	return lines
}
