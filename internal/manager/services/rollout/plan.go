// Package rollout updates the tasks of a service to its current spec: in batches, with a delay
// between them, and back to the previous spec if too many tasks fail and the service asks for
// that. The leader runs it. It replaces tasks with an old spec and writes the update status.
// Package replicas decides how many tasks there are and replaces tasks that end.
//
// All decisions are based on the store, so the next leader continues an update. The only exception
// is the time at which a failed task started to serve, which the loop remembers. If it is unknown,
// an early end counts as a failure.
//
// When users write a new spec, package control clears the update status, or sets it to
// rollback_started with the message "manually requested rollback". A paused update stays paused
// until then, or until users write the same spec again; see slot.Resume.
package rollout

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

// ProgressDeadline is how long a new task may take to serve before it counts as failed, so that an
// update never waits forever.
const ProgressDeadline = 10 * time.Minute

// Docker's messages in the update status.
const (
	updating      = "update in progress"
	updated       = "update completed"
	rolledBack    = "rollback completed"
	pausedFor     = "update paused due to failure or early termination of task %s"
	rollingBack   = "update rolled back due to failure or early termination of task %s"
	backPausedFor = "rollback paused due to failure or early termination of task %s"
)

// stopsFirst is appended to the message if an update with the order start-first had to stop tasks first.
const stopsFirst = ", stopping tasks first where no node has room for the old and the new one"

// CheckRollback returns an error if a service cannot return to its previous spec.
type CheckRollback func(store.View, *cluster.Service) error

// Memory is what a leader has seen of updates.
type Memory struct {
	electedAt time.Time            // when it began to lead
	began     map[string]time.Time // since when each task serves
}

// NewMemory returns the Memory of a manager that begins to lead now.
func NewMemory(now time.Time) Memory { return Memory{electedAt: now, began: map[string]time.Time{}} }

// Plan returns the writes for the next step of every update, and the time of the next check. It updates memory. memo
// skips services without changes. memo and check may be nil.
func Plan(now time.Time, v store.View, memory Memory, memo *reconcile.Memo, check CheckRollback) (todo reconcile.Todo, wakeAt time.Time) {
	memo.Begin(v)
	for _, t := range memo.Gone() {
		delete(memory.began, t.ID)
	}
	p := &planner{Memory: memory, now: now, v: v, check: check}
	wakeAt = memo.Services(now, v, &p.todo, p.service)
	return p.todo, wakeAt
}

type planner struct {
	Memory
	now    time.Time
	v      store.View
	check  CheckRollback
	todo   reconcile.Todo
	wakeAt time.Time
}

// rollout plans the update of one service.
type rollout struct {
	*planner
	svc      *cluster.Service
	cfg      swarm.UpdateConfig
	places   []slot.Place
	outdated slot.Outdated
	noRoom   bool        // nodes lack room, so start-first stops old tasks first
	unproven func() bool // onTrial, computed once
}

// service plans the update of one service and returns the time of the next check.
func (p *planner) service(s *cluster.Service, tasks []*cluster.Task) time.Time {
	p.wakeAt = time.Time{}
	if s.Allocated != s.SpecVersion || cluster.Job(s.Spec) {
		return p.wakeAt
	}
	r := &rollout{
		planner: p, svc: s, cfg: configOf(s), places: slot.Places(tasks),
		outdated: slot.NewOutdated(s, p.v),
	}
	r.unproven = sync.OnceValue(r.onTrial)
	dirty := r.survey()
	switch state(s) {
	case swarm.UpdateStatePaused, swarm.UpdateStateRollbackPaused:
	case swarm.UpdateStateUpdating, swarm.UpdateStateRollbackStarted:
		if r.noRoom && s.Update.StartedAt != nil && !r.cramped() {
			r.noteCramped() // this write starts another pass
			return p.wakeAt
		}
		r.step(dirty)
	default:
		if slices.ContainsFunc(dirty, func(d outdatedPlace) bool { return !d.frozen }) || r.begunByRestart() {
			r.status(swarm.UpdateStatus{State: swarm.UpdateStateUpdating, StartedAt: &p.now, Message: updating})
		} else if s.LiveVersion != "" && len(dirty) == 0 { // no task had to be replaced
			c := *s
			c.LiveVersion = ""
			r.todo.Add(store.Services.Update(&c))
		}
	}
	return p.wakeAt
}

// begunByRestart reports whether package replicas has given the new spec to a place whose old task had ended, before
// the update has a status. If no other place is outdated, the new task's failure would go unnoticed.
func (r *rollout) begunByRestart() bool {
	if r.svc.Update != nil || r.svc.Previous == nil || slot.ScheduleOf(r.svc) != nil {
		return false
	}

	for _, pl := range r.places {
		for i := 1; i < len(pl.Tasks); i++ {
			t := pl.Tasks[i]
			if t.SpecVersion == r.svc.SpecVersion && t.Desired <= cluster.StateRunning && r.outdated.Has(predecessor(pl.Tasks[:i])) {
				return true
			}
		}
	}

	return false
}

