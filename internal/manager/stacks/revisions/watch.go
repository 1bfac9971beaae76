package revisions

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	// problemTime is how long requests must fail for their problem to fail a watch. Few bursts of errors last so long.
	problemTime = 100 * time.Second
	// nodeRecovery is how long the loss of a node may cause failed requests.
	nodeRecovery = 5 * time.Minute
)

// watchTime returns how long the requests of a service are compared with those before. It is 0 if they are not.
func watchTime(v store.View, s *cluster.Service) time.Duration {
	if v.Gateway() == nil || v.Routes()[s.ID] == nil {
		return 0
	}

	return s.WatchTime()
}

// beginWatch lets a revision serve. It is watched if it has changed services, and could be undone.
func (s *step) beginWatch() {
	r, order := s.r, s.r.Order
	isUpdate := r.BackTo == 0 && r.Cause != cluster.ByRestart
	undoable := isUpdate && order.Fallback != 0 && differsFrom(r, s.ledger.History.Get(order.Fallback))

	order.Watched = map[string]cluster.WatchedService{}
	for _, name := range wanted(r, s.content) {
		service := s.service(name)
		before, changed := order.Before[name]
		length, labelled := watchTime(s.View, service), service.Options().UpdateWatch > 0

		if labelled && len(order.Before) > 0 && r.BackTo == 0 && (!undoable || before.NewSite()) {
			r.Remarks = append(r.Remarks, "service "+name+" was not judged: it had no requests before the deploy")
		}
		if !undoable || len(order.Before) == 0 || before.New && length == 0 {
			continue
		}

		// The requests of a site also show what a change of its database has done.
		if !changed {
			before.Baseline = s.traffic[service.ID].baseline
		}
		if length > 0 || changed && service.Updating() {
			order.Watched[name] = cluster.WatchedService{Version: slot.VersionOf(service.Spec), Baseline: before.Baseline}
			r.Awaited = r.Awaited || labelled && !before.NewSite()
		}
	}

	if len(order.Watched) == 0 {
		r.Enter(cluster.Served, s.Now)
		return
	}

	r.Enter(cluster.Monitoring, s.Now)
	order.CalmSince = s.Now
}

// watch ends a revision that serves, once the watches of its services are over or one has found it worse.
func (s *step) watch() {
	r, order := s.r, s.r.Order
	if s.watchedServiceChanged() {
		return
	}

	// A new leader has no counts from before its election. The next step has those from the new start on.
	if s.since.After(order.CalmSince) {
		order.CalmSince = s.since
		return
	}
	if s.nodeFails() && s.Now.Sub(order.CalmSince) >= reportEvery {
		order.CalmSince = s.Now
		return
	}

	open := false
	if problem := s.newProblem(); problem != nil {
		if problem.Condition == string(health.Replicas) || s.Now.Sub(problem.Since) >= problemTime {
			s.failWatch(problem.Name, problem.Reason, "")
			return
		}
		open = true // it may yet pass
	}

	var remarks []string
	for _, name := range slices.Sorted(maps.Keys(order.Watched)) {
		verdict := s.judgeRequests(s.service(name))
		if verdict.worse != "" {
			s.failWatch(name, verdict.worse, verdict.stays)
			return
		}

		open = open || verdict.open
		if verdict.remark != "" {
			remarks = append(remarks, "service "+name+" "+verdict.remark)
		}
	}

	if !open {
		r.Remarks = append(r.Remarks, remarks...)
		r.Enter(cluster.Served, s.Now)
	}
}

// watchedServiceChanged ends the watch if the update of a service has failed or a user has changed one, and reports
// whether it has.
func (s *step) watchedServiceChanged() bool {
	r := s.r

	for _, name := range slices.Sorted(maps.Keys(r.Order.Watched)) {
		service := s.service(name)
		u := cmp.Or(cmp.Or(service, &cluster.Service{}).Update, &swarm.UpdateStatus{StartedAt: &time.Time{}})
		ofRevision := u.StartedAt != nil && !u.StartedAt.Before(r.Began())
		rolledBack := ofRevision && strings.HasPrefix(string(u.State), "rollback")
		unchanged := service != nil && slot.VersionOf(service.Spec) == r.Order.Watched[name].Version

		switch {
		case rolledBack && service.Previous != nil: // the swarm's own rollback leaves no previous spec
			s.failWith(cluster.Failure{
				Code: cluster.FailedRegression, Service: name, Stays: cluster.StaysByUser, Detail: "service " + name + " was rolled back while it was monitored",
			})
		case rolledBack, unchanged && ofRevision && u.State == swarm.UpdateStatePaused:
			s.failWatch(name, "its "+u.Message, "")
		case !unchanged:
			r.Remarks = append(r.Remarks, "its monitoring has ended with a change of service "+name)
			r.Enter(cluster.Served, s.Now)
		default:
			continue
		}

		return true
	}

	return false
}

