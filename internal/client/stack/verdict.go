package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// finish waits for the outcome, or with --detach until all services are written. unlimited is ctx without the timeout,
// which does not apply to a watch and an undo.
func (r *rollout) finish(ctx, unlimited context.Context) error {
	name := r.plan.Stack
	err := r.await(ctx, func(now *cluster.Revision) bool { return !now.Phase.UnderWay() || r.detach && allWritten(now) })

	watched := r.revision().Phase == cluster.Monitoring && r.revision().Awaited && !r.detach
	if err == nil && watched && !r.quiet {
		r.printOnce(r.docker.Out(), "Stack "+name+" runs, and is being monitored.")
	}
	if err == nil && (watched || r.revision().RolledBackBy != 0) {
		ctx = unlimited
		err = r.await(ctx, func(now *cluster.Revision) bool { return isOver(r.history.Revisions, now) })
	}

	now := r.revision()
	stopped := err != nil && ctx.Err() != nil && now.Phase != cluster.Failed
	err = r.verdict(err)
	if err != nil && !r.quiet { // the stack's ports may stay open, and a file may be the cause
		printSource(r.docker.Err(), r.plan)
	}

	switch {
	case stopped:
		fmt.Fprintf(r.docker.Err(), "Stopped waiting. The deploy goes on in the background: see 'skep stack history %s'.\n", name)
	case err != nil && now.Failure != nil && now.Failure.Stays != "" && now.Failure.Stays != cluster.StaysFirst && now.Failure.Stays != cluster.StaysRollback:
		r.warn("the stack stays as this deploy has left it: correct the cause, or run 'skep stack rollback " + name + "'")
	case err == nil && !r.detach:
		r.visit = r.visitNewSite(unlimited) // first, since a certificate may arrive meanwhile
		r.summarize(ctx)
		r.printVisit()
	}

	if now.Number == 0 {
		return err
	}
	return cmp.Or(err, r.printResult(r.outcome()))
}

// outcome returns the result of the command for scripts. If it has changed nothing, that is the revision that runs,
// without what that one has changed.
func (r *rollout) outcome() visitedRevision {
	shown := *r.revision()
	if r.unchanged {
		shown.Changes, shown.Warnings = "", r.warnings
		shown.Values, shown.Writes = nil, nil
		shown.Removed, shown.Accepted = nil, nil
	}

	return visitedRevision{Revision: &shown, ClientCheck: r.visit, Unchanged: r.unchanged}
}

// allWritten reports whether a revision has created and updated all its services.
func allWritten(r *cluster.Revision) bool {
	return r.Applied && !slices.ContainsFunc(r.Writes, func(w cluster.ServiceWrite) bool { return !w.Done && w.Verb != string(skepapi.Remove) })
}

// isOver reports whether a command has nothing more to wait for: the leader has finished a revision, the watch that its
// files ask for, and its undo.
func isOver(h cluster.History, r *cluster.Revision) bool {
	watched := r.Phase == cluster.Monitoring && r.Awaited
	undoing := r.RolledBackBy != 0 && h.Get(r.RolledBackBy).Phase.UnderWay()
	return !r.Phase.UnderWay() && !watched && !undoing
}

// await reads and shows the revision until done holds for it.
func (r *rollout) await(ctx context.Context, done func(*cluster.Revision) bool) error {
	err := awaitHistory(ctx, r.plan.api, r.plan.Stack, r.number, func(h skepapi.History) bool {
		r.history = h
		r.show()
		return done(r.revision())
	})

	if now := r.revision(); err == nil && (now.RolledBackBy != 0 || now.BackedUp()) {
		r.readEarlier(ctx)
	}

	return err
}

