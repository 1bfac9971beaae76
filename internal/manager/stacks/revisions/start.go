package revisions

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// wanted returns the names of the services that must be ready for a revision to serve. content may be nil.
func wanted(r *cluster.Revision, content *revision.Content) (names []string) {
	switch {
	case r.Cause == cluster.ByRestart:
		return r.Order.Only
	case content == nil:
		return nil
	}

	for _, s := range content.Stack.Services {
		name := s.Spec.Name
		concerned := r.Cause != cluster.ByAutoRollback && !r.Order.OnlyValues || slices.Contains(r.Order.Only, name)
		if r.Order.Edit != nil {
			concerned = name == r.Order.Edit.Spec.Name
		}

		if concerned && !slices.Contains(r.Skipped, name) {
			names = append(names, name)
		}
	}

	return names
}

// unwritten reports whether a revision has yet to create or update a service.
func unwritten(r *cluster.Revision, name string) bool {
	return slices.ContainsFunc(r.Writes, func(w cluster.ServiceWrite) bool {
		return w.Name == name && !w.Done && w.Verb != string(skepapi.Remove)
	})
}

// start writes each service as soon as those that it depends on are ready, and waits until all are.
func (s *step) start() {
	r := s.r
	r.Waits = ""
	s.ledger.releaseHolds(r, func(name string) bool { return !unwritten(r, name) })

	if s.awaitsSchemas() || s.failsWithAService() || !s.write() {
		return
	}

	names := wanted(r, s.content)
	migrates := func(name string) bool { return s.services[name].migrates || unwritten(r, name) }
	if r.Phase == cluster.Migrating && !slices.ContainsFunc(names, migrates) {
		r.Enter(cluster.Starting, s.Now)
	}

	missing := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return s.services[name].ready })
	switch {
	case len(missing) == 0 && len(s.operations) == 0:
		r.Enter(cluster.Checking, s.Now)
	case s.stalled():
		s.failStalled(missing)
	}
}

// write asks for the writes that can be carried out now. One that waits holds back no other, since the service that it
// waits for may need that other one. It returns false if the revision has failed.
func (s *step) write() bool {
	r := s.r
	if !slices.ContainsFunc(r.Writes, func(w cluster.ServiceWrite) bool { return !w.Done }) {
		return true
	}

	p := s.plan()
	if p == nil {
		return false
	}

	for _, x := range p.MissingObjects() {
		s.do(applyStep{x, p})
	}
	if len(s.operations) > 0 {
		return true
	}

	// A former leader may have made a write without recording it.
	pending := p.Pending(false)
	left := slices.Concat(pending, p.Pending(true))
	for i, w := range r.Writes {
		r.Writes[i].Done = !slices.ContainsFunc(left, func(x plan.Step) bool { return x.Name == w.Name })
	}

	// Other services may need the database, so an upgrade comes before all writes.
	if at := slices.IndexFunc(r.Writes, awaitsUpgrade); at >= 0 {
		w := &r.Writes[at]
		return continueUpgrade(s, p, pending[slices.IndexFunc(pending, func(x plan.Step) bool { return x.Name == w.Name })], &w.Upgrade)
	}

	for i, x := range pending {
		if slices.ContainsFunc(pending[:i], func(earlier plan.Step) bool { return earlier.Precedes(x) }) {
			continue
		}

		ready, failure := s.mayWrite(p, x, pending)
		if ready {
			ready, failure = s.hooksEnded(p.HooksBefore(x))
		}

		switch {
		case failure != nil:
			s.failWithService(*failure)
			return false
		case ready && p.Busy(x):
			r.Waits = "the job " + x.Name
		case ready:
			s.do(applyStep{x, p})
		}
	}

	return true
}

// mayWrite is dependenciesReady, except that a service is not removed before one of its successors can take its place. So
// it still serves while a migration runs.
func (s *step) mayWrite(p *plan.Plan, x plan.Step, pending []plan.Step) (ready bool, failure *cluster.Failure) {
	waits := false
	for _, next := range pending {
		if !x.MakesRoomFor(next) {
			continue
		}
		if ready, failure = s.dependenciesReady(p, next); ready || failure != nil {
			return ready, failure
		}
		waits = true
	}

	if waits {
		return false, nil
	}
	return s.dependenciesReady(p, x)
}

// hooksEnded reports whether the pre-update hooks of some services have succeeded, or need not run.
func (s *step) hooksEnded(names []string) (ended bool, _ *cluster.Failure) {
	for _, name := range names {
		status := s.services[name]
		switch {
		case !status.migrates && !unwritten(s.r, name):
		case s.awaitsLostNode():
			return false, nil
		default:
			return false, status.failure
		}
	}

	return true, nil
}

