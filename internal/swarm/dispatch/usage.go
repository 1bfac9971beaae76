package dispatch

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/telemetry/history"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

// Usage returns what the nodes have reported to this manager, which must be the leader.
func (s *Server) Usage(q skepapi.UsageQuery) (skepapi.Usage, error) {
	l := s.lead.Load()
	if l == nil {
		return skepapi.Usage{}, errs.ErrNotLeader
	}
	// Usage comes with heartbeats, whose interval has jitter, so a fifth is added to the period.
	period := l.period()
	return l.usage.Usage(time.Now(), period+period/5, q), nil
}

// Conditions returns what the nodes have reported by their ids, or nil if this manager does not lead.
func (s *Server) Conditions() map[string][]health.Condition {
	if l := s.lead.Load(); l != nil {
		return l.reports.All()
	}
	return nil
}

// addUsage stores the resource usage of a node and its tasks.
func (l *lead) addUsage(node string, all []history.Part) {
	v := l.srv.Store.View()
	l.usage.Add(time.Now(), node, all, func(id string) *cluster.Task {
		if t := v.Task(id); t != nil && t.NodeID == node {
			return t
		}
		return nil
	})
}

// endedByItself reports whether a status means that a container of a service has ended without a request
// to stop.
func endedByItself(t *cluster.Task, st cluster.Status) bool {
	// For the task of a job, whose Iteration is not 0, completion is the expected end.
	ended := st.Outcome() == cluster.StateFailed || st.Outcome() == cluster.StateComplete && t.Iteration == 0
	return ended && t.ServiceID != "" && t.Desired <= cluster.StateRunning
}

// countEnded counts the containers that ended under earlier leaders, as far as the task history has them.
func (l *lead) countEnded(now time.Time) {
	for _, t := range l.srv.Store.View().Tasks() {
		ended := t.Status.Outcome() == cluster.StateFailed || t.Status.Outcome() == cluster.StateComplete && t.Iteration == 0
		if ended && t.ServiceID != "" && now.Sub(t.Status.At) < time.Hour {
			l.usage.Ended(now, t.Status.At, t)
		}
	}
}

// maxSampled limits Session.Sampled. A node reports no more tasks than that.
const maxSampled = 1000

// sampledOn returns the sampled services with tasks on a node if there are too many to send all, otherwise nil.
func (l *lead) sampledOn(node string) (ids []string) {
	if len(l.shared.Sampled) <= maxSampled {
		return nil
	}
	for _, t := range l.srv.Store.View().TasksOn(node) {
		if _, sampled := slices.BinarySearch(l.shared.Sampled, t.ServiceID); sampled && !t.Status.State.Terminal() {
			ids = append(ids, t.ServiceID)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	return ids[:min(len(ids), maxSampled)]
}

// Load collects the load of services that are scaled.
type Load interface {
	// Sampled returns the sorted ids for Session.Sampled. Views are passed in their order.
	Sampled(store.View) []string
	Add(node string, r traffic.Report)
}