// predecessor returns the one of a place's earlier tasks whose state has changed last. That is not the newest one if it
// has outlived the tasks of an update that was taken back.
func predecessor(earlier []*cluster.Task) *cluster.Task {
	last := earlier[0]
	for _, t := range earlier {
		if !t.Status.At.Before(last.Status.At) {
			last = t
		}
	}

	return last
}

func state(s *cluster.Service) swarm.UpdateState {
	if s.Update == nil {
		return ""
	}
	return s.Update.State
}

// configOf returns the settings of the current update or rollback.
func configOf(s *cluster.Service) swarm.UpdateConfig {
	if st := state(s); st == swarm.UpdateStateRollbackStarted || st == swarm.UpdateStateRollbackPaused {
		return slot.UpdateOf(s.Spec.RollbackConfig)
	}
	c := slot.UpdateOf(s.Spec.UpdateConfig)
	c.FailureAction = slot.FailureAction(s, s.Spec)
	return c
}

// outdatedPlace is a place without a task of the current spec.
type outdatedPlace struct {
	slot.Place
	wantedTasks []*cluster.Task
	frozen      bool // the node must not be changed now
	serves      bool // one of wantedTasks is serving
}

// survey returns the outdated places. In places with a new task and old ones, it stops the old ones
// as soon as the update order allows.
func (r *rollout) survey() (dirty []outdatedPlace) {
	for _, pl := range r.places {
		d := outdatedPlace{Place: pl}
		var newTasks []*cluster.Task
		for _, t := range pl.Wanted() {
			if r.outdated.Has(t) {
				d.wantedTasks = append(d.wantedTasks, t)
				d.serves = d.serves || t.Serves()
				d.frozen = d.frozen || r.frozen(t)
			} else {
				newTasks = append(newTasks, t)
			}
		}
		if len(newTasks) > 0 {
			r.handOver(d.wantedTasks, newTasks)
			continue
		}
		newest := pl.Tasks[len(pl.Tasks)-1]
		ofThisSpec := newest.SpecVersion == r.svc.SpecVersion && !r.outdated.Has(newest) // see slot.Resume
		if d.serves && ofThisSpec && newest.Status.State == cluster.StateRejected {
			continue // the restart policy allows no further attempt
		}
		if last := pl.Finished(r.policy); len(d.wantedTasks) > 0 || last != nil && r.restarts(last) {
			d.frozen = d.frozen || last != nil && last.Slot == 0 && r.frozen(last)
			dirty = append(dirty, d)
		}
	}
	return dirty
}

// handOver stops the old tasks of a place when its new tasks allow or need that.
func (r *rollout) handOver(oldTasks, newTasks []*cluster.Task) {
	if len(oldTasks) == 0 {
		return
	}
	serves := slices.ContainsFunc(oldTasks, func(t *cluster.Task) bool { return t.Serves() })
	stop := false
	for _, t := range newTasks {
		switch {
		case t.Desired == slot.Standby:
			stop = stop || !serves || r.takesOver(t)
		case !r.stuck(t):
			stop = stop || slices.ContainsFunc(oldTasks, r.stopsFirst) || t.Serves() && (!serves || !r.unproven())
		case slices.ContainsFunc(oldTasks, r.awaitsImages):
			c := *t
			c.Desired, r.noRoom = slot.Standby, true
			r.todo.Add(store.UpdateTask(&c), store.SetStatus(t.ID, cluster.Status{State: t.Status.State, Message: t.Status.Message}))
		default:
			stop, r.noRoom = true, true
		}
	}
	if stop {
		r.stop(oldTasks)
	}
}

// stopsFirst reports whether a task must stop before its successor starts.
func (r *rollout) stopsFirst(t *cluster.Task) bool {
	return r.cfg.Order != swarm.UpdateOrderStartFirst || !slot.MayOverlap(r.v, t)
}

// restarts reports whether the new spec starts a place whose task has ended. With a schedule only a forced update does,
// unless the schedule is in the labels of swarm-cronjob.
func (r *rollout) restarts(last *cluster.Task) bool {
	if s := slot.ScheduleOf(r.svc); s != nil && !s.Cronjob {
		lastSpec := r.v.SpecOf(last.ServiceID, last.SpecVersion)
		return lastSpec != nil && lastSpec.Spec.TaskTemplate.ForceUpdate != r.svc.Spec.TaskTemplate.ForceUpdate
	}
	return r.outdated.Has(last)
}

