package agent

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/sanitize"
)

// worker drives one task to its desired state. Its goroutine owns all fields except updates.
type worker struct {
	a       *Agent
	updates chan taskUpdate // capacity 1: the latest update

	task    *nodeapi.WantedTask
	status  cluster.Status
	gone    bool // the task is no longer assigned to this node
	removed bool // its container has been removed
}

// taskUpdate is a message to a worker. If fenced is set, the task must stop because no manager is reachable.
// Otherwise task is the assigned task, or nil if it is no longer assigned.
type taskUpdate struct {
	task   *nodeapi.WantedTask
	fenced bool
}

// outcome is the result of a step: an error, or a function that returns the new status.
type outcome struct {
	status func(cluster.Status) cluster.Status
	err    error
}

func (w *worker) next() step {
	desired := w.task.Desired
	if w.a.fence.reason(w.task.ID) != "" {
		desired = max(desired, cluster.StateShutdown)
	}
	return next(desired, w.gone, w.status, w.removed)
}

// run performs steps until the task is forgotten or ctx ends.
func (w *worker) run(ctx context.Context) {
	for ctx.Err() == nil {
		switch s := w.next(); s {
		case done:
			select {
			case w.a.ended <- w.task.ID:
			case update := <-w.updates: // the task may be assigned again
				w.applyUpdate(update)
				continue
			case <-ctx.Done():
			}
			return
		case idle:
			w.wait(ctx, nil)
		case start:
			if !w.awaitHandover(ctx) {
				w.perform(ctx, s)
			}
		default:
			w.perform(ctx, s)
		}
	}
}

// awaitHandover returns false at once if the task may start. If its predecessor still has one of its volumes, it waits
// for an update of the task or a change in the agent's handover, and returns true: the caller must then check again.
func (w *worker) awaitHandover(ctx context.Context) bool {
	if w.status.State != cluster.StateReady {
		return false // the start has begun already
	}
	reason, changed := w.a.handover.obstacle(w.task.ID)
	if reason == "" {
		return false
	}
	if w.status.Err != reason {
		w.status.Err = reason
		w.a.trail.add(w.task.ID, reason, time.Time{})
		w.publish()
	}
	select {
	case update := <-w.updates:
		w.applyUpdate(update)
	case <-changed:
	case <-ctx.Done():
	}
	return true
}

// wait waits for an update, or for the timer if there is one.
func (w *worker) wait(ctx context.Context, timer <-chan time.Time) {
	select {
	case update := <-w.updates:
		w.applyUpdate(update)
	case <-timer:
	case <-ctx.Done():
	}
}

// applyUpdate records an update in the worker, and saves the task's record if it has changed.
func (w *worker) applyUpdate(update taskUpdate) {
	if update.fenced {
		return
	}
	wasGone := w.gone
	if t := update.task; t != nil && w.task.Desired == cluster.StateShutdown && t.Desired < cluster.StateShutdown {
		return // managers resume a task only if it has not begun to stop
	}
	w.gone = update.task == nil
	switch {
	case !w.gone && !reflect.DeepEqual(w.task, update.task): // a complete assignment repeats unchanged tasks
		w.task = update.task
		w.persist()
	case w.gone != wasGone && !w.status.State.Terminal():
		w.persist()
	}
}

// perform runs one step. It cancels the step if an update makes it obsolete.
func (w *worker) perform(ctx context.Context, s step) {
	switch s {
	case prepare:
		w.advance(cluster.StatePreparing, "preparing")
	case start:
		w.advance(cluster.StateStarting, "starting")
	}
	began := time.Now()
	stepCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := &stepRun{a: w.a, task: w.task, status: w.status, notes: make(chan func(*cluster.Status))}
	result := make(chan outcome, 1)
	go func() { result <- r.doWithRecover(stepCtx, s) }()
	for {
		select {
		case update := <-w.updates:
			w.applyUpdate(update)
			// Cancel the step if another one is due now. Also restart watch when the service's labels change, because it
			// reads the unready grace period from its own copy of them, and when it has data to adopt.
			if w.next() != s || s == watch && (!maps.Equal(r.task.ServiceLabels, w.task.ServiceLabels) ||
				r.task.Data.Anonymous != w.task.Data.Anonymous || r.task.Data.Directories != w.task.Data.Directories) {
				cancel()
			}
		case note := <-r.notes:
			wasServing := w.status.Serving
			note(&w.status)
			w.publish()
			if w.status.Serving != wasServing {
				w.persist()
			}
		case out := <-result:
			if out.err != nil && s == prepare && r.task.RegistryAuth != w.task.RegistryAuth {
				return // the error may be due to the old credentials: retry
			}
			w.finish(ctx, s, out, stepCtx.Err() != nil, began)
			return
		}
	}
}

// finish applies the outcome of a step. After a temporary error, it waits before the step is retried.
func (w *worker) finish(ctx context.Context, s step, out outcome, canceled bool, began time.Time) {
	switch {
	case out.err == nil:
		before := w.status.Outcome()
		w.status = out.status(w.status)
		w.removed = w.removed || s == remove
		if reason := w.a.fence.reason(w.task.ID); reason != "" && !before.Terminal() && w.status.State.Terminal() {
			w.status.State, w.status.Err = cluster.StateFailed, reason // so that the managers replace it if necessary
		}
		if w.status.Outcome() != before {
			w.status.At = time.Now()
			w.recordStep(began)
		}
		w.publish()
		w.persist()
	case canceled:
		// The desired state has changed, or the daemon is stopping. The error is ignored, and the next step deals with
		// any work that this one has left unfinished.
	case s == stop || s == remove || s == release || temporary(out.err): // steps that clean up are retried after any error
		w.a.log.Debug("task will be tried again", "task", w.task.ID, "step", s, "err", out.err)
		if s == release { // Err must still show why the task ended
			w.status.Message = releasePendingMessage + out.err.Error()
		} else {
			w.status.Err = out.err.Error()
		}
		w.publish()
		w.wait(ctx, time.After(retryAfter))
	default:
		w.a.log.Info("task failed", "task", w.task.ID, "step", s, "err", out.err)
		w.status = failed(w.status, out.err)
		w.status.At = time.Now()
		w.recordStep(began)
		w.publish()
		w.persist()
	}
}

// temporary reports whether a retry may succeed after err.
func temporary(err error) bool {
	return errdefs.IsUnavailable(err) || errors.Is(err, context.DeadlineExceeded)
}

// advance moves the task forward to a state. It never moves it back.
func (w *worker) advance(to cluster.State, message string) {
	if w.status.State >= to {
		return
	}
	w.status.State, w.status.At, w.status.Message, w.status.Err = to, time.Now(), message, ""
	w.publish()
	w.persist()
}

// recordStep adds the task's new state to its history.
func (w *worker) recordStep(began time.Time) {
	what := w.status.Outcome().String()
	if w.status.Err != "" {
		what += ": " + sanitize.WithoutRPC(w.status.Err)
	}
	w.a.trail.add(w.task.ID, what, began)
}

// publish reports the task's status. If the task has ended, its successors may start.
func (w *worker) publish() {
	if w.status.Outcome().Terminal() {
		w.a.handover.end(w.task.ID)
	}
	w.a.publish(w.task.ID, w.status)
}

func (w *worker) persist() {
	if err := w.a.save(record{Task: w.task, Status: w.status, Gone: w.gone}); err != nil {
		w.a.log.Warn("cannot save a task's record; it may be lost at a restart", "task", w.task.ID, "err", err)
	}
}
