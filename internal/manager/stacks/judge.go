package stacks

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/statustext"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// judge is what this leader has seen of a pending deploy. A new leader starts each wait again.
type judge struct {
	*Loop
	started time.Time // of the deploy
	since   time.Time // when this leader first saw it
	active  time.Time // when the deploy last had a reason to take long; see stalled
	tracker *readiness.Tracker
	sites   map[string]*siteCheck // by service; nil while a service is not ready
	watch   watch
}

// decide moves a pending deploy on.
func (j *judge) decide(ctx context.Context, x *record) {
	missing := func(name string) bool { return x.service(name) == nil }
	switch applied := x.Open.Renewed.IsZero(); {
	case x.Open.Blocked != "" && x.Last().ConfigID == x.newest().ID:
		j.fail(x, x.Open.Blocked, x.Last().Service, x.Last().TaskID, nil)
	case x.order() != nil && x.checkGrant() != nil:
		x.set(cluster.OutcomeUnfinished, x.checkGrant().Error()+": deploy again to complete the revision")
	case x.Last().ConfigID != x.newest().ID && x.order() == nil, applied && slices.ContainsFunc(x.Open.Services, missing):
		x.supersede()
	case j.stalled(x):
		j.failStalled(ctx, x)
	case x.order() != nil:
		j.observe(x)
	case !applied:
		if j.observe(x); min(x.now.Sub(x.Open.Renewed).Abs(), x.now.Sub(j.since)) > cluster.DeployLease {
			x.set(cluster.OutcomeUnfinished, "its client stopped before it had written all services: deploy again to complete it")
		}
	case x.Last().Outcome == cluster.OutcomeWatching:
		if at := slices.IndexFunc(x.Open.Changed, x.rolledBack); at >= 0 { // a user is at work, so nothing else is undone
			x.set(cluster.OutcomeFailed, "service "+x.Open.Changed[at]+" was rolled back during the watch")
		} else {
			j.checkTraffic(x)
		}
	case !j.checkTasks(ctx, x):
		j.sites = nil
	case j.checkSites(ctx, x):
		j.checkTraffic(x)
	}
}

// stalled reports whether the deploy of a commit has not served within readiness.DefaultTimeout, not counting jobs, hooks,
// backups and moves of data. No client waits for such a deploy, so no other timeout would end it.
func (j *judge) stalled(x *record) bool {
	if x.Open.Run == "" || x.Last().Outcome == cluster.OutcomeWatching {
		return false
	}
	movesData := func(s *cluster.Service) bool { // only the shown status says so, not the stored one
		return statustext.ReasonOfUpdate(j.ShowService(x.v, s).UpdateStatus) == statustext.AwaitsMove
	}
	mayTakeLong := func(name string) bool {
		s := x.service(name)
		return s != nil && (s.Hook != nil && s.Hook.Failure == "" || movesData(s) ||
			slices.ContainsFunc(x.v.TasksOf(s.ID), func(t *cluster.Task) bool {
				return cluster.Job(s.Spec) && slot.ScheduleOf(s) == nil && t.Status.State == cluster.StateRunning
			}))
	}
	if j.active.IsZero() || x.Last().Progress.Waits != "" || slices.ContainsFunc(x.Open.Services, mayTakeLong) {
		j.active = x.now
	}
	return x.now.Sub(j.active) > readiness.DefaultTimeout
}

// failStalled fails a stalled deploy, with the reason of each service that does not serve.
func (j *judge) failStalled(ctx context.Context, x *record) {
	reason := fmt.Sprintf("the stack does not serve within %.0f minutes", readiness.DefaultTimeout.Minutes())
	x.Open.Renewed = time.Time{} // so that all services are observed
	for _, s := range j.observe(x) {
		if !j.tracker.State[s.Spec.Name].Serves() {
			text, _ := j.tracker.Explain(ctx, s)
			reason += "\n" + text
		}
	}
	j.fail(x, reason, "" /* service */, "" /* taskID */, nil /* objection */)
}

// rolledBack reports whether a service has returned to its previous spec since the last deploy began.
func (x *record) rolledBack(name string) bool {
	u := cmp.Or(x.service(name), &cluster.Service{}).Update
	return u != nil && u.StartedAt != nil && u.StartedAt.After(x.Last().Started) && slices.Contains([]swarm.UpdateState{
		swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackPaused, swarm.UpdateStateRollbackCompleted,
	}, u.State)
}

// observe passes the services to the tracker, and returns them. It skips those that the client may yet update.
func (j *judge) observe(x *record) (all []swarm.Service) {
	for _, name := range x.Open.Services {
		stored := x.service(name)
		if stored == nil || stored.CreatedAt.Before(j.started) && !x.Open.Renewed.IsZero() {
			continue
		}
		s := j.ShowService(x.v, stored)
		was := &swarm.Service{Meta: swarm.Meta{UpdatedAt: j.started}}
		if s.UpdateStatus != nil {
			u := *s.UpdateStatus
			u.Message, _, _ = strings.Cut(u.Message, "\n") // lines of a log may follow, which not every reader may see
			if s.UpdateStatus = &u; u.StartedAt != nil && !u.StartedAt.After(j.started) {
				was.UpdateStatus = &u
			}
		}
		if s.CreatedAt.Before(j.started) {
			j.tracker.Was[name] = was
		}
		j.tracker.Record(name, j.tracker.Observe(s, j.ShowTasks(x.v, s.ID, true)))
		all = append(all, s)
	}
	return all
}

// checkTasks reports whether all services are ready. It fails the deploy if one will not be.
func (j *judge) checkTasks(ctx context.Context, x *record) bool {
	ready := true
	all := j.observe(x)
	for _, s := range all {
		name := s.Spec.Name
		if j.tracker.GivesUp(ctx, s) {
			reason, task := j.tracker.Explain(ctx, s)
			if task == nil {
				task = &swarm.Task{}
			}
			j.fail(x, reason, name, task.ID, nil)
			return false
		}
		if st, d := j.tracker.State[name], x.deploy(); st.FailedTask != nil && d.Service == "" {
			d.Reason, d.Service = clean(name+" "+st.Why), name
		}
		ready = ready && j.tracker.Ready(name, len(x.Open.Changed) > 0)
	}
	if ready && len(x.Open.Changed) > 0 {
		x.deploy().Crashes = j.crashes(ctx, all)
	}
	return ready
}

// crashes describes, for at most ten services, the last task that has failed since the deploy began.
func (j *judge) crashes(ctx context.Context, all []swarm.Service) (lines []string) {
	const most = 10
	for _, s := range all {
		if t := j.tracker.LastFailed(ctx, s); t != nil && len(lines) < most {
			lines = append(lines, sanitize.Shorten(sanitize.Line(readiness.TaskLine(s.Spec.Name, *t, "has ended: "+readiness.Reason(*t))), 300))
		}
	}
	return lines
}

// nodeRecovery is how long the loss of a node may cause failed requests.
const nodeRecovery = 5 * time.Minute

// nodeFails reports whether a node, or the network between nodes, has a problem that makes requests fail whatever was deployed.
func (j *judge) nodeFails(x *record) bool {
	return slices.ContainsFunc(j.Problems(x.now, x.v), func(p skepapi.ProblemStatus) bool {
		switch kind := health.Kind(p.Condition); {
		case p.ServiceID != "" || p.Stack != "" || kind == health.DiskFilling:
			return false
		case kind == health.MemoryShort: // the release itself may have caused it
			return false
		case kind == health.NodeDown:
			return x.now.Sub(p.Since) < nodeRecovery
		default:
			return slices.Contains(health.Site.Rule().Causes, kind)
		}
	})
}