// failWatch fails a revision that serves, but worse than the version before it. It is undone only if that is safe for the data,
// and stays is empty.
func (s *step) failWatch(name, reason string, stays cluster.StayReason) {
	r := s.r
	f := cluster.Failure{Code: cluster.FailedRegression, Service: name, Detail: "service " + name + ": " + reason, Stays: stays}

	asked := false
	for watched := range r.Order.Watched {
		spec := cmp.Or(s.content.Service(watched), &compose.Service{}).Spec
		asked = asked || spec.UpdateConfig != nil && spec.UpdateConfig.FailureAction == swarm.UpdateFailureActionRollback
	}
	if !asked {
		effect, known := s.migrationEffect()
		if !known {
			return
		}
		if effect != "" {
			f.Stays = cluster.StaysMigrated
			f.Detail += "\n" + effect
		}
	}

	for changed, before := range r.Order.Before {
		service := s.service(changed)
		isNew := func(volume string) bool { return !slices.Contains(before.Volumes, volume) }
		if service != nil && !before.New && slices.ContainsFunc(cluster.WrittenVolumes(service.Spec), isNew) {
			f.Stays = cluster.StaysNewVolume
		}
	}

	s.failWith(f)
}

// newProblem returns the oldest problem that a changed service has got since the revision began, or nil. What a failing
// node may have caused does not count.
func (s *step) newProblem() (oldest *skepapi.ProblemStatus) {
	r := s.r
	since := r.Began()
	if r.Order.CalmSince.After(r.Entered(cluster.Monitoring)) {
		since = r.Order.CalmSince
	}
	if s.nodeFails() {
		return nil
	}

	for _, p := range s.problems {
		_, changed := r.Order.Before[p.Name]
		ofRelease := slices.Contains([]health.Kind{health.Replicas, health.Routes, health.Site, health.TaskHangs}, health.Kind(p.Condition))
		if changed && ofRelease && p.Since.After(since) && (oldest == nil || p.Since.Before(oldest.Since)) {
			oldest = &p
		}
	}

	return oldest
}

// nodeFails reports whether a node, or the network between nodes, has a problem that makes requests fail whatever was deployed.
func (s *step) nodeFails() bool {
	return slices.ContainsFunc(s.problems, func(p skepapi.ProblemStatus) bool {
		switch kind := health.Kind(p.Condition); {
		case p.ServiceID != "" || p.Stack != "" || kind == health.DiskFilling:
			return false
		case kind == health.MemoryShort: // the release itself may have caused it
			return false
		case kind == health.NodeDown:
			return s.Now.Sub(p.Since) < nodeRecovery
		default:
			return slices.Contains(health.Site.Rule().Causes, kind)
		}
	})
}

// verdict is what the watch of a service has found so far. At most one of the first three fields is set.
type verdict struct {
	open          bool
	worse, remark string
	stays         cluster.StayReason // why worse is no reason for an undo, or ""
}

// judgeRequests compares the requests of a service with those of the hour before the revision.
func (s *step) judgeRequests(service *cluster.Service) verdict {
	r, length := s.r, watchTime(s.View, service)
	name, start, from := service.Spec.Name, r.Entered(cluster.Monitoring), r.Order.CalmSince
	if length == 0 || r.Order.Before[name].NewSite() {
		return s.judgeUpdate(service)
	}

	end, before := start.Add(length), r.Order.Watched[name].Baseline
	periods := s.traffic[service.ID].periods
	after := sum(periods)
	numbers := compare(before, after)

	switch decline := declineOf(before, periods, store.GoodVisits.Get(s.View, service.ID) != nil); {
	case decline != "" || worse(before, periods):
		return verdict{worse: cmp.Or(decline, numbers)}
	case s.Now.Before(end):
		return verdict{open: true}
	case worse(withDoubtful(before), mapCounts(periods, withDoubtful)):
		return verdict{worse: compare(withDoubtful(before), withDoubtful(after)), stays: cluster.StaysFewClients}
	case from.Sub(start) > length/4:
		return verdict{remark: "was not judged: a node was failing"}
	case incomplete(periods) > len(periods)/4:
		return verdict{remark: "was not judged: a gateway has not reported its requests"}
	case before.Incomplete && before.Requests < minRequests:
		return verdict{remark: "was not judged: its requests before the deploy are not known"}
	case min(before.Requests, after.Requests) < minRequests:
		return verdict{remark: "had no problem, but was not judged for too little traffic: " + numbers}
	case after.Doubtful >= minFailures && after.Doubtful > before.Doubtful:
		return verdict{remark: fmt.Sprintf("was not judged: %d requests failed after the deploy, but for too few clients to count", after.Doubtful)}
	case after.Failed >= minFailures && rises(before, after):
		return verdict{remark: "was not judged, since its errors may be chance: " + numbers}
	}

	return verdict{remark: "works as well as before: " + numbers}
}

// judgeUpdate waits for the end of the update of a service whose requests are not compared.
func (s *step) judgeUpdate(service *cluster.Service) verdict {
	switch {
	case !service.Updating():
		return verdict{}
	case s.Now.Sub(s.r.Entered(cluster.Monitoring)) < cluster.DefaultWatch:
		return verdict{open: true}
	}

	return verdict{remark: "was not judged: its update has not ended"}
}

// incomplete returns the number of periods of which reports are missing.
func incomplete(periods []cluster.RequestCounts) (n int) {
	for _, p := range periods {
		if p.Incomplete {
			n++
		}
	}

	return n
}
