package conditions

import (
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

// rollbackAge is how long an automatic rollback is a condition. A deploy of the old file changes nothing, and so cannot
// end it.
const rollbackAge = 24 * time.Hour

// update returns why the last update was paused or rolled back automatically, and when that condition expires.
func update(now time.Time, v store.View, s *cluster.Service, tasks []*cluster.Task) (detail string, wakeAt time.Time) {
	u := s.Update
	if u == nil || u.StartedAt == nil {
		return "", wakeAt
	}
	switch u.State {
	case swarm.UpdateStatePaused:
		detail = "its update has failed and is paused"
	case swarm.UpdateStateRollbackPaused:
		detail = "its rollback has failed and is paused"
	case swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackCompleted:
		wakeAt = reconcile.After(*u.StartedAt, rollbackAge, now)
		// A user's rollback keeps a previous spec, or ends at once if the update still waited for its hook.
		if s.Previous != nil || u.CompletedAt != nil && u.CompletedAt.Equal(*u.StartedAt) || !wakeAt.After(now) {
			return "", time.Time{}
		}
		detail = "its update has failed and was rolled back"
	default:
		return "", wakeAt
	}
	var last *cluster.Task
	for _, t := range tasks {
		if t = t.Seen(); u.CompletedAt != nil && t.Status.At.After(*u.CompletedAt) { // a task that ended after the update did not make it fail
			continue
		}
		if (failed(t) || crashed(t)) && t.Status.At.After(u.StartedAt.Add(-shortLife)) && (last == nil || t.CreatedAt.After(last.CreatedAt)) {
			last = t
		}
	}
	if _, answer, checked := strings.Cut(u.Message, statustext.FailedCheck); checked { // no task has ended for that
		answer, _, _ = strings.Cut(answer, statustext.NoRollback)
		detail += ": " + statustext.FailedCheck + answer
	} else if last != nil {
		detail += ": " + reason(v, last)
	}
	if _, cause, refused := strings.Cut(u.Message, statustext.NoRollback); refused {
		cause, _, _ = strings.Cut(cause, "\n") // lines of a log may follow
		detail += statustext.NoRollback + cause
	}
	return detail, wakeAt
}
