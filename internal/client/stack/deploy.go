package stack

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// runFlags are the flags about carrying out a plan.
type runFlags struct {
	dryRun, confirm, detach, quiet bool
	yes, sendAuth                  bool
	timeout                        time.Duration

	source *sourceFlags // nil unless files are deployed
	findings
	undos deploy.Undos
}

func (f *runFlags) add(flags *pflag.FlagSet) {
	flags.BoolVar(&f.dryRun, "dry-run", false, "Print what would change, and change nothing")
	flags.BoolVar(&f.confirm, "confirm", false, "Print what will change and ask for confirmation")
	flags.BoolVarP(&f.detach, "detach", "d", false, "Exit immediately instead of waiting for the stack services to converge")
	flags.BoolVarP(&f.quiet, "quiet", "q", false, "Suppress progress output")
	flags.DurationVar(&f.timeout, "timeout", readiness.DefaultTimeout,
		"Maximum time to wait until the stack is ready, not counting skep.update.watch; 0 for no limit")
	flags.BoolVar(&f.sendAuth, "with-registry-auth", false, "Send registry authentication details to Swarm agents")
}

const deployLong = `Deploy a new stack or update an existing stack

Without -c and STACK, the files, the name and the profiles are those that
'docker compose' takes in this folder. Mounted files of the project are
uploaded, and its data folders become volumes.

Objects that already match the Compose files are not changed. The command waits
until all services are ready and all jobs are done. With --detach it still waits
for those that other services depend on. The leader carries the deploy out and
judges it, so --timeout and Ctrl-C end only the wait. A deploy also fails if a
site does not answer for a minute.

On a terminal it asks before it leaves data unmounted, removes a host name with
visitors, a login or backups, or uses a new variable that is not set.

A service with "build" is built on the swarm if its source has changed, unless
a registry has its "image". The nodes get the image from each other.

The exit code is 0 if the stack is ready, 1 if it was refused or could not be
changed, and 2 if it was changed but is not ready.`

// optionalStack accepts the name of a stack, or no argument. An empty name, as from an unset variable, is an error.
func optionalStack(cmd *cobra.Command, args []string) error {
	if len(args) == 1 {
		return checkName(args[0])
	}
	return dockercli.RequiresMaxArgs(1)(cmd, args)
}

func deployCommand(docker command.Cli, read Reader, builder Builder) *cobra.Command {
	src := sourceFlags{reader: read, builds: buildFlags{builder: builder}}
	run := runFlags{source: &src}
	src.findings = &run.findings
	cmd := &cobra.Command{
		Use: "deploy [OPTIONS] [STACK]", Aliases: []string{"up"}, Short: "Deploy a new stack or update an existing stack", Long: deployLong,
		Args: optionalStack,
		RunE: func(cmd *cobra.Command, args []string) error {
			src.builds.dryRun, src.builds.quiet, src.withholdsAuth = run.dryRun, run.quiet, !run.sendAuth
			run.decideByHand(docker, src.strict)
			defer run.flush(docker.Err())
			ctx := rawapi.KeepConnections(cmd.Context())
			want, err := src.want(ctx, docker, cmp.Or(args...))
			if err != nil {
				return err
			}
			return run.carryOut(ctx, docker, func(ctx context.Context) (*deploy.Plan, *deploy.State, error) {
				return src.plan(ctx, docker, want)
			})
		},
	}
	src.add(cmd.Flags())
	src.addPinning(cmd.Flags())
	src.addBuilding(cmd.Flags())
	run.add(cmd.Flags())
	cmd.Flags().StringVar(&src.expires, "expires", "", `Remove a new stack with its volumes after this time, such as 72h or 3d; "never" keeps it`)
	cmd.Flags().BoolVar(&src.prune, "prune", false, "Prune services and networks that are no longer referenced")
	return cmd
}

func diffCommand(docker command.Cli, read Reader, builder Builder) *cobra.Command {
	src := sourceFlags{findings: &findings{}, reader: read, builds: buildFlags{builder: builder, dryRun: true, diff: true}}
	var exitCode bool
	cmd := &cobra.Command{
		Use: "diff [OPTIONS] [STACK]", Short: "Show what a deploy would change",
		Long: "Show what a deploy would change\n\n" +
			"With STACK and without -c, show what has changed in the swarm since the last deploy,\nwhich deploying again would revert.",
		Args: optionalStack,
		RunE: func(cmd *cobra.Command, args []string) error {
			defer src.flush(docker.Err())
			plan, err := src.compare(cmd.Context(), docker, cmp.Or(args...))
			if err != nil {
				return err
			}
			printPlan(plan, docker.Out(), painter(docker.Out()))
			if exitCode && plan.Changes() {
				return dockercli.StatusError{StatusCode: exitcode.Differs}
			}
			return nil
		},
	}
	src.add(cmd.Flags())
	src.addPinning(cmd.Flags())
	src.addBuilding(cmd.Flags())
	cmd.Flags().BoolVar(&src.prune, "prune", false, "Prune services and networks that are no longer referenced")
	cmd.Flags().BoolVar(&exitCode, "exit-code", false, "Exit with 2 if anything would change")
	return cmd
}

