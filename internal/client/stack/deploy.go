package stack

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// runFlags are the flags about carrying out a plan.
type runFlags struct {
	dryRun, confirm, detach, quiet bool
	prune, sendAuth                bool
	timeout                        time.Duration

	source *sourceFlags                  // nil unless files are deployed
	undos  []func(context.Context) error // remove the objects that this deployment has created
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
for those that other services depend on. The managers judge the deploy either
way: it also fails if a site does not answer for a minute.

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

func deployCommand(docker command.Cli, read Reader, builder Builder, call Call) *cobra.Command {
	src := sourceFlags{call: call, reader: read, builds: buildFlags{builder: builder}}
	run := runFlags{source: &src}
	cmd := &cobra.Command{
		Use: "deploy [OPTIONS] [STACK]", Aliases: []string{"up"}, Short: "Deploy a new stack or update an existing stack", Long: deployLong,
		Args: optionalStack,
		RunE: func(cmd *cobra.Command, args []string) error {
			src.builds.dryRun, src.builds.quiet, src.withholdsAuth = run.dryRun, run.quiet, !run.sendAuth
			ctx := rawapi.KeepConnections(cmd.Context())
			want, err := src.want(ctx, docker, cmp.Or(args...))
			if err != nil {
				return err
			}
			return run.carryOut(ctx, docker, func(ctx context.Context) (*deploy.Plan, *deploy.State, error) {
				return src.plan(ctx, docker, want, run.prune)
			})
		},
	}
	src.add(cmd.Flags())
	src.addPinning(cmd.Flags())
	src.addBuilding(cmd.Flags())
	run.add(cmd.Flags())
	cmd.Flags().StringVar(&src.expires, "expires", "", `Remove a new stack with its volumes after this time, such as 72h or 3d; "never" keeps it`)
	cmd.Flags().BoolVar(&run.prune, "prune", false, "Prune services and networks that are no longer referenced")
	return cmd
}

func diffCommand(docker command.Cli, read Reader, builder Builder, call Call) *cobra.Command {
	src := sourceFlags{call: call, reader: read, builds: buildFlags{builder: builder, dryRun: true, diff: true}}
	var prune, exitCode bool
	cmd := &cobra.Command{
		Use: "diff [OPTIONS] [STACK]", Short: "Show what a deploy would change",
		Long: "Show what a deploy would change\n\n" +
			"With STACK and without -c, show what has changed in the swarm since the last deploy,\nwhich deploying again would revert.",
		Args: optionalStack,
		RunE: func(cmd *cobra.Command, args []string) error {
			plan, err := src.compare(cmd.Context(), docker, cmp.Or(args...), prune)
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
	cmd.Flags().BoolVar(&prune, "prune", false, "Prune services and networks that are no longer referenced")
	cmd.Flags().BoolVar(&exitCode, "exit-code", false, "Exit with 2 if anything would change")
	return cmd
}

// compare returns the plan for `stack diff`: to the Compose files or, if only the stack is named, to its newest revision.
func (f *sourceFlags) compare(ctx context.Context, docker command.Cli, stack string, prune bool) (*deploy.Plan, error) {
	if len(f.Files) > 0 || stack == "" {
		want, err := f.want(ctx, docker, stack)
		if err != nil {
			return nil, err
		}
		plan, _, err := f.plan(ctx, docker, want, prune)
		return plan, err
	}
	plan, _, err := planRevision(ctx, docker.Client(), stack, 0, true)
	return plan, err
}

// carryOut prints the plan, asks for confirmation, applies the plan and waits for its services, as
// the flags say.
func (f *runFlags) carryOut(unlimited context.Context, docker command.Cli, planNow func(context.Context) (*deploy.Plan, *deploy.State, error)) error {
	ctx, cancel := f.withTimeout(unlimited)
	defer cancel()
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
	if f.source != nil { // like builds, uploads do not count towards the timeout
		if err := f.source.upload(unlimited, docker); err != nil {
			return err
		} else if err := f.source.setExpiry(unlimited, docker); err != nil {
			return err
		}
		ctx, cancel = f.withTimeout(unlimited)
		defer cancel()
	}

	for try := 1; ; try++ {
		err := f.apply(ctx, unlimited, docker, plan, have, try == maxTries)
		if !deploy.Temporary(err) || ctx.Err() != nil || try == maxTries {
			return err
		}
		// The new plan continues with what has been created.
		fmt.Fprintf(docker.Err(), "%v\nThe deploy goes on once the managers answer again.\n", err)
		if plan, have, err = f.replan(ctx, planNow); err != nil {
			return err
		}
		plan.Resumed = true
	}
}

func (f *runFlags) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if f.timeout <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, f.timeout, deploy.ErrTimeout)
}

// These limit the tries of a deployment after a temporary error, such as the loss of the leader.
const (
	maxTries = 5
)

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

// apply makes one try to carry out a plan, and waits for the outcome unless --detach is set. unlimited is ctx without the
// timeout, which does not apply to a watch. lastTry means that no other try follows a temporary error.
func (f *runFlags) apply(ctx, unlimited context.Context, docker command.Cli, plan *deploy.Plan, have *deploy.State, lastTry bool) error {
	w := deploy.NewWatcher(docker.Client(), plan.Stack.Name, have)
	show := &progress{out: docker.Err(), paint: painter(docker.Err()), quiet: f.quiet}
	a := deploy.NewApplier(have)
	logins, err := f.logins(docker, plan)
	if err != nil {
		return err
	}
	a.API, a.Logins, a.Out, a.Err = docker.Client(), logins, docker.Out(), docker.Err()
	a.Next = func(ctx context.Context, steps []deploy.Step) (int, error) {
		defer show.clear()
		return w.AwaitNext(ctx, steps, show.show)
	}
	r := &reporter{api: a.API, plan: plan}
	a.Undos, a.LastTry, a.Begin = f.undos, lastTry, r.begin
	err = r.end(ctx, a.Apply(ctx, plan))
	f.undos = a.Undos
	var d cluster.Deploy
	if err == nil && !f.detach && r.configID != "" {
		d, err = awaitVerdict(ctx, w, r, cluster.OutcomeDeploying, show)
	}
	if err == nil && d.Outcome == cluster.OutcomeWatching && !f.quiet {
		show.clear()
		fmt.Fprintf(docker.Out(), "Stack %s runs, and %s.\n", plan.Stack.Name, strings.ReplaceAll(d.Reason, "\n", "; "))
	}
	for err == nil && d.Outcome.Pending() {
		ctx = unlimited
		d, err = awaitVerdict(ctx, w, r, d.Outcome, show)
	}
	state := "serves"
	if err == nil && !f.detach && d.Outcome != cluster.OutcomeServed {
		state, err = awaitUnjudged(ctx, w, a, plan, have, show)
	}
	if r.configID == "" {
		if err := recordOutcome(ctx, a.API, plan, outcomeOf(err, f.detach)); err != nil {
			fmt.Fprintf(docker.Err(), "The history of the stack does not show how this deploy has ended: %v\n", err)
		}
	}
	if a.Done && err != nil && ctx.Err() != nil && !errors.Is(context.Cause(ctx), deploy.ErrTimeout) {
		fmt.Fprintf(docker.Err(), "The stack goes on in the background. 'skep stack ps %s' shows how far it is.\n", plan.Stack.Name)
	}
	if err == nil && !f.detach && !f.quiet {
		summarize(w, docker.Out(), plan, state, d)
	} else if err == nil && d.Outcome == cluster.OutcomeServed && d.Reason != "" { // it may say that a watch has not judged
		fmt.Fprintln(docker.Err(), d.Reason)
	}
	return notServing(err)
}

// summarize prints the last lines of a deployment that has not failed.
func summarize(w *deploy.Watcher, out io.Writer, plan *deploy.Plan, state string, d cluster.Deploy) {
	if d.Outcome == cluster.OutcomeServed && d.Reason != "" {
		fmt.Fprintln(out, d.Reason)
	}
	tasks, ended := 0, ""
	for _, name := range plan.ServiceNames() {
		if tasks += w.State[name].Serving - w.State[name].Ended; w.State[name].Ended > 0 {
			ended += "; " + name + " has ended"
		}
	}
	fmt.Fprintf(out, "Stack %s %s: %s, %s%s\n", plan.Stack.Name, state, english.Count(len(plan.Stack.Services), "service"),
		english.Count(tasks, "task"), ended+unchanged(plan))
}

// unchanged returns the remark for the summary of a deployment that has changed nothing, or "".
func unchanged(p *deploy.Plan) string {
	if p.Changes() || p.Resumed {
		return ""
	}
	return "; nothing had to change"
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
