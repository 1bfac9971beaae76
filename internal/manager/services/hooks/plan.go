// Package hooks runs the commands before and after updates of services, and removes the jobs of one-off commands.
// The leader runs it.
//
// A command runs in a job of its own, with the service's task template. One log entry creates the job and
// records it in the service, so a command runs once, whichever manager leads. The job of a command that has
// failed stays until the next one starts, because it has the log.
package hooks

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

const (
	defaultTimeout = 10 * time.Minute
	reportTime     = time.Minute // after an election, for a node to report its tasks or be found down
	maxName        = 63          // of a service
	maxLost        = 3           // how often a command's host may go down under it before the command fails
)

// planner plans one pass.
type planner struct {
	now       time.Time
	electedAt time.Time // when this manager began to lead
	v         store.View
	newID     func() string
	// tail returns the last lines of a task's log.
	tail          func(task string) string
	checkRollback func(store.View, *cluster.Service) error // may be nil

	todo   reconcile.Todo
	wakeAt time.Time
}

// plan adds the writes for one service that has a hook or runs one.
func (p *planner) plan(s *cluster.Service) {
	switch h := s.Hook; {
	case s.OneOff():
		p.expire(s)
	case s.HookOf != nil:
		p.retire(s)
	case h.Before() && h.Failure != "": // retry the rollback, which an earlier update may have held up
		if c := *s; p.rollBack(&c) {
			p.todo.Add(store.Services.Update(&c))
		}
	case h == nil || h.Failure != "":
	case h.Job != "":
		p.watch(s)
	case (h.Before() || p.updated(s)) && !p.busy(s):
		p.start(s)
	}
}

// updated reports whether all tasks of a service have its spec, and the update has not failed.
func (p *planner) updated(s *cluster.Service) bool {
	if s.Update != nil {
		return s.Update.State == swarm.UpdateStateCompleted
	}
	return slot.NewOutdated(s, p.v).UpToDate(p.v.TasksOf(s.ID))
}

// busy reports whether the command of an earlier update still runs. It is not interrupted, since half a migration
// is worse than a late one.
func (p *planner) busy(s *cluster.Service) bool {
	return slices.ContainsFunc(slot.HookJobs(p.v.Services(), s), func(job *cluster.Service) bool { return !p.result(job).ended })
}

// retire removes the job of a hook if its service is gone. It also removes a job that no update waits for, unless that
// job is running or has the log of a failure. It stops a command that has timed out.
func (p *planner) retire(job *cluster.Service) {
	s := p.v.Service(job.HookOf.Service)
	if s != nil && s.Hook != nil && s.Hook.Job == job.ID && s.Hook.Failure == "" {
		return // see watch
	}
	started := slices.ContainsFunc(p.v.TasksOf(job.ID), func(t *cluster.Task) bool { return t.Status.State >= cluster.StateAssigned })
	if r := p.result(job); s == nil || !started || r.ended && !r.keep {
		p.todo.Add(store.Services.Delete(job))
	} else if t := p.v.Task(r.task); r.ended && t.Active() {
		p.todo.Add(store.UpdateTask(slot.TimeOut(t, job.HookOf.Timeout)))
	}
}

// expire removes the job of a one-off command if its time is up, or if its client or its service is gone.
func (p *planner) expire(job *cluster.Service) {
	end := reconcile.After(job.JobStarted, job.HookOf.Timeout, p.now)
	if renewed := job.HookOf.Renewed; !renewed.IsZero() {
		if renewed.Before(p.electedAt) { // clients cannot renew without a leader
			renewed = p.electedAt
		}
		end = reconcile.Sooner(end, renewed.Add(cluster.OneOffLease))
	}
	if end.After(p.now) && p.v.Service(job.HookOf.Service) != nil {
		p.wakeAt = reconcile.Sooner(p.wakeAt, end)
		return
	}
	p.todo.Add(store.Services.Delete(job))
}

// start creates the job for the hook of a service, and removes earlier ones.
func (p *planner) start(s *cluster.Service) {
	if oldJobs := slot.HookJobs(p.v.Services(), s); len(oldJobs) > 0 {
		for _, job := range oldJobs {
			p.todo.Add(store.Services.Delete(job)) // this write starts another pass
		}
		return
	}
	spec, auth := s.Written()
	o := s.OptionsOf(spec)
	command := o.HookPost
	if s.Hook.Before() {
		command = o.HookPre
	}
	job := &cluster.Service{
		ID: p.newID(), Spec: slot.CommandSpec(s.ID, spec, command), RegistryAuth: auth,
		HookOf: &cluster.HookJob{Service: s.ID, Timeout: cmp.Or(o.HookTimeout, defaultTimeout)},
	}
	job.Spec.Name = s.Spec.Name + "-" + s.Hook.Name()
	if len(job.Spec.Name) > maxName || p.v.ServiceByName(job.Spec.Name) != nil {
		job.Spec.Name = s.Hook.Name() + "-" + job.ID
	}
	job.Run(p.now)
	c, h := *s, *s.Hook
	h.Job, c.Hook = job.ID, &h
	p.todo.Add(store.Services.Create(job), store.Services.Update(&c))
}

