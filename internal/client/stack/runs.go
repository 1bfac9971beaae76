package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	// While a user adds the deploy key, the repository is asked more often. `ufw limit` allows six logins in 30 seconds.
	keyPollInterval = 10 * time.Second
	maxKeyWait      = 10 * time.Minute
)

func gitStatuses(ctx context.Context, api client.APIClient) (all []skepapi.GitStatus, err error) {
	err = rawapi.GetJSON(ctx, api, "/skep/follows", &all)
	return all, err
}

// findStatus returns the status of a stack, or a zero one.
func findStatus(all []skepapi.GitStatus, stack string) skepapi.GitStatus {
	if at := slices.IndexFunc(all, func(st skepapi.GitStatus) bool { return st.Stack == stack }); at >= 0 {
		return all[at]
	}
	return skepapi.GitStatus{Stack: stack}
}

// stateOf describes the newest commit of a stack, and says if it no longer runs.
func stateOf(st skepapi.GitStatus) string {
	switch run := st.Runs.Newest(); {
	case st.Follow != nil && st.Follow.Draft:
		return "draft"
	case st.Follow != nil && st.Follow.Paused:
		return "paused"
	case !run.Phase.Serves():
		return revision.Status(run)
	case run.Commit.ID == st.Live:
		return string(cluster.Served)
	case st.Revision == 0:
		return "removed by hand"
	}
	return fmt.Sprintf("replaced by hand (revision %d)", st.Revision)
}

// runWaiter waits for the newest commit of a stack.
type runWaiter struct {
	runFlags
	docker command.Cli
	stack  string

	pollErr string    // the last one that was printed
	asked   time.Time // for a poll
	logOf   string    // the run and attempt of printed
	printed int       // bytes of the log
}

func (w *runWaiter) addFlags(flags *pflag.FlagSet) {
	flags.BoolVarP(&w.detach, "detach", "d", false, "Exit immediately instead of waiting for the deploy")
	flags.BoolVarP(&w.quiet, "quiet", "q", false, "Do not print the log of the deploy")
	flags.DurationVar(&w.timeout, "timeout", 0, "Maximum time to wait; 0 for no limit")
}

// await prints the log of the newest commit until that serves or has failed. before is the stack's status before the command.
func (w *runWaiter) await(ctx context.Context, before skepapi.GitStatus) error {
	if w.detach {
		return nil
	}
	ctx, cancel := w.withTimeout(ctx)
	defer cancel()

	run, isNew, err := w.awaitJob(ctx, before.Runs.Newest())
	history := cluster.History{run}
	if err == nil {
		err = awaitHistory(ctx, w.docker.Client(), w.stack, run.Number, func(h skepapi.History) bool {
			// The undo of an earlier revision gives a held one a new number.
			history, run = h.Revisions, h.Revisions.Find(func(r *cluster.Revision) bool { return r.Build != nil && r.Build.ID == run.Build.ID })
			return isOver(history, run)
		})
	}

	switch {
	case errors.Is(err, errTimeout):
		return notWorking(cmp.Or(w.pollErr, "the deploy has not ended") + "\nThe swarm goes on: see 'skep stack history " + w.stack + "'.")
	case err != nil && ctx.Err() != nil:
		return err
	case err != nil:
		return notWorking(err.Error())
	case run.Number == 0:
		return notWorking("another client has removed the stack " + w.stack + " meanwhile")
	}
	return cmp.Or(w.printResult(run), w.report(history, run, isNew))
}

// awaitJob prints the log of the newest commit until its job has ended. It returns the commit's revision, and whether that
// is another one than before, or was not over then.
func (w *runWaiter) awaitJob(ctx context.Context, before *cluster.Revision) (run *cluster.Revision, isNew bool, err error) {
	began, answered := time.Now(), time.Now()
	err = poll.Until(ctx, taskwait.PollInterval, func() (bool, error) {
		all, err := gitStatuses(ctx, w.docker.Client())
		if taskwait.Temporary(err) && time.Since(answered) < taskwait.MaxOutage {
			return false, nil
		}

		st := findStatus(all, w.stack)
		if st.Preview != nil {
			st.Follow = findStatus(all, st.Preview.Of).Follow // nil for a client of the preview alone
		}
		run, answered = st.Runs.Newest(), time.Now()
		building := run.Phase.Unbuilt() || run.Build != nil && run.Build.Attempts > 0 && !run.Build.Ended
		isNew = run.Number != before.Number || before.Phase.Unbuilt() || before.Phase.UnderWay()

		switch {
		case err != nil:
			return false, err
		case st.Follow == nil && st.Preview == nil:
			return false, errors.New("the stack no longer follows git")
		case st.Follow != nil && !st.Follow.Polled:
			return false, nil
		case st.Follow != nil && st.Follow.Err != "" && !building && !run.Phase.UnderWay():
			return false, w.awaitKey(ctx, st.Follow, began)
		case st.Due, run.Number == 0:
			return false, nil
		case isNew:
			w.printLog(ctx, run.Build)
		}
		w.pollErr = ""
		return !building, nil
	})
	return run, isNew, err
}

