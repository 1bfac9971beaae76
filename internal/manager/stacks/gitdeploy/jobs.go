package gitdeploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	jobTime = 3 * time.Hour // a build and a watch may each take one
	// maxAttempts keeps a build that takes its host down from doing so to one leader after another.
	maxAttempts  = 3
	removalRetry = time.Minute
	maxHeld      = 100
	maxLog       = 64 << 10
)

// supersededError says why a run was stopped.
type supersededError string

func (e supersededError) Error() string { return string(e) }

// deploy makes an attempt at a run, and stores its outcome. If ctx ends first, the next leader makes another.
func (l *Loop) deploy(ctx context.Context, stack, id string) {
	l.awaitNodes(ctx)
	var run cluster.GitRun
	if !l.editRun(ctx, stack, id, func(r *cluster.GitRun) bool { r.Attempts++; run = *r; return needsJob(*r) }) {
		return
	}
	log := &logTail{log: cluster.RunLog{ID: id}}
	l.logs.Store(id, log)
	defer l.logs.Delete(id)
	report, err := l.attempt(ctx, stack, run, log)
	if err != nil && ctx.Err() == nil {
		fmt.Fprintln(log, "Stopped:", err)

	}
	outcome, reason := cluster.OutcomeServed, ""
	switch {
	case ctx.Err() != nil:
		return
	case errors.As(err, new(supersededError)):
		outcome, reason = cluster.OutcomeSuperseded, err.Error()
	case err != nil:
		outcome, reason = cluster.OutcomeFailed, sanitize.WithoutRPC(err.Error())
	case report.Moved:
		outcome, reason = cluster.OutcomeSuperseded, "the branch has moved on"
		l.forgetHead(ctx, stack, id)
		l.pollNow(stack)

	case report.Err != "":
		outcome, reason = cluster.OutcomeFailed, report.Err
	}
	l.Log.Info("the job of a commit ended", "stack", stack, "commit", run.Commit, "outcome", outcome)
	l.editRun(ctx, stack, id, func(r *cluster.GitRun) bool {
		switch r.Unreachable = report.Unreachable; {
		case r.Revision != 0: // the leader carries it out, whatever has become of the job
			r.Submitted = true
		case r.Cancelled:
			r.Outcome, r.Ended = cluster.OutcomeFailed, time.Now().UTC()
		default:
			r.Outcome, r.Reason, r.Ended = outcome, sanitize.Shorten(sanitize.Text(reason), maxReason), time.Now().UTC()
			r.Held = report.Held[:min(len(report.Held), maxHeld)]
			if outcome == cluster.OutcomeFailed && slices.ContainsFunc(report.Obstacles, func(o cluster.Obstacle) bool { return o.Needs != "" }) {
				r.Obstacles = cleanObstacles(report.Obstacles)
			}
		}
		return true
	}, store.RunLogs.Create(log.snapshot()))
}

// awaitNodes gives the nodes time to report to a new leader. Until then, a job could only build on the leader.
func (l *Loop) awaitNodes(ctx context.Context) {
	reconcile.Sleep(ctx, time.Until(l.elected.Add(time.Second))) // it marks them as unknown in another loop
	ctx, cancel := context.WithDeadline(ctx, l.elected.Add(time.Minute))
	defer cancel()
	_ = reconcile.Await(ctx, l.Store, func(v store.View) (bool, error) { // after the deadline, the job says what is missing
		return !slices.ContainsFunc(v.Nodes(), func(n *cluster.Node) bool { return !n.Up() && !n.Down() }), nil
	}, store.KindNode)
}

// forgetHead has the next poll queue its commit, which may again be the one of a run that found the branch elsewhere.
func (l *Loop) forgetHead(ctx context.Context, stack, id string) {
	l.edit(ctx, stack, func(_ store.View, s *cluster.Stack) []store.Change {
		if lastRun(s).ID != id || s.Follow != nil && s.Follow.Paused {
			return nil
		}
		s.Head = ""
		return []store.Change{store.Stacks.Update(s)}
	})
}