// readEarlier adds the earlier revisions to the history, since they decide which way back there is. After an error the
// command gives no advice about that.
func (r *rollout) readEarlier(ctx context.Context) {
	h, err := readHistory(ctx, r.plan.api, r.plan.Stack, 0)
	if err != nil {
		return
	}

	earlier := slices.DeleteFunc(h.Revisions, func(x *cluster.Revision) bool { return x.Number >= r.number })
	r.history.Revisions = slices.Concat(earlier, r.history.Revisions)
}

// awaitHistory reads the revisions of a stack from a number on until done holds. It bears a short loss of the leader.
func awaitHistory(ctx context.Context, api client.APIClient, stack string, from int, done func(skepapi.History) bool) error {
	const firstPause, usualPause, longestPause = 10 * time.Millisecond, 50 * time.Millisecond, 2 * time.Second

	began, answered := time.Now(), time.Now()
	for pause := firstPause; ; pause = min(2*pause, usualPause) {
		h, err := readHistory(ctx, api, stack, from)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil && !taskwait.Temporary(err):
			return err
		case err == nil && !h.NoLeader:
			if answered = time.Now(); done(h) {
				return nil
			}
		case time.Since(answered) < taskwait.MaxOutage:
		case err == nil:
			return notWorking(taskwait.ErrNoLeader.Error())
		default:
			return notWorking("the outcome of the deploy is not known: " + err.Error())
		}

		if err := poll.Sleep(ctx, min(pause+time.Since(began)/30, longestPause)); err != nil {
			return err
		}
	}
}

// verdict returns the error of the command, with its exit code. waitErr is the error that has ended the wait, or nil.
func (r *rollout) verdict(waitErr error) error {
	now, name := r.revision(), r.plan.Stack
	switch {
	case now.FailedWith(cluster.FailedRefused) && now.Failure.Stays == "":
		return errors.New(sanitize.Text(failureText(r.history.Revisions, now)))
	case now.Failure != nil:
		return notWorking(failureText(r.history.Revisions, now))
	case errors.Is(waitErr, errTimeout):
		return notWorking(r.explainTimeout())
	case waitErr != nil:
		return waitErr
	case now.Number == 0:
		return notWorking("another client has removed the stack " + name + " meanwhile")
	case now.Phase == cluster.Superseded:
		return notWorking("another client has changed the stack meanwhile: see 'skep stack history " + name + "'")
	case now.SiteDown:
		return siteDown(now)
	case now.Phase == cluster.Blocked:
		return fmt.Errorf("revision %d is blocked by these risks:%s\nCorrect that, or run 'skep stack accept %s'",
			now.Number, revision.RiskLines(now.Blocked), name)
	}
	return nil
}

// siteDown returns the error of a revision that stays although a site fails, since that was no better before.
func siteDown(r *cluster.Revision) error {
	return notWorking(fmt.Sprintf("stack %s runs revision %d, but %s", r.Stack, r.Number, strings.Join(r.Unanswered, "; ")))
}

// failureText explains a failed revision, with what its task has printed.
func failureText(h cluster.History, r *cluster.Revision) string {
	lines := revision.Explain(h, r)
	lines[0] += taskwait.Output(r.Failure.Output, r.Failure.TaskID)
	return strings.Join(lines, "\n")
}

// explainTimeout says what the revision still waits for.
func (r *rollout) explainTimeout() string {
	now := r.revision()
	if now.Phase == cluster.BackingUp && now.Waits != "" {
		return fmt.Sprintf("%v: it waits for %s\nIf the backup keeps failing, the revision is blocked, and 'skep stack accept %s' migrates without it",
			errTimeout, now.Waits, now.Stack)
	}
	if now.Waits != "" {
		return errTimeout.Error() + ": it waits for " + now.Waits
	}

	text := errTimeout.Error()
	for _, s := range r.services() {
		if !s.Serves() {
			text += strings.TrimRight(fmt.Sprintf("\nservice %s does not serve: %d/%d %s", s.Name, s.Serving, s.Wanted, cmp.Or(s.Why, s.Now)), " ")
		}
	}
	return text
}
