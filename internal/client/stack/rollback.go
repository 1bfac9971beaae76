package stack

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const rollbackLong = `Roll back a stack to an earlier revision

The default is the last revision that has served and differs from the one that
runs. Right after a deploy by hand has been rolled back, it is the one that runs.

No hook and no job runs, and a working database stays on its newer image.
With --data, the backups from before the next migration are restored too, and
the newer data is set aside. Right after a rollback, that is for its revision.

The exit codes are those of 'skep stack deploy'.`

func rollbackCommand(docker command.Cli) *cobra.Command {
	var run runFlags
	var o skepapi.Submission
	cmd := &cobra.Command{
		Use: "rollback [OPTIONS] STACK [REVISION]", Short: "Roll back a stack to an earlier revision",
		Long: rollbackLong,
		Args: dockercli.RequiresRangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkName(args[0]); err != nil {
				return err
			}
			if len(args) == 2 {
				n, err := strconv.Atoi(args[1])
				if err != nil || n < 1 {
					return errs.Invalidf("invalid revision: %q: 'skep stack history %s' lists them by number", args[1], args[0])
				}
				o.BackTo = n
			}
			docker, err := run.withFormat(docker)
			if err != nil {
				return err
			}
			run.decideByHand(docker, false /* strict */, cluster.ByRollback)
			defer run.flush(docker.Err())

			mustAsk := o.Data
			return run.carryOut(rawapi.KeepConnections(cmd.Context()), docker, func(ctx context.Context) (*Deployment, error) {
				d, err := planRollback(ctx, docker.Client(), args[0], o)
				if err != nil {
					return nil, err
				}
				o.BackTo = d.BackTo // another try must not go back further

				if err = run.review(ctx, d.Risks); err == nil && mustAsk {
					mustAsk, err = false, run.confirmRestore(ctx, docker, d)
				}
				return d, err
			})
		},
	}
	run.add(cmd.Flags())
	cmd.Flags().BoolVar(&o.Data, "data", false, "Also restore the data that the revision had, from the backups before the next migration")
	cmd.Flags().BoolVar(&o.RunJobs, "run-jobs", false, "Run the hooks and jobs of the revision")
	run.addAccepting(cmd.Flags(), "Do not ask before writes are given up, and accept the risks")
	cmd.Flags().BoolVar(&o.OwnRights, "own-rights", false, "Apply a limited client's revision with your rights instead of its own; check it with --dry-run first")
	return cmd
}

// confirmRestore says which writes a rollback with data gives up and which services it removes, and asks.
func (f *runFlags) confirmRestore(ctx context.Context, docker command.Cli, plan *Deployment) error {
	fmt.Fprintf(docker.Out(), "Stack %s returns to revision %d with its data.\n", plan.Stack, plan.BackTo)
	for _, line := range plan.Losses {
		fmt.Fprintln(docker.Out(), " ", sanitize.Line(line))
	}
	for _, s := range plan.Steps {
		if s.Kind == skepapi.KindService && s.Verb == skepapi.Remove {
			fmt.Fprintf(docker.Out(), "  The service %s is removed: %s.\n", s.Name, cmp.Or(s.Why, "that revision does not have it"))
		}
	}
	switch {
	case f.yes, f.dryRun:
		return nil
	case !docker.In().IsTerminal():
		return errs.Invalidf("nothing was changed: confirm this with --yes")
	}
	return Ask(ctx, docker, "Continue?")
}

// planRollback asks the leader for the plan of a rollback, and checks that what its target needs outside of the stack's
// record still exists.
func planRollback(ctx context.Context, api client.APIClient, stack string, s skepapi.Submission) (*Deployment, error) {
	s.Cause = cluster.ByRollback
	d, err := newDeployment(ctx, api, stack, s)
	if err != nil {
		return nil, err
	}

	have, h, err := readState(ctx, api, stack, d.BackTo)
	if err != nil {
		return nil, err
	}
	target := have.Content(h.Revisions.Get(d.BackTo).ConfigID)
	if target == nil {
		return nil, errs.Conflictf("revision %d has been removed meanwhile", d.BackTo)
	}

	d.target = target.Stack
	return d, cmp.Or(checkExternal(ctx, api, d.target), checkSealedBuilds(ctx, api, d.Steps, d.target), d.refusal(),
		checkUploads(ctx, api, d.Steps, d.target))
}
