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
	maxAttempts = 3
	maxLog      = 64 << 10
)

// errObsolete stops a job whose commit is no longer wanted, or that has only been following the leader's work.
var errObsolete = errors.New("a later commit, or a change of the stack, has taken its place")

// build makes an attempt at the job of a commit, and stores its outcome. If ctx ends first, the next leader makes another.
func (l *Loop) build(ctx context.Context, stack, id string) {
	l.awaitNodes(ctx)

	var r cluster.Revision
	if !l.editBuild(ctx, stack, id, func(x *cluster.Revision, _ time.Time) { x.Build.Attempts++; r = *x }) {
		return
	}

	log := &logTail{log: cluster.RunLog{ID: id}}
	l.logs.Store(id, log)
	defer l.logs.Delete(id)

	report, err := l.attempt(ctx, &r, log)
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		fmt.Fprintln(log, "Stopped:", err)
	}
	if report.Moved {
		l.forgetHead(ctx, stack, id)
		l.pollNow(stack)
	}

	l.Log.Info("the job of a commit has ended", "stack", stack, "commit", r.Commit.ID)
	l.editBuild(ctx, stack, id, func(r *cluster.Revision, now time.Time) { endBuild(r, report, err, now) }, store.RunLogs.Create(log.snapshot()))
}

// endBuild records the end of a job. Once it has submitted its revision, the leader carries that out, whatever has become
// of the job.
func endBuild(r *cluster.Revision, report cluster.JobReport, err error, now time.Time) {
	if r.Build.Ended = true; r.Phase != cluster.Building {
		return
	}
	if report.Moved || errors.Is(err, errObsolete) {
		r.Enter(cluster.Superseded, now)
		return
	}

	failure := cluster.Failure{Code: cluster.FailedBuild, Detail: cmp.Or(report.Err, "its job has submitted nothing")}
	if err != nil {
		failure.Detail = sanitize.WithoutRPC(err.Error())
	}
	if report.Unreachable {
		failure.Code = cluster.FailedUnreachable
	}
	if slices.ContainsFunc(report.Obstacles, func(o cluster.Obstacle) bool { return o.Needs != "" }) {
		r.Build.Obstacles = cleanObstacles(report.Obstacles)
	}

	failure.Detail = sanitize.Shorten(sanitize.Text(failure.Detail), maxReason)
	r.Fail(failure, now)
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
	l.edit(ctx, stack, func(v store.View, s *cluster.Stack) []store.Change {
		if obsolete(v, s, id) || s.Follow != nil && s.Follow.Paused {
			return nil
		}
		s.Head = ""
		return []store.Change{store.Stacks.Update(s)}
	})
}

// attempt runs the job of a revision, and stops it when that is obsolete.
func (l *Loop) attempt(ctx context.Context, r *cluster.Revision, log io.Writer) (cluster.JobReport, error) {
	v, id := l.Store.View(), r.Build.ID
	s := store.Stacks.Get(v, r.Stack)

	switch {
	case r.ConfigID != "":
		fmt.Fprintf(log, "The log was lost with the leader. The new one continues with revision %d.\n", r.Number)
		return cluster.JobReport{}, nil
	case obsolete(v, s, id):
		return cluster.JobReport{}, errObsolete
	case r.Build.Attempts > maxAttempts:
		return cluster.JobReport{}, fmt.Errorf("the leader was lost in each of %d attempts: check whether the build exhausts its host", maxAttempts)
	}

	f := sourceOf(v, s)
	job := cluster.StackJob{
		Stack: r.Stack, Sealed: s.Seal != nil, Access: f.Access(), Branch: r.Commit.Branch, Commit: r.Commit.ID, Ref: r.Commit.Ref,
		Path: f.Path, AcceptedSeeds: f.AcceptedSeeds, Rebuild: r.Build.Rebuild,
	}

	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	watcher.Go(func() {
		stop(reconcile.Await(ctx, l.Store, func(v store.View) (bool, error) {
			if obsolete(v, store.Stacks.Get(v, r.Stack), id) {
				return true, errObsolete
			}
			return false, nil
		}, store.KindStack))
	})

	return l.runJob(ctx, job, log, func(report cluster.JobReport) {
		l.editBuild(ctx, r.Stack, id, func(r *cluster.Revision, _ time.Time) {
			r.Commit.Author, r.Commit.Subject = cleanLine(report.Author, 100), cleanLine(report.Subject, 200)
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