// result is the state of a job.
type result struct {
	ended   bool
	failure string // "" if it has succeeded or not ended
	task    string // id; "" if there is none
	keep    bool   // the job stays for its log: it has failed or timed out
	lost    bool   // its host went down
}

// result returns the state of a job, and notes when its time limit ends.
func (p *planner) result(job *cluster.Service) result {
	var r result
	var last cluster.Status
	if places := slot.Places(p.v.TasksOf(job.ID)); len(places) > 0 {
		// A task that seemed lost with its node may have completed after a second one was created.
		tasks := places[0].Tasks
		t := tasks[len(tasks)-1]
		if at := slices.IndexFunc(tasks, func(t *cluster.Task) bool { return t.Status.State == cluster.StateComplete }); at >= 0 {
			t = tasks[at]
		}

		r.task, last = t.ID, t.Status
		if t.EndedByItself() {
			r.ended, r.lost = true, t.LostWithHost()
			if last.State != cluster.StateComplete && !r.lost {
				r.failure, r.keep = cmp.Or(last.Err, last.Message), true
			}
			return r
		}
	}
	end := reconcile.After(job.JobStarted, job.HookOf.Timeout, p.now)
	if reportDeadline := p.electedAt.Add(reportTime); job.JobStarted.Before(p.electedAt) && end.Before(reportDeadline) {
		end = reportDeadline // the command may have ended while there was no leader
	}
	if end.After(p.now) {
		p.wakeAt = reconcile.Sooner(p.wakeAt, end)
		return r
	}
	r.ended, r.failure = true, fmt.Sprintf("it has not ended within %s", job.HookOf.Timeout)
	r.keep = last.State == cluster.StateRunning
	if last.Err != "" {
		r.failure += ": " + last.Err
	}
	return r
}

// watch continues or stops the update of a service when its command has ended.
func (p *planner) watch(s *cluster.Service) {
	var group []store.Change
	r := result{ended: true, failure: "its job was removed"}
	if job := p.v.Service(s.Hook.Job); job != nil {
		if r = p.result(job); r.ended && !r.keep {
			group = append(group, store.Services.Delete(job))
		}
	}
	if !r.ended {
		return
	}
	c := *s
	switch h := s.Hook; {
	case r.failure != "":
		p.fail(&c, r)
	case r.lost && h.Lost+1 >= maxLost: // the command may be the cause
		p.fail(&c, result{failure: fmt.Sprintf("its host went down %d times while it ran", maxLost)})
	case r.lost:
		retry := *h
		retry.Lost++
		retry.Job, c.Hook = "", &retry // the next pass starts another job
	case h.Before() && !h.Initial && p.overtaken(s):
		c.Hook = h.Cancel()
	case h.Before() && !h.Initial:
		slot.Release(&c, slot.WithScale(h.Next, s.Spec), h.NextAuth, p.now)
		slot.KeepRollbackTarget(&c, s, p.v, p.now)
	default:
		c.Hook = nil
	}
	p.todo.Add(append(group, store.Services.Update(&c))...)
}

// overtaken reports whether a revision of a service's stack waits for the hook, and will then replace the spec that waits
// for it. That spec would otherwise get the visitors until then.
func (p *planner) overtaken(s *cluster.Service) bool {
	next := store.History(p.v, s.Spec.Labels[cluster.LabelStack]).Current()
	return next.Order != nil && slices.Contains(next.Order.Overtakes, s.Spec.Name)
}

// fail pauses or rolls back the update of a service. The failure action "continue" is about tasks, and pauses too.
func (p *planner) fail(s *cluster.Service, r result) {
	h := *s.Hook
	lines := ""
	if r.task != "" {
		lines = p.tail(r.task)
	}
	h.Fail(r.failure, lines)
	s.Hook = &h
	p.rollBack(s)
}

// rollBack rolls back the update whose command has failed, if the service asks for that, and reports whether it did.
func (p *planner) rollBack(s *cluster.Service) bool {
	h := *s.Hook
	if spec, _ := s.Written(); h.Initial || slot.FailureAction(s, spec) != swarm.UpdateFailureActionRollback {
		return false
	}
	switch {
	case h.Before() && (s.Updating() || h.PostDue): // an earlier update still needs the status
		return false
	case h.Before():
		s.Hook = nil
		s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackCompleted, StartedAt: &h.Since, CompletedAt: &p.now, Message: h.Failure}
		return true
	case s.Previous == nil:
		return false
	}
	if p.checkRollback != nil {
		if err := p.checkRollback(p.v, s); err != nil {
			h.Failure = statustext.NotRolledBack(h.Failure, err)
			s.Hook = &h
			return false
		}
	}
	slot.RollBack(s, h.Failure, p.now)
	return true
}