// compare returns the plan for `stack diff`: to the Compose files or, if only the stack is named, to its newest revision.
func (f *sourceFlags) compare(ctx context.Context, docker command.Cli, stack string) (*deploy.Plan, error) {
	if len(f.Files) > 0 || stack == "" {
		want, err := f.want(ctx, docker, stack)
		if err != nil {
			return nil, err
		}
		plan, _, err := f.plan(ctx, docker, want)
		return plan, err
	}
	plan, _, err := planRevision(ctx, docker.Client(), stack, cluster.DeployOptions{}, true /* newest */)
	return plan, err
}

// carryOut prints the plan, asks for confirmation, applies the plan and waits for its services, as
// the flags say.
func (f *runFlags) carryOut(ctx context.Context, docker command.Cli, planNow func(context.Context) (*deploy.Plan, *deploy.State, error)) error {
	plan, have, err := planNow(ctx)
	if err != nil {
		return err
	}
	if f.dryRun || f.confirm {
		printPlan(plan, docker.Out(), painter(docker.Out()))
	}
	if f.dryRun {
		return nil
	}
	if f.confirm && plan.Changes() {
		fmt.Fprintln(docker.Out())
		if err := Confirm(ctx, docker); err != nil {
			return err
		}
		was := plan
		if plan, have, err = planNow(ctx); err != nil {
			return err
		}
		if !was.Equal(plan) {
			return errs.Conflictf("the stack has been changed since the plan was made: nothing was done; see the new plan first")
		}
	}
	if f.source != nil {
		if settled(plan, have) { // the nodes have the files
			f.source.uploads = nil
		}
		if err := f.source.upload(ctx, docker); err != nil {
			return err
		} else if err := f.source.setExpiry(ctx, docker); err != nil {
			return err
		}
	}
	timeoutCtx, cancel := f.withTimeout(ctx) // questions, builds and uploads do not count
	defer cancel()
	for try := 1; ; try++ {
		r := newRollout(f, docker, plan, have)
		r.resumed = try > 1
		err := r.start(timeoutCtx)
		switch busy := errors.Is(err, errBusy); {
		case err == nil:
			return notServing(r.finish(timeoutCtx, ctx))
		case timeoutCtx.Err() != nil, deploy.Failed(err), errors.As(err, new(deploy.SupersededError)):
			return notServing(err)
		case !busy && !deploy.Temporary(err), try == maxTries:
			return f.undos.Run(ctx, err)
		case !busy:
			fmt.Fprintf(docker.Err(), "%v\nThe deploy goes on once the managers answer again.\n", err)
		}
		// The new plan continues with what has been created.
		if plan, have, err = f.replan(timeoutCtx, planNow); err != nil {
			return err
		}
	}
}

// settled reports whether a plan changes nothing, and each service runs all its tasks.
func settled(plan *deploy.Plan, have *deploy.State) bool {
	return !plan.Changes() && !slices.ContainsFunc(have.Services, func(s swarm.Service) bool {
		st := s.ServiceStatus
		return st == nil || st.RunningTasks == 0 || st.RunningTasks != st.DesiredTasks
	})
}

func (f *runFlags) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if f.timeout <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, f.timeout, deploy.ErrTimeout)
}

// maxTries limits the tries to submit a revision after a temporary error, such as the loss of the leader.
const maxTries = 5

// replan makes a new plan as soon as the managers answer.
func (f *runFlags) replan(ctx context.Context, planNow func(context.Context) (*deploy.Plan, *deploy.State, error)) (plan *deploy.Plan, have *deploy.State, err error) {
	deadline := time.Now().Add(deploy.MaxOutage)
	err = poll.Until(ctx, deploy.PollInterval, func() (bool, error) {
		var err error
		plan, have, err = planNow(ctx)
		if deploy.Temporary(err) && time.Now().Before(deadline) {
			return false, nil
		}
		return err == nil, err
	})
	return plan, have, err
}

// Confirm asks on the terminal whether to carry out a plan. It returns an error if there is none.
func Confirm(ctx context.Context, docker command.Cli) error {
	if !docker.In().IsTerminal() {
		return errors.New("--confirm asks on a terminal, and there is none: nothing was changed")
	}
	return Ask(ctx, docker, "Continue?")
}

// Ask asks a question on the terminal, and returns an error unless the answer is yes.
func Ask(ctx context.Context, docker command.Cli, question string) error {
	fmt.Fprint(docker.Out(), question+" [y/N] ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(io.LimitReader(docker.In(), 1<<10)).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case a := <-answer:
		if a != "y" && a != "yes" {
			return errors.New("nothing was changed")
		}
		return nil
	}
}

// logins returns the encoded registry credentials by image. There are none without --with-registry-auth.
func (f *runFlags) logins(docker command.Cli, plan *deploy.Plan) (all map[string]string, err error) {
	all = map[string]string{}
	for _, s := range plan.Stack.Services {
		if image := s.Spec.TaskTemplate.ContainerSpec.Image; f.sendAuth && err == nil {
			all[image], err = command.RetrieveAuthTokenFromImage(docker.ConfigFile(), image)
		}
	}
	return all, err
}

// notServing adds the exit code to an error about services that do not run.
func notServing(err error) error {
	if deploy.Failed(err) || errors.As(err, new(deploy.SupersededError)) || errors.Is(err, deploy.ErrTimeout) {
		return dockercli.StatusError{StatusCode: exitcode.NotWorking, Status: err.Error()}
	}
	return err
}