// report says what has become of a commit, and returns an error unless it serves.
func (w *runWaiter) report(h cluster.History, run *cluster.Revision, isNew bool) error {
	commit, logged := fmt.Sprintf("%.7s", run.Commit.ID), w.printed > 0 // a log ends with the reason
	switch {
	case run.Phase.Serves() && !isNew:
		fmt.Fprintln(w.docker.Out(), "There is no new commit.")
		return nil
	case run.Phase.Serves() && run.SiteDown && logged:
		return notWorking("commit " + commit + " runs, but its site does not work")
	case run.Phase.Serves() && run.SiteDown:
		return siteDown(run)
	case run.Phase.Serves():
		fmt.Fprintf(w.docker.Out(), "Commit %s is deployed.\n", commit)
		return nil
	case run.Phase == cluster.Blocked:
		text := fmt.Sprintf("commit %s is blocked: push a correction, or run 'skep stack accept %s'", commit, w.stack)
		if !logged {
			text += revision.RiskLines(run.Blocked)
		}
		return notWorking(text)
	case run.Failure == nil:
		return notWorking("commit " + commit + " was replaced by a later revision")
	case run.FailedWith(cluster.FailedCancelled):
		return notWorking("commit " + commit + " was cancelled")
	case logged:
		return notWorking(fmt.Sprintf("commit %s failed: push a correction, or run 'skep stack redeploy %s'", commit, w.stack))
	}
	return notWorking("commit " + commit + " failed: " + failureText(h, run))
}

// awaitKey handles a failed poll. It returns an error unless the user may be about to add the deploy key.
func (w *runWaiter) awaitKey(ctx context.Context, f *skepapi.FollowStatus, began time.Time) error {
	if !f.KeyRefused || time.Since(began) > maxKeyWait {
		return fmt.Errorf("the repository cannot be read: %s\nThe swarm asks again each minute; 'skep stack follow %s' changes the settings", f.Err, w.stack)
	}
	if f.Err != w.pollErr {
		fmt.Fprintln(w.docker.Err(), "Waiting:", sanitize.Line(f.Err))
		w.pollErr, w.asked = f.Err, time.Now()
	} else if time.Since(w.asked) > keyPollInterval {
		w.asked = time.Now()
		_ = rawapi.CallJSON(ctx, w.docker.Client(), "POST", pathOf(w.stack, "poll"), nil, nil) // the leader also polls by itself
	}
	return nil
}

// printLog prints the lines that the log of a run has gained.
func (w *runWaiter) printLog(ctx context.Context, run *cluster.Build) {
	var log cluster.RunLog
	if w.quiet || run.Attempts == 0 || rawapi.GetJSON(ctx, w.docker.Client(), pathOf(w.stack, "runs/"+run.ID+"/log"), &log) != nil {
		return
	}
	if key := fmt.Sprint(run.ID, run.Attempts); key != w.logOf {
		w.logOf, w.printed = key, 0
	}
	if from, to := max(0, w.printed-log.Dropped), strings.LastIndex(string(log.Text), "\n")+1; from < to {
		fmt.Fprint(w.docker.Out(), sanitize.Text(string(log.Text[from:to])))
		w.printed = log.Dropped + to
	}
}

// writeRunLog prints the log of the newest run whose commit begins with prefix.
func writeRunLog(ctx context.Context, docker command.Cli, stack string, commits cluster.History, prefix string) error {
	for _, run := range slices.Backward(commits) {
		if !strings.HasPrefix(run.Commit.ID, prefix) || run.Build.Attempts == 0 {
			continue
		}

		var log cluster.RunLog
		if err := rawapi.GetJSON(ctx, docker.Client(), pathOf(stack, "runs/"+run.Build.ID+"/log"), &log); err != nil {
			return err
		} else if log.Dropped > 0 {
			fmt.Fprintf(docker.Err(), "The first %s of the log were dropped.\n", display.Size(int64(log.Dropped)))
		}
		_, err := fmt.Fprint(docker.Out(), sanitize.Text(string(log.Text)))
		return err
	}
	return errs.NotFoundf("the stack %s has no log of such a commit: 'skep stack history --commits %[1]s' lists them", stack)
}
