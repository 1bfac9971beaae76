package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	configtypes "github.com/docker/cli/cli/config/types"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Job changes a stack for the leader. Its process must be in a container, with the commit in its working directory.
type Job struct {
	cluster.StackJob
	Docker  command.Cli
	Read    Reader
	Builder Builder
	Report  *cluster.JobReport // gets the revisions
}

var logLines = regexp.MustCompile(`\n  \| .*`)

// WithoutLog returns the text of an error without the lines of containers' logs, which not every client may read.
func WithoutLog(err error) string { return logLines.ReplaceAllString(err.Error(), "") }

// RemoveStack removes the stack with its volumes.
func (j Job) RemoveStack(ctx context.Context) error {
	return removeWithVolumes(ctx, j.Docker, []string{j.Stack}, true /* detach */, true /* yes */)
}

// Deploy deploys the commit. If that changes the stack and fails, it restores the last revision that served.
func (j Job) Deploy(ctx context.Context) error {
	before, err := statusOf(ctx, j.Docker.Client(), j.Stack)
	if err != nil {
		return err
	}
	plan, err := j.deploy(ctx)
	now, statusErr := statusOf(ctx, j.Docker.Client(), j.Stack)
	if statusErr != nil || plan == nil {
		return j.Restore(ctx, err)
	}
	at := slices.IndexFunc(now.History, func(d cluster.Deploy) bool { return cluster.RevisionName(j.Stack, d.Revision) == plan.RevisionName })
	if at < 0 {
		return j.Restore(ctx, err)
	}
	own := now.History[at]
	j.Report.Revision, j.Report.RolledBackTo = own.Revision, own.RolledBackTo
	switch {
	case err == nil, own.Revision != now.Revision: // the managers or a user have changed the stack since
	case own.Revision == before.Revision && !j.Interrupted: // the commit has changed nothing, so it is not the cause
	case plan.Watched && own.Outcome == cluster.OutcomeFailed: // the managers have found that a rollback could do harm
	default:
		return j.rollBack(ctx, now, err)
	}
	return err
}

// deploy is `stack deploy --prune`. It returns the plan, if it has come that far.
func (j Job) deploy(ctx context.Context) (plan *deploy.Plan, err error) {
	src := sourceFlags{call: j.call(), reader: j.Read, resolve: resolveAlways, builds: buildFlags{builder: j.Builder, commit: j.Commit[:7]}}
	src.Cloned, src.Environ = true, []string{"SKEP_COMMIT=" + j.Commit, "SKEP_BRANCH=" + j.Branch}
	paths := strings.Split(j.Path, ",")
	dir := filepath.Clean(paths[0])
	if info, err := os.Stat(dir); err != nil {
		return nil, errs.NotFoundf("the commit has no file or folder %s", dir)
	} else if !info.IsDir() || len(paths) > 1 {
		for _, file := range paths {
			file, _ = filepath.Abs(file) // the working directory exists
			src.Files = append(src.Files, file)
		}
		dir = filepath.Dir(dir)
	}
	if err := cmp.Or(os.Chdir(dir), j.logIn(ctx)); err != nil {
		return nil, err
	}
	cwd, _ := os.Getwd()
	src.Environ = append(src.Environ, "PWD="+cwd)
	want, err := src.want(ctx, j.Docker, j.Stack)
	if err != nil {
		return nil, err
	}
	run := j.flags()
	run.source = &src
	err = run.carryOut(ctx, j.Docker, func(ctx context.Context) (*deploy.Plan, *deploy.State, error) {
		next, have, err := src.plan(ctx, j.Docker, want, true)
		if err == nil {
			err = checkUnset(next, src.files)
		}
		if err == nil {
			plan = next
			printSteps(plan, j.Docker.Out(), painter(j.Docker.Out()), printFieldNames)
		}
		return next, have, err
	})
	return plan, err
}

// checkUnset returns an error if variables are not set, and the plan empties a variable of a service or changes where its
// ports are published. That happens when a stack was deployed with a .env that the repository lacks.
func checkUnset(p *deploy.Plan, files compose.Files) error {
	_, _, unset := files.Remarks()
	for _, s := range p.Steps {
		for _, c := range s.Changes {
			emptied := strings.HasPrefix(c.Field, "environment.") && c.To == deploy.Shown(c.Field, "", true)
			if len(unset) > 0 && c.From != deploy.Shown(c.Field, "", false) && (emptied || strings.HasSuffix(c.Field, labels.PublishAddress)) {
				return errs.Invalidf("nothing was changed: service %s would lose the value of %s, and these variables are not set: %s. Store "+
					"them with 'skep stack set %s --env-file .env', or as NAME= if they should be empty",
					s.Name, c.Field, strings.Join(unset, ", "), p.Stack.Name)
			}
		}
	}
	return nil
}

// logIn gives the client the stack's logins for registries.
func (j Job) logIn(ctx context.Context) error {
	stored, err := readStored(ctx, j.Docker.Client(), j.Stack)
	for server, login := range stored.Logins {
		user, password, _ := strings.Cut(string(login), ":")
		j.Docker.ConfigFile().GetAuthConfigs()[loginKey(server)] = configtypes.AuthConfig{Username: user, Password: password, ServerAddress: server}
	}
	return err
}

func (j Job) flags() *runFlags {
	return &runFlags{timeout: readiness.DefaultTimeout, sendAuth: len(j.Docker.ConfigFile().GetAuthConfigs()) > 0}
}

func (j Job) call() Call { return (&output{client: Client{API: j.Docker.Client()}}).call }

// Restore returns the failure of a commit that has changed nothing. If an interrupted run has left a deploy that does not
// serve, it rolls that back first.
func (j Job) Restore(ctx context.Context, failure error) error {
	if failure == nil || !j.Interrupted {
		return failure
	}
	waitCtx, cancel := j.flags().withTimeout(ctx)
	defer cancel()
	var now cluster.StackStatus
	err := poll.Until(waitCtx, deploy.PollInterval, func() (done bool, err error) {
		now, err = statusOf(ctx, j.Docker.Client(), j.Stack)
		return now.Outcome != cluster.OutcomeDeploying, err
	})
	if err != nil && !errors.Is(err, deploy.ErrTimeout) || now.Outcome == cluster.OutcomeWatching {
		return failure
	}
	return j.rollBack(ctx, now, failure)
}

// rollBack deploys the last revision that served, and returns the failure that has led to it.
func (j Job) rollBack(ctx context.Context, now cluster.StackStatus, failure error) error {
	if now.LastGood == 0 || now.LastGood == now.Revision {
		return failure
	}
	fmt.Fprintf(j.Docker.Err(), "Revision %d does not serve. Rolling back to revision %d.\n", now.Revision, now.LastGood)
	if err := j.flags().rollBack(ctx, j.Docker, j.call(), j.Stack, now.LastGood, false); err != nil {
		return fmt.Errorf("%w\nthe rollback to revision %d failed too: %w", failure, now.LastGood, err)
	}
	j.Report.RolledBackTo = now.LastGood
	return fmt.Errorf("%w\nthe stack was rolled back to revision %d", failure, now.LastGood)
}
