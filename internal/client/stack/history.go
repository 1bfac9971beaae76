package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/formatter"
	flagshelp "github.com/docker/cli/cli/flags"
	"github.com/docker/go-units"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/errs"
)

func historyCommand(docker command.Cli) *cobra.Command {
	var format string
	var commits, log bool
	cmd := &cobra.Command{
		Use: "history [OPTIONS] STACK [COMMIT]", Short: "List the revisions and commits of a stack",
		Args: func(cmd *cobra.Command, args []string) error {
			if log {
				return dockercli.RequiresRangeArgs(1, 2)(cmd, args)
			}
			return dockercli.ExactArgs(1)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkName(args[0]); err != nil {
				return err
			}
			statuses, err := gitStatuses(cmd.Context(), docker.Client())
			git := findStatus(statuses, args[0])
			switch {
			case err != nil && (log || commits):
				return err
			case log:
				return writeRunLog(cmd.Context(), docker, git, cmp.Or(args[1:]...))
			case commits:
				return writeRuns(docker.Out(), git.Runs, format)
			}
			all, err := Client{API: docker.Client()}.Revisions(cmd.Context(), args[0])
			if len(git.Runs) > 0 && format == "" {
				if writeErr := writeRuns(docker.Out(), git.Runs, ""); writeErr != nil || errdefs.IsNotFound(err) {
					return writeErr
				}
				fmt.Fprintln(docker.Out())
			}
			if err != nil {
				return err
			}
			return writeHistory(docker, all, format)
		},
	}
	cmd.Flags().StringVar(&format, "format", "", flagshelp.FormatHelp)
	cmd.Flags().BoolVar(&commits, "commits", false, "List only the commits of a stack that follows git")
	cmd.Flags().BoolVar(&log, "log", false, "Print the log of the build and deploy of COMMIT, or of the newest one")
	return cmd
}

const (
	historyTable formatter.Format = "table {{.Revision}}\t{{.Deployed}}\t{{.Services}}\t{{.Changes}}"
	commitsTable formatter.Format = "table {{.Revision}}\t{{.Deployed}}\t{{.Services}}\t{{.Commit}}\t{{.Changes}}"
)

func writeHistory(docker command.Cli, all []deploy.Revision, format string) error {
	f := formatter.Format(format)
	if f == "" || f == formatter.TableFormatKey {
		f = historyTable
		if slices.ContainsFunc(all, func(r deploy.Revision) bool { return r.Commit != "" }) {
			f = commitsTable
		}
		if slices.ContainsFunc(all, func(r deploy.Revision) bool { return r.Result() != "" }) {
			f += "\t{{.Result}}"
		}
	}
	head := &revisionLine{HeaderContext: formatter.HeaderContext{Header: formatter.SubHeaderContext{
		"Revision": "REVISION", "Deployed": "DEPLOYED", "Services": "SERVICES", "Commit": "COMMIT", "Changes": "CHANGES", "Result": "RESULT",
	}}}
	out := formatter.Context{Output: docker.Out(), Format: f}
	return out.Write(head, func(line func(formatter.SubContext) error) error {
		for _, r := range all {
			if err := line(&revisionLine{r: r}); err != nil {
				return err
			}
		}
		return nil
	})
}

// revisionLine has the fields of a revision for templates of --format, as methods.
type revisionLine struct {
	formatter.HeaderContext
	r deploy.Revision
}

// MarshalJSON writes the line's fields.
func (l *revisionLine) MarshalJSON() ([]byte, error) { return formatter.MarshalJSON(l) }

// Revision returns the revision's number.
func (l *revisionLine) Revision() string { return strconv.Itoa(l.r.Number) }

// Deployed returns the revision's age.
func (l *revisionLine) Deployed() string {
	return units.HumanDuration(time.Since(l.r.Made)) + " ago"
}

// Services returns the number of services.
func (l *revisionLine) Services() string { return strconv.Itoa(len(l.r.Stack.Services)) }

// Commit returns the git commit of the source that was built.
func (l *revisionLine) Commit() string { return l.r.Commit }

// Changes returns the description of the changes.
func (l *revisionLine) Changes() string { return l.r.Summary() }

// Result returns why the deploy failed, or what its watch found.
func (l *revisionLine) Result() string { return l.r.Result() }

func rollbackCommand(docker command.Cli, call Call) *cobra.Command {
	var run runFlags
	var ownRights bool
	cmd := &cobra.Command{
		Use: "rollback [OPTIONS] STACK [REVISION]", Short: "Roll back a stack to an earlier revision",
		Long: "Roll back a stack to an earlier revision. The default is the newest revision before the\n" +
			"last one, skipping those that failed, are unfinished or equal the last one.\n\n" +
			"Later revisions stay in the history. The exit codes are those of 'skep stack deploy'.",
		Args: dockercli.RequiresRangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkName(args[0]); err != nil {
				return err
			}
			number := 0
			if len(args) == 2 {
				n, err := strconv.Atoi(args[1])
				if err != nil || n < 1 {
					return errs.Invalidf("invalid revision: %q: 'skep stack history %s' lists them by number", args[1], args[0])
				}
				number = n
			}
			return run.rollBack(cmd.Context(), docker, call, args[0], number, ownRights)
		},
	}
	run.add(cmd.Flags())
	cmd.Flags().BoolVar(&ownRights, "own-rights", false, "Apply a limited client's revision with your rights instead of its own; check it with --dry-run first")
	return cmd
}

// rollBack deploys a revision again; see planRevision for number.
func (f *runFlags) rollBack(ctx context.Context, docker command.Cli, call Call, stack string, number int, ownRights bool) error {
	return f.carryOut(ctx, docker, func(ctx context.Context) (*deploy.Plan, *deploy.State, error) {
		plan, have, err := planRevision(ctx, docker.Client(), stack, number, false)
		if err != nil {
			return nil, nil, err
		}
		if err := checkSealedBuilds(ctx, plan, docker.Client()); err != nil {
			return nil, nil, err
		}
		if !ownRights {
			plan.LimitTo(plan.From)
		} else if plan.From != "" {
			plan.Distrust(have)
		}
		return plan, have, checkPlan(ctx, plan, docker, call, have)
	})
}

// planRevision plans the return to the revision with a number. If number is 0 and newest is set, it takes the newest
// revision. If number is 0 and newest is not set, it takes the last one that differs from the newest and has neither
// failed nor is unfinished.
func planRevision(ctx context.Context, api client.APIClient, stack string, number int, newest bool) (*deploy.Plan, *deploy.State, error) {
	have, err := deploy.Read(ctx, api, stack)
	if err != nil {
		return nil, nil, err
	}
	readDeploys(ctx, have, api, stack)
	r, err := have.Revision(stack, number, newest)
	if err != nil {
		return nil, nil, err
	}
	if err := deploy.CheckExternal(ctx, api, r.Stack); err != nil {
		return nil, nil, err
	}
	plan := have.PlanReturn(r)
	for _, s := range plan.Steps {
		switch {
		case s.Verb == deploy.Create && (s.Kind == deploy.KindSecret || s.Kind == deploy.KindConfig):
			return nil, nil, errs.NotFoundf("revision %d needs the %s %s, which has been removed: deploy its Compose files again", r.Number, s.Kind, s.Name)
		case s.Revision != nil:
			s.Revision.Note = "back to " + strconv.Itoa(r.Number)
		}
	}
	plan.KeepSource(r.File, r.Texts, r.Commit)
	if r.Author != "" {
		plan.From = r.ID
	}
	return plan, have, cmp.Or(plan.CheckPossible(), checkUploads(ctx, plan, api))
}