// stuck reports whether a new task has waited for RoomTimeout and only fits on the node of the
// task that it replaces.
func (r *rollout) stuck(t *cluster.Task) bool {
	return t.Status.State == cluster.StatePending && t.Status.FitsIfReplaced && r.passed(t.CreatedAt, slot.RoomTimeout)
}

// policy returns the restart policy of a task's own version of the spec.
func (r *rollout) policy(t *cluster.Task) slot.Restart {
	if sv := r.v.SpecOf(t.ServiceID, t.SpecVersion); sv != nil {
		return slot.RestartOf(sv.Spec)
	}
	return slot.RestartOf(nil)
}

// frozen reports whether a task must not be replaced now: its node is removed or not ready, users have drained
// or paused the node, or the task's data has yet to move.
func (r *rollout) frozen(t *cluster.Task) bool {
	n := r.v.Node(t.NodeID)
	if n == nil {
		return t.NodeID != "" // the node was removed, so package replicas replaces the task
	}
	if slot.AwaitsMove(r.v, t) || t.Slot == 0 && n.TooOld() { // such a node gets no new task
		return true
	}
	// A pause matters only to global services (slot 0). The gateway also runs on drained and paused nodes.
	return n.Status.State != swarm.NodeStateReady || (n.Draining() || t.Slot == 0 && n.Paused()) && !cluster.IsGateway(r.svc.Spec)
}

func (r *rollout) stop(tasks []*cluster.Task) {
	for _, t := range tasks {
		c := *t
		c.Desired = cluster.StateShutdown
		r.todo.Add(store.UpdateTask(&c))
	}
}

// status writes the update status.
func (r *rollout) status(st swarm.UpdateStatus) {
	c := *r.svc
	c.Update = &st
	if st.CompletedAt != nil {
		c.LiveVersion = ""
	}
	r.todo.Add(store.Services.Update(&c))
}

// step continues an update: it stops after too many failures, replaces as many tasks as the
// parallelism allows, or completes the update.
func (r *rollout) step(dirty []outdatedPlace) {
	f := r.evaluate()
	// A failed task of a scheduled service is a failed run, and does not stop the update.
	if f.failure != nil && r.svc.Scheduled == nil && r.tooMany(f.failures, f.updatedPlaces+len(dirty)) && r.handleFailure(f.failure) {
		return
	}
	free := len(dirty)
	if r.cfg.Parallelism > 0 {
		free = int(r.cfg.Parallelism) - f.busy
	}
	slices.SortStableFunc(dirty, func(a, b outdatedPlace) int { // places without a serving task first
		switch {
		case a.serves == b.serves:
			return 0
		case b.serves:
			return -1
		}
		return 1
	})
	for _, d := range dirty {
		if d.frozen && !d.serves && r.starting(d) {
			free-- // an earlier update stopped its task, and the new one may take a while
		}
	}
	waiting, spare := false, r.spare(dirty)
	for _, d := range dirty {
		if d.frozen {
			waiting = waiting || !r.pausedNode(d)
			continue
		}
		waiting = true
		if d.serves {
			spare--
		}
		if free > 0 && (!d.serves || spare >= 0) {
			free--
			r.replace(d)
		}
	}
	if waiting || f.unsettled || slot.Waking(r.svc, r.places) {
		return
	}
	if f.watchUntil.After(r.now) {
		r.wakeAt = reconcile.Sooner(r.wakeAt, f.watchUntil)
		return
	}
	r.complete()
}

// tooMany reports whether the share of failed places exceeds MaxFailureRatio.
func (r *rollout) tooMany(failures, total int) bool {
	return total > 0 && float32(failures)/float32(total) > r.cfg.MaxFailureRatio
}

// starting reports whether a place has a task that may still start to serve: its node has not yet
// reconnected to a new leader, or was paused while the task was starting.
func (r *rollout) starting(d outdatedPlace) bool {
	return slices.ContainsFunc(d.wantedTasks, func(t *cluster.Task) bool {
		n := r.v.Node(t.NodeID)
		return n != nil && (n.Status.State == swarm.NodeStateUnknown ||
			n.Status.State == swarm.NodeStateReady && r.pausedNode(d) && t.MayBeAlive())
	})
}

// pausedNode reports whether a place is frozen because users have paused its node. The update does
// not wait for such places.
func (r *rollout) pausedNode(d outdatedPlace) bool {
	n := r.v.Node(d.Key.NodeID)
	return d.Key.Slot == 0 && n != nil && n.Paused()
}