// attempt runs the job of a run, and stops it when the run is obsolete.
func (l *Loop) attempt(ctx context.Context, stack string, run cluster.GitRun, log io.Writer) (cluster.JobReport, error) {
	v := l.Store.View()
	s := store.Stacks.Get(v, stack)
	if run.Revision != 0 {
		fmt.Fprintf(log, "The log was lost with the leader. The new one continues with revision %d.\n", run.Revision)
		return cluster.JobReport{}, nil
	} else if reason := obsolete(v, s, run.ID); reason != "" {
		return cluster.JobReport{}, supersededError(reason)
	} else if run.Attempts > maxAttempts {
		return cluster.JobReport{}, fmt.Errorf("the leader was lost in each of %d attempts: check whether the build exhausts its host", maxAttempts)
	}
	f := sourceOf(v, s)
	job := cluster.StackJob{Stack: stack, Sealed: s.Seal != nil, Access: f.Access(), Branch: run.Branch, Commit: run.Commit, Path: f.Path}
	job.Ref, job.Accepted, job.AcceptedSeeds = run.Ref, run.Accepted, f.AcceptedSeeds
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	watcher.Go(func() {
		stop(reconcile.Await(ctx, l.Store, func(v store.View) (bool, error) {
			s := store.Stacks.Get(v, stack)
			if s == nil {
				return true, supersededError("the stack is gone")
			}
			if reason := obsolete(v, s, run.ID); reason != "" {
				return true, supersededError(reason)
			}
			return false, nil
		}, store.KindStack))
	})
	return l.runJob(ctx, job, log, func(report cluster.JobReport) {
		author, subject := sanitize.Shorten(sanitize.Line(report.Author), 100), sanitize.Shorten(sanitize.Line(report.Subject), 200)
		l.editRun(ctx, stack, run.ID, func(r *cluster.GitRun) bool {
			changed := r.Author != author || r.Subject != subject
			r.Author, r.Subject = author, subject
			return changed
		})
	})
}

// runJob returns the last report of a job, and an error unless the job has come to its end.
func (l *Loop) runJob(ctx context.Context, job cluster.StackJob, log io.Writer, progress func(cluster.JobReport)) (last cluster.JobReport, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, jobTime, fmt.Errorf("it did not end within %.0f hours", jobTime.Hours()))
	defer cancel()
	err = l.RunJob(ctx, job, log, func(r cluster.JobReport) { last = r; progress(r) })
	if last.Ended {
		return last, nil
	}
	return last, cmp.Or(context.Cause(ctx), err, errors.New("its container ended without a result"))
}

// remove makes an attempt to remove a stack with its volumes. The seal and the values of an expired stack stay.
func (l *Loop) remove(ctx context.Context, stack string) {
	l.awaitNodes(ctx)
	s := store.Stacks.Get(l.Store.View(), stack)
	if s == nil || !s.Removing {
		return
	}
	report, err := l.runJob(ctx, cluster.StackJob{Stack: stack, Sealed: s.Seal != nil, Remove: true}, io.Discard, func(cluster.JobReport) {})
	if err == nil && report.Err == "" && s.Preview != nil { // its name is free only when nodes have reported the removals
		waitCtx, cancel := context.WithTimeoutCause(ctx, requestTime, errors.New("a volume or a network is left"))
		defer cancel()
		err = reconcile.Await(waitCtx, l.Store, func(v store.View) (bool, error) { return !store.Occupied(v, stack), nil },
			store.KindLocalVolume, store.KindNetwork)
	}
	if err != nil {
		report.Err = sanitize.WithoutRPC(err.Error())
	}
	l.edit(ctx, stack, func(_ store.View, s *cluster.Stack) []store.Change {
		if s.RemovalErr = sanitize.Shorten(sanitize.Line(report.Err), 500); report.Err == "" && s.Preview != nil {
			return []store.Change{store.Stacks.Delete(s)}
		} else if report.Err == "" {
			s.Expires, s.Removing = time.Time{}, false
		}
		return []store.Change{store.Stacks.Update(s)}
	})
	if report.Err != "" {
		reconcile.Sleep(ctx, removalRetry)
		return
	}
	if l.Log.Info("removed a stack with its volumes", "stack", stack); s.Preview != nil {
		l.pollNow(s.Preview.Of) // its branch may be back
	}
}

// logTail keeps the end of a job's output.
type logTail struct {
	mu  sync.Mutex
	log cluster.RunLog
}

func (t *logTail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.log.Text = append(t.log.Text, p...)
	over := max(0, len(t.log.Text)-maxLog)
	t.log.Text, t.log.Dropped = t.log.Text[over:], t.log.Dropped+over
	return len(p), nil
}

func (t *logTail) snapshot() *cluster.RunLog {
	t.mu.Lock()
	defer t.mu.Unlock()
	return &cluster.RunLog{ID: t.log.ID, Text: slices.Clone(t.log.Text), Dropped: t.log.Dropped, Redacted: true}
}
