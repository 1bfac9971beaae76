package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
)

const rollbackLong = `Roll back a stack to an earlier revision

The default is the newest revision before the last one, skipping those that
failed, are unfinished or equal the last one. Later revisions stay in the history.

No hook and no job runs, and a working database stays on its newer image.
With --data, the backups from before the next migration are restored too, and
the newer data is set aside. Right after a rollback, that is for its revision.

The exit codes are those of 'skep stack deploy'.`

func rollbackCommand(docker command.Cli) *cobra.Command {
	var run runFlags
	var ownRights bool
	var o cluster.DeployOptions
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
			run.decideByHand(docker, false)
			defer run.flush(docker.Err())
			mustAsk := o.Data
			return run.carryOut(rawapi.KeepConnections(cmd.Context()), docker, func(ctx context.Context) (*deploy.Plan, *deploy.State, error) {
				plan, have, err := planRollback(ctx, docker, args[0], o, ownRights, &run.findings)
				if err != nil {
					return nil, nil, err
				} else if o.BackTo = plan.BackTo; mustAsk { // another try must not go back further
					mustAsk, err = false, run.confirmRestore(ctx, docker, plan, have)
				}
				return plan, have, err
			})
		},
	}
	run.add(cmd.Flags())
	cmd.Flags().BoolVar(&o.Data, "data", false, "Also restore the data that the revision had, from the backups before the next migration")
	cmd.Flags().BoolVar(&o.RunJobs, "run-jobs", false, "Run the hooks and jobs of the revision")
	cmd.Flags().BoolVarP(&run.yes, "yes", "y", false, "Do not ask before writes are given up, and accept the risks")
	cmd.Flags().BoolVar(&ownRights, "own-rights", false, "Apply a limited client's revision with your rights instead of its own; check it with --dry-run first")
	return cmd
}

// lossesOf says in sentences which writes a rollback with data gives up, and which volumes stay.
func lossesOf(have *deploy.State) (lines []string) {
	for _, b := range have.Restores {
		lines = append(lines, fmt.Sprintf("%s gives up its writes since %s (backup %.12s). They are set aside in a volume *%s*.",
			sanitize.Line(cmp.Or(b.Owner, b.Service)), b.Started.UTC().Format(cluster.BackupTime), b.ID, cluster.AsideMark))
	}
	for _, v := range have.Volumes {
		restored := slices.ContainsFunc(have.Restores, func(b cluster.Backup) bool {
			return slices.ContainsFunc(b.Sources(), func(x cluster.TransferVolume) bool { return x.Name == v.Name || x.ID != "" && x.ID == v.ID })
		})
		if v.Kept && !restored && slices.ContainsFunc(v.Services, func(name string) bool { return have.Service(name) != nil }) {
			lines = append(lines, "The volume "+sanitize.Line(v.Name)+" has no such backup, and stays as it is.")
		}
	}
	return lines
}

// confirmRestore says which writes a rollback with data gives up and which services it removes, and asks.
func (f *runFlags) confirmRestore(ctx context.Context, docker command.Cli, plan *deploy.Plan, have *deploy.State) error {
	fmt.Fprintf(docker.Out(), "Stack %s returns to revision %d with its data.\n", plan.Stack.Name, plan.BackTo)
	for _, line := range lossesOf(have) {
		fmt.Fprintln(docker.Out(), " ", line)
	}
	for _, s := range plan.Steps {
		if s.Kind == deploy.KindService && s.Verb == deploy.Remove {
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

// planRollback plans and checks the return to a revision; see planRevision. With ownRights, a limited client's revision
// is applied with the caller's rights instead of those of its author.
func planRollback(ctx context.Context, docker command.Cli, stack string, o cluster.DeployOptions, ownRights bool,
	f *findings) (*deploy.Plan, *deploy.State, error) {
	api := docker.Client()
	plan, have, err := planRevision(ctx, api, stack, o, false /* newest */)
	if err != nil {
		return nil, nil, err
	}
	r, _ := have.Revision(stack, plan.BackTo, false /* newest */) // planRevision has found it
	if byLimitedClient := r.Author != ""; byLimitedClient && ownRights {
		plan.Distrust(have)
	} else if byLimitedClient {
		plan.LimitTo(r.ID)
	}
	if err := cmp.Or(checkSealedBuilds(ctx, plan, api), checkPlan(ctx, plan, docker, have, f.warn), findRisks(ctx, api, plan, have, nil)); err != nil {
		return nil, nil, err
	}
	return plan, have, f.review(ctx, plan)
}

// planRevision plans the return to the revision o.BackTo. If that is 0, it takes the last one that differs from the newest
// and has neither failed nor is unfinished. With newest, it plans a deploy of the newest revision instead.
func planRevision(ctx context.Context, api client.APIClient, stack string, o cluster.DeployOptions, newest bool) (*deploy.Plan, *deploy.State, error) {
	have, err := deploy.Read(ctx, api, stack)
	if err != nil {
		return nil, nil, err
	}
	readDeploys(ctx, have, api, stack)
	last := have.Newest().Deploy
	chosen := o.BackTo != 0 || len(last.Progress.Restores) > 0 // a failed restore is repeated as it was
	if o.Data && o.BackTo == 0 {
		if o.BackTo = last.BackTo; deploy.Restored(last) {
			return nil, nil, errs.Conflictf("the data of revision %d has been restored already: name a revision to give up the writes since then", last.BackTo)
		}
	} else if o.BackTo == 0 && !newest && len(last.Progress.Restores) > 0 && !deploy.Restored(last) {
		return nil, nil, errs.Conflictf("the data of revision %d has not been restored: add --data to try again, or name a revision", last.BackTo)
	}
	r, err := have.Revision(stack, o.BackTo, newest)
	if err != nil {
		return nil, nil, err
	} else if have.Undone(*r) && !o.RunJobs && !o.Data {
		return nil, nil, errs.Conflictf("the data has been restored to a time before revision %d: add --run-jobs to migrate it again", r.Number)
	} else if err := cmp.Or(deploy.CheckExternal(ctx, api, r.Stack), have.ReadData(ctx, api, stack)); err != nil {
		return nil, nil, err
	}
	if o.Data && !chosen {
		if err := have.CheckDataOf(r.Number); err != nil {
			return nil, nil, err
		}
	}
	if o.Data {
		var history []cluster.Deploy
		for _, r := range have.Revisions {
			history = append(history, r.Deploy)
		}
		restores, err := deploy.RestoresFor(history, r.Number)
		if err = cmp.Or(err, have.ReadRestores(ctx, api, restores)); err != nil {
			return nil, nil, err
		}
	}
	if o.BackTo, o.Prune = r.Number, true; newest {
		o.RunJobs = !r.Back
	}
	plan := deploy.PlanOrder(r.Stack, have, cluster.DeployOrder{DeployOptions: o})
	plan.KeepSource(r.File, r.Texts, r.Commit)
	plan.Revision.Unset, plan.Revision.Notes = r.Unset, r.Notes
	return plan, have, cmp.Or(plan.CheckPayloads(r.Number), plan.CheckPossible(), checkUploads(ctx, plan, api))
}