// dependenciesReady reports whether the services that a step depends on meet their conditions. It returns a failure if
// one that it needs never will.
func (s *step) dependenciesReady(p *plan.Plan, x plan.Step) (ready bool, _ *cluster.Failure) {
	if x.Service == nil {
		return true, nil
	}

	ready = true
	for _, a := range x.Service.After {
		name := compose.ServiceName(s.r.Stack, a.Service)
		status, observed := s.services[name]

		// A task that starts too early is restarted, but a hook has one attempt.
		if status.awaitsCheck && p.RunsHook(x) && !slices.Contains(s.r.Order.Ailing, name) {
			a.Healthy = true
		}

		switch {
		case !observed && !unwritten(s.r, name), status.satisfies(a): // the first is skipped, or is no part of an undo
		case status.failure == nil || s.awaitsLostNode():
			ready = false
		case !a.Optional:
			failure := *status.failure
			failure.Detail = fmt.Sprintf("service %s waits for %s (depends_on): %s", x.Name, a.Service, failure.Detail)
			return false, &failure
		}
	}

	return ready, nil
}

// failsWithAService fails the revision if one of its services is gone or will not run, and reports whether it has.
// Until all are written, only one that others depend on can fail it, since the rest may be waiting for those.
func (s *step) failsWithAService() bool {
	r, names := s.r, wanted(s.r, s.content)

	for _, name := range names {
		if s.service(name) == nil && !unwritten(r, name) {
			s.failWith(cluster.Failure{
				Code: cluster.FailedInterrupted, Service: name, Stays: cluster.StaysByUser,
				Detail: "another client has removed service " + name + " meanwhile",
			})
			return true
		}
	}

	if s.awaitsLostNode() || slices.ContainsFunc(names, func(name string) bool { return unwritten(r, name) }) {
		return false
	}

	othersReady := !slices.ContainsFunc(names, func(name string) bool { return !s.services[name].ready && !slices.Contains(r.Order.Ailing, name) })
	for _, name := range names {
		failure, ailing := s.services[name].failure, slices.Contains(r.Order.Ailing, name)
		if failure == nil || ailing && !othersReady {
			continue
		}

		f := *failure
		if ailing {
			f.Stays = cluster.StaysEarlier
		}
		s.failWithService(f)

		return true
	}

	return false
}

// failWithService fails the revision, unless a power cut has ended the job of the failure: that is written again. A
// restart of its task would not wait for the database, which may have lost power too.
func (s *step) failWithService(f cluster.Failure) {
	r := s.r
	at := slices.IndexFunc(r.Writes, func(w cluster.ServiceWrite) bool { return w.Name == f.Service && w.Done })
	job, task := s.service(f.Service), s.View.Task(f.TaskID)

	if at >= 0 && job != nil && task != nil && task.Iteration != 0 && task.LostWithHost() {
		losses := slices.DeleteFunc(slices.Clone(s.View.TasksOf(job.ID)), func(t *cluster.Task) bool {
			return !t.LostWithHost() || t.CreatedAt.Before(r.Began())
		})
		if len(losses) < maxLosses {
			r.Writes[at].Done = false
			r.Writes[at].ForceUpdate++ // with the old value, the next plan would find the write done
			warn(r, "the job "+f.Service+" runs again, because its host went down")
			return
		}
	}

	s.failWith(f)
}

// awaitsLostNode reports whether a migration waits for a node, and notes that.
func (s *step) awaitsLostNode() bool {
	n := lostNode(s.Now, s.View, s.r)
	if n != nil {
		s.r.Waits = "node " + n.Hostname() + ", which is down"
	}

	return n != nil
}

// lostNode returns a node of a migrating stack that has lately gone down, or nil. The migration may go on there, or need a
// database there, so that an undo would run the old code on the new schema.
func lostNode(now time.Time, v store.View, r *cluster.Revision) *cluster.Node {
	if r.Phase != cluster.Migrating {
		return nil
	}

	for _, n := range v.Nodes() {
		if !n.Down() || n.Status.Since.Before(r.Began()) || now.Sub(n.Status.Since) > lostNodeWait {
			continue
		}

		ofStack := func(t *cluster.Task) bool {
			s := v.Service(t.ServiceID)
			if s != nil && s.HookOf != nil {
				s = v.Service(s.HookOf.Service)
			}
			return s != nil && s.Spec.Labels[cluster.LabelStack] == r.Stack && t.MayBeAlive()
		}
		if slices.ContainsFunc(v.TasksOn(n.ID), ofStack) {
			return n
		}
	}

	return nil
}

// stalled reports whether a commit or a temporary copy has not served within readiness.DefaultTimeout, not counting jobs,
// hooks and moves of data. No client waits for such a revision, so nobody would cancel it.
func (s *step) stalled() bool {
	return (s.r.Build != nil || s.Stack.Temporary != nil) && s.r.Waits == "" && s.Now.Sub(s.active) > readiness.DefaultTimeout
}

// failStalled fails the revision, with the reason of each service that is missing.
func (s *step) failStalled(missing []string) {
	lines := []string{fmt.Sprintf("the stack does not serve within %.0f minutes", readiness.DefaultTimeout.Minutes())}
	for _, name := range missing {
		if status, observed := s.services[name]; observed && !status.serves {
			lines = append(lines, status.why)
		}
	}

	s.failWith(cluster.Failure{Code: cluster.FailedTimeout, Detail: strings.Join(lines, "\n")})
}