// replace stops the tasks of a place and creates one with the current spec. With the order
// start-first or other images, it only creates the new one.
func (r *rollout) replace(d outdatedPlace) {
	var group []store.Change
	desired, standby := cluster.StateRunning, false
	for _, t := range d.wantedTasks {
		c := *t
		if r.stopsFirst(t) && r.awaitsImages(t) {
			standby = true
		} else if r.stopsFirst(t) || t.Status.State != cluster.StateRunning || t.Unchecked {
			c.Desired = cluster.StateShutdown
		}
		// The old task is written even if nothing changes in it. If package replicas replaces it
		// at the same time, one of the two writes fails.
		group = append(group, store.UpdateTask(&c))
		if c.Desired == cluster.StateShutdown && t.MayBeAlive() {
			desired = cluster.StateReady // package replicas starts it when the old task has ended
		}
	}
	for _, t := range d.Tasks {
		stops := t.Desired > cluster.StateRunning && t.MayBeAlive() && !r.v.Node(t.NodeID).Down()
		if stops && (r.stopsFirst(t) || !slot.StartsBeside(r.v, r.svc, t)) {
			desired = cluster.StateReady
		}
	}
	if standby {
		desired = slot.Standby
	}
	if len(d.wantedTasks) == 0 {
		group = append(group, store.UpdateTask(d.Tasks[len(d.Tasks)-1])) // fails if the last task is replaced at the same time
	}
	group = append(group, store.CreateTask(slot.NewTask(r.v, r.svc, d.Key, desired, time.Time{})))
	r.todo.Add(group...)
}

// handleFailure pauses or rolls back the update after failures. It returns false if the update
// continues.
func (r *rollout) handleFailure(failedTask *cluster.Task) bool {
	inRollback := state(r.svc) == swarm.UpdateStateRollbackStarted
	st := *r.svc.Update
	switch r.cfg.FailureAction {
	case swarm.UpdateFailureActionContinue:
		return false
	case swarm.UpdateFailureActionRollback:
		if !inRollback && r.svc.Previous != nil {
			r.rollBack(failedTask)
			return true
		}
		st.State, st.Message = swarm.UpdateStatePaused, blame(pausedFor, failedTask)
		if inRollback { // a rollback is never rolled back
			st.State, st.Message = swarm.UpdateStateRollbackPaused, blame(backPausedFor, failedTask)
		}
	default:
		st.State, st.Message = swarm.UpdateStatePaused, blame(pausedFor, failedTask)
		if inRollback {
			st.State = swarm.UpdateStateRollbackPaused
		}
	}
	r.status(st)
	return true
}

// blame returns a message about a failed task. It adds the failure of the readiness check, for which no task has ended.
func blame(format string, t *cluster.Task) string {
	message := fmt.Sprintf(format, t.ID)
	if t.CheckFailure != "" {
		message += ": " + statustext.FailedCheck + t.CheckFailure
	}

	return message
}

// rollBack makes the previous spec the current one. If its tasks could not start, it pauses the update instead, so that
// the remaining ones go on running.
func (r *rollout) rollBack(failedTask *cluster.Task) {
	if r.check != nil {
		if err := r.check(r.v, r.svc); err != nil {
			st := *r.svc.Update
			st.State, st.Message = swarm.UpdateStatePaused, statustext.NotRolledBack(blame(pausedFor, failedTask), err)
			r.status(st)
			return
		}
	}
	c := *r.svc
	slot.RollBack(&c, blame(rollingBack, failedTask), r.now)
	r.todo.Add(store.Services.Update(&c))
}

// cramped reports whether the update has had to stop tasks first.
func (r *rollout) cramped() bool {
	started := r.svc.Update.StartedAt
	return started != nil && r.svc.CrampedUpdate.Equal(*started)
}

// noteCramped writes that the update has to stop tasks first.
func (r *rollout) noteCramped() {
	c := *r.svc
	c.Update, c.CrampedUpdate = new(*c.Update), *c.Update.StartedAt
	c.Update.Message += stopsFirst
	r.todo.Add(store.Services.Update(&c))
}

// complete writes that the update or rollback has completed.
func (r *rollout) complete() {
	st := *r.svc.Update
	st.CompletedAt = &r.now
	st.State, st.Message = swarm.UpdateStateCompleted, updated
	if state(r.svc) == swarm.UpdateStateRollbackStarted {
		st.State, st.Message = swarm.UpdateStateRollbackCompleted, rolledBack

		// These reasons are kept, since no task of the service shows them.
		if reason := statustext.ReasonOfUpdate(r.svc.Update); reason == statustext.HookFailed || reason == statustext.CheckFailed {
			st.Message += ": " + strings.TrimSuffix(r.svc.Update.Message, stopsFirst)
		}
	}
	if r.cramped() {
		st.Message += stopsFirst
	}
	r.status(st)
}
