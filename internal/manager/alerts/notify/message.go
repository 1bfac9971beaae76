package notify

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/send"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	maxAffected = 20
	tailTime    = 5 * time.Second
)

// Sender writes messages and sends them.
type Sender struct {
	Manager string // host name of this manager
	// Send sends one message; see send.Dialer.Deliver.
	Send func(context.Context, *cluster.ReceiverSpec, send.Message) error
	// Tail returns the last lines of a task's log. It may be nil.
	Tail     func(ctx context.Context, taskID string) string
	Lines    Lines    // may be nil
	Requests Requests // may be nil
}

// Test sends a message that says that the receiver works.
func (s *Sender) Test(ctx context.Context, v store.View, r *cluster.Receiver, id string) error {
	m := s.message(v, &cluster.Alert{ID: id, Problem: cluster.Problem{
		Kind: "test", Name: r.Name, Title: "Alerts reach receiver " + r.Name, Reason: "this message was asked for with 'skep alert receiver test'", Since: time.Now(),
	}}, send.Test)
	return s.Send(ctx, &r.ReceiverSpec, m)
}

func (s *Sender) message(v store.View, a *cluster.Alert, event send.Event) send.Message {
	m := send.Message{Event: event, ID: a.ID, Problem: a.Problem, Manager: s.Manager}
	if c := v.Cluster(); c != nil {
		m.Swarm = c.ID
	}
	if event == send.Resolved {
		m.Ended, m.Advice = a.Ended, ""
		m.Replaced = a.Replaced
		m.Removed = a.ServiceID != "" && v.Service(a.ServiceID) == nil || a.NodeID != "" && v.Node(a.NodeID) == nil
	}
	return m
}

// sendNext sends a receiver the next message of an alert.
func (s *Sender) sendNext(ctx context.Context, v store.View, r *cluster.Receiver, a *cluster.Alert) error {
	if a.Deliveries[r.ID] == cluster.DeliveryTold {
		return s.Send(ctx, &r.ReceiverSpec, s.message(v, a, send.Resolved))
	}
	m := s.message(v, a, send.Firing)
	m.Repeat = a.Repeats
	for _, other := range store.Alerts.List(v) {
		if other.Cause == a.ID && receives(r, &other.Problem) || siblings(a, other) {
			m.Affected = append(m.Affected, other.Title+": "+sanitize.Shorten(other.Reason, 320))
			if other.Kind == health.Site.Alert() || other.Kind == health.Routes.Alert() { // a phone may show only the title
				m.Title = a.Title + ", and visitors are affected"
			}
		}
	}
	slices.Sort(m.Affected)
	if len(m.Affected) > maxAffected {
		m.Affected = append(m.Affected[:maxAffected], "and more: see 'skep alert ls'")
	}
	if a.Open() {
		if visitors := m.Title != a.Title; visitors || a.Kind == health.Site.Alert() || a.Kind == health.Routes.Alert() || aboutDeploy(a) {
			m.Advice = strings.TrimSpace(s.failingPages(ctx, v, a) + m.Advice)
		}

		lines, services := s.loggedErrors(ctx, v, r, a)
		if len(services) > 0 {
			m.Advice += " Errors of that time are in the logs of " + strings.Join(services, ", ") + "."
		}

		if r.Logs && len(lines) > 0 {
			m.Log = lines
		} else if r.Logs {
			m.Log = s.lastLines(ctx, v, a)
		}
	}
	return s.Send(ctx, &r.ReceiverSpec, m)
}

// lastLines returns the end of the log of what has failed, if there is one.
func (s *Sender) lastLines(ctx context.Context, v store.View, a *cluster.Alert) (lines []string) {
	var text string
	switch service := v.Service(a.ServiceID); {
	case a.Kind == health.Commit.Alert():
		text = buildLog(v, store.History(v, a.Stack).Trouble())
	case service == nil:
	case a.Kind == health.Backup.Alert():
		text = dumpOutput(v, service)
	case a.Kind == health.Hook.Alert() && service.Hook != nil:
		_, text, _ = strings.Cut(service.Hook.Failure, "\n")
	case a.Kind == health.Hook.Alert() && service.Update != nil:
		_, text, _ = strings.Cut(service.Update.Message, "\n")
	case s.Tail != nil && a.Kind == health.Site.Alert():
		if i := slices.IndexFunc(v.TasksOf(service.ID), func(t *cluster.Task) bool { return t.Active() && t.Status.Serving }); i >= 0 {
			ctx, cancel := context.WithTimeout(ctx, tailTime)
			defer cancel()
			text = s.Tail(ctx, v.TasksOf(service.ID)[i].ID)
		}
	case s.Tail != nil && slices.Contains([]string{health.Replicas.Alert(), health.Update.Alert(), health.Schedule.Alert()}, a.Kind):
		if t := lastCrash(v, a); t != nil {
			ctx, cancel := context.WithTimeout(ctx, tailTime)
			defer cancel()
			text = s.Tail(ctx, t.ID)
		}
	}
	for line := range strings.Lines(text) {
		lines = append(lines, strings.TrimPrefix(strings.TrimSuffix(line, "\n"), "  | "))
	}
	if check := slot.FailedCheck(v.TasksOf(a.ServiceID)); check != "" && (a.Kind == health.Replicas.Alert() || a.Kind == health.Update.Alert()) {
		lines = append(lines, "health check: "+check)
	}
	return lines
}

// buildLog returns the end of the log of a commit's job. It returns "" if that may have values of the stack, or if the
// commit has failed after its build.
func buildLog(v store.View, r *cluster.Revision) (text string) {
	if r.Build == nil || r.Applied {
		return ""
	}

	log := store.RunLogs.Get(v, r.Build.ID)
	if log == nil || !log.Redacted {
		return ""
	}

	all := slices.Collect(strings.Lines(string(log.Text)))
	for _, line := range all[max(0, len(all)-20):] {
		text += strings.TrimRight(sanitize.Line(sanitize.Cut(line, 300)), " ") + "\n"
	}

	return text
}

// dumpOutput returns what the dump command of a service has printed, if its last backup has failed.
func dumpOutput(v store.View, s *cluster.Service) string {
	batch := slot.LastBatch(store.Backups.List(v), func(b *cluster.Backup) bool {
		return b.OfService() && b.Service == s.Spec.Name && b.Over() && !b.Requested.Before(s.CreatedAt)
	})
	if b := slot.Failure(batch); b != nil {
		return sanitize.Text(b.Output)
	}

	return ""
}

// lastCrash returns the last task of the alert's service that has failed since shortly before the problem, or nil. If
// the service lacks replicas, an exit with code 0 counts too.
func lastCrash(v store.View, a *cluster.Alert) (last *cluster.Task) {
	for _, t := range v.TasksOf(a.ServiceID) {
		t = t.Seen()
		crashed := t.Status.State == cluster.StateFailed || slot.TimedOut(t) ||
			t.Status.State == cluster.StateComplete && a.Kind == health.Replicas.Alert()
		if crashed && t.Status.At.After(a.Since.Add(-5*time.Minute)) && (last == nil || t.Status.At.After(last.Status.At)) {
			last = t
		}
	}
	return last
}
