package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/moby/moby/client"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/exitcode"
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

// newestRun returns the last run of a stack, or a zero one.
func newestRun(st skepapi.GitStatus) cluster.GitRun {
	if len(st.Runs) == 0 {
		return cluster.GitRun{}
	}
	return st.Runs[len(st.Runs)-1]
}

// stateOf describes the newest run of a stack, and says if its revision no longer runs.
func stateOf(st skepapi.GitStatus) string {
	switch run := newestRun(st); {
	case st.Follow != nil && st.Follow.Draft:
		return "draft"
	case st.Follow != nil && st.Follow.Paused:
		return "paused"
	case run.Outcome != cluster.OutcomeServed || run.Revision == st.Revision:
		return run.State()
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

// await prints the log of the newest run until that has ended. before is the stack's status before the command.
func (w *runWaiter) await(ctx context.Context, before skepapi.GitStatus) error {
	if w.detach {
		return nil
	}
	ctx, cancel := w.withTimeout(ctx)
	defer cancel()
	var run cluster.GitRun
	endedBefore := func() bool { return run.ID == newestRun(before).ID && !newestRun(before).Open() }
	began, answered := time.Now(), time.Now()
	err := poll.Until(ctx, deploy.PollInterval, func() (bool, error) {
		all, err := gitStatuses(ctx, w.docker.Client())
		if deploy.Temporary(err) && time.Since(answered) < deploy.MaxOutage {
			return false, nil
		}
		st := findStatus(all, w.stack)
		if st.Preview != nil {
			st.Follow = findStatus(all, st.Preview.Of).Follow // nil for a client of the preview alone
		}
		switch run, answered = newestRun(st), time.Now(); {
		case err != nil:
			return false, err
		case st.Follow == nil && st.Preview == nil:
			return false, errors.New("the stack no longer follows git")
		case st.Follow != nil && !st.Follow.Polled:
			return false, nil
		case st.Follow != nil && st.Follow.Err != "" && !run.Open():
			return false, w.awaitKey(ctx, st.Follow, began)
		case st.Due:
			return false, nil
		case !endedBefore():
			w.printLog(ctx, run)
		}
		w.pollErr = ""
		return run.Outcome == cluster.OutcomeServed || run.Outcome == cluster.OutcomeFailed || run.Submitted && !run.Open(), nil
	})
	switch {
	case errors.Is(err, deploy.ErrTimeout):
		err = errors.New(cmp.Or(w.pollErr, "the deploy has not ended") + "\nThe swarm goes on: see 'skep stack history " + w.stack + "'.")
	case err != nil && ctx.Err() != nil:
		return err
	case err == nil && run.Outcome == cluster.OutcomeServed && endedBefore():
		fmt.Fprintln(w.docker.Out(), "There is no new commit.")
		return nil
	case err == nil && run.Outcome == cluster.OutcomeServed:
		fmt.Fprintf(w.docker.Out(), "Commit %.7s is deployed.\n", run.Commit)
		return nil
	case err == nil && len(run.Held) > 0:
		err = fmt.Errorf("commit %.7s is held: push a correction, or run 'skep stack accept %s'", run.Commit, w.stack)
		if w.printed == 0 {
			err = fmt.Errorf("%w%s", err, riskLines(run.Held))
		}
	case err == nil && run.Cancelled:
		err = fmt.Errorf("commit %.7s was cancelled", run.Commit)
	case err == nil && w.printed > 0: // the log ends with the reason
		err = fmt.Errorf("commit %.7s failed: push a correction, or run 'skep stack redeploy %s'", run.Commit, w.stack)
	case err == nil:
		err = fmt.Errorf("commit %.7s failed: %s", run.Commit, run.Reason)
	}
	return dockercli.StatusError{StatusCode: exitcode.NotWorking, Status: sanitize.Text(err.Error())}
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
func (w *runWaiter) printLog(ctx context.Context, run cluster.GitRun) {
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
func writeRunLog(ctx context.Context, docker command.Cli, st skepapi.GitStatus, prefix string) error {
	for _, run := range slices.Backward(st.Runs) {
		if !strings.HasPrefix(run.Commit, prefix) || run.Outcome == cluster.OutcomeQueued {
			continue
		}
		var log cluster.RunLog
		if err := rawapi.GetJSON(ctx, docker.Client(), pathOf(st.Stack, "runs/"+run.ID+"/log"), &log); err != nil {
			return err
		} else if log.Dropped > 0 {
			fmt.Fprintf(docker.Err(), "The first %s of the log were dropped.\n", display.Size(int64(log.Dropped)))
		}
		_, err := fmt.Fprint(docker.Out(), sanitize.Text(string(log.Text)))
		return err
	}
	return errs.NotFoundf("the stack %s has no log of such a commit: 'skep stack history --commits %[1]s' lists them", st.Stack)
}

// writeRuns lists the runs of a stack, the newest first.
func writeRuns(out io.Writer, runs []cluster.GitRun, format string) error {
	slices.Reverse(runs)
	if err := checkJSONFlag(format); err != nil {
		return err
	} else if format == "json" {
		return display.JSONLines(out, runs)
	}
	w := display.Table(out, "COMMIT\tFOUND\tAUTHOR\tSUBJECT\tREVISION\tOUTCOME")
	for _, r := range runs {
		outcome := r.State()
		if r.RolledBackTo != 0 {
			outcome += ", back to " + strconv.Itoa(r.RolledBackTo)
		}
		if r.Reason != "" {
			outcome += ": " + display.Cell(r.ReasonLine())
		}
		fmt.Fprintf(w, "%.7s\t%s ago\t%s\t%s\t%s\t%s\n", r.Commit, units.HumanDuration(time.Since(r.Queued)), display.Cell(r.Author),
			display.Cell(r.Subject), strings.TrimPrefix(strconv.Itoa(r.Revision), "0"), outcome)
	}
	return w.Flush()
}
