package stack

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// runFlags are the flags about carrying out a plan.
type runFlags struct {
	dryRun, confirm, detach, quiet bool
	yes, sendAuth                  bool
	timeout                        time.Duration
	acceptedCodes                  riskCodes

	source *sourceFlags // nil unless files are deployed
	findings

	format string    // --format
	result io.Writer // gets the JSON; it is nil unless the format is json
}

func (f *runFlags) add(flags *pflag.FlagSet) {
	flags.BoolVar(&f.dryRun, "dry-run", false, "Print what would change, and change nothing")
	flags.BoolVar(&f.confirm, "confirm", false, "Print what will change and ask for confirmation")
	flags.BoolVarP(&f.detach, "detach", "d", false, "Exit immediately instead of waiting for the stack services to converge")
	flags.BoolVarP(&f.quiet, "quiet", "q", false, "Suppress progress output")
	flags.DurationVar(&f.timeout, "timeout", readiness.DefaultTimeout,
		"Maximum time to wait until the stack is ready, not counting skep.update.watch; 0 for no limit")
	flags.BoolVar(&f.sendAuth, "with-registry-auth", false, "Send registry authentication details to Swarm agents")
	f.addFormat(flags)
}

func (f *runFlags) addFormat(flags *pflag.FlagSet) {
	flags.StringVar(&f.format, "format", "", `"json" prints the result as JSON, and all else to stderr`)
}

// withFormat returns the command line that prints what is meant for people.
func (f *runFlags) withFormat(docker command.Cli) (command.Cli, error) {
	if f.format != "json" {
		return docker, checkJSONFlag(f.format)
	}
	f.result = docker.Out()
	return stderrOnly{docker}, nil
}

// stderrOnly is a command line whose standard output is reserved.
type stderrOnly struct{ command.Cli }

// Out implements command.Cli.
func (c stderrOnly) Out() *streams.Out { return c.Err() }

// printResult prints a plan or a revision if the format is json.
func (f *runFlags) printResult(v any) error {
	if f.result == nil {
		return nil
	}
	return json.NewEncoder(f.result).Encode(v)
}

const deployLong = `Deploy a new stack or update an existing stack

Without -c and STACK, the files, the name and the profiles are those that
'docker compose' takes in this folder. Mounted files of the project are
uploaded, and its data folders become volumes.

Objects that already match the Compose files are not changed. The command waits
until all services are ready and all jobs are done. With --detach it still waits
for those that other services depend on. The leader carries the deploy out, so
--timeout and Ctrl-C end only the wait. A new task gets visitors only after its
site has answered, and a deploy that fails is rolled back.

On a terminal it asks before it takes a risk. A script is stopped by a risk to
data, and by whatever opens a site, empties a variable or ends backups. --accept
accepts one kind of risk, and --yes all.

A service with "build" is built on the swarm if its source has changed, unless
a registry has its "image". The nodes get the image from each other.

The exit code is 0 if the stack is ready, 1 if it was refused or could not be
changed, and 2 if the new version cannot be built or does not serve.`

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
			docker, err := run.withFormat(docker)
			if err != nil {
				return err
			}
			src.builds.dryRun, src.builds.quiet, src.withholdsAuth = run.dryRun, run.quiet, !run.sendAuth
			src.NoCommands = run.dryRun
			run.decideByHand(docker, src.strict, cluster.ByHand)
			defer run.flush(docker.Err())

			ctx, user := rawapi.KeepConnections(cmd.Context()), callerOf(docker)
			want, err := src.want(ctx, user, cmp.Or(args...))
			if err != nil {
				return run.recordFailedBuild(ctx, user.api, err)
			}
			return run.carryOut(ctx, docker, func(ctx context.Context) (*Deployment, error) { return src.plan(ctx, user, want) })
		},
	}
	src.add(cmd.Flags())
	src.addPinning(cmd.Flags())
	src.addBuilding(cmd.Flags())
	run.add(cmd.Flags())
	run.addAccepting(cmd.Flags(), "Accept the risks of the deploy")
	cmd.Flags().StringVar(&src.expires, "expires", "", `Remove a new stack with its volumes after this time, such as 72h or 3d; "never" keeps it`)
	cmd.Flags().BoolVar(&src.prune, "prune", false, "Prune services and networks that are no longer referenced")
	return cmd
}

func diffCommand(docker command.Cli, read Reader, builder Builder) *cobra.Command {
	src := sourceFlags{findings: &findings{}, reader: read, builds: buildFlags{builder: builder, dryRun: true, diff: true}}
	src.NoCommands = true

	var run runFlags
	var exitCode, deployed bool
	cmd := &cobra.Command{
		Use: "diff [OPTIONS] [STACK]", Short: "Show what a deploy would change",
		Long: "Show what a deploy would change\n\n" +
			"It reads the files that 'skep stack deploy' would read. --last-deploy needs none,\n" +
			"and shows what has been changed in the swarm since the last deploy.",
		Args: optionalStack,
		RunE: func(cmd *cobra.Command, args []string) error {
			docker, err := run.withFormat(docker)
			if err != nil {
				return err
			}
			defer src.flush(docker.Err())

			compare := src.compare
			if deployed {
				compare = src.compareWithLast
			}

			plan, err := compare(rawapi.KeepConnections(cmd.Context()), callerOf(docker), cmp.Or(args...))
			if err != nil {
				return err
			}
			if err := run.showPlan(docker, plan); err != nil {
				return err
			}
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
	run.addFormat(cmd.Flags())
	cmd.Flags().BoolVar(&exitCode, "exit-code", false, "Exit with 2 if anything would change")
	cmd.Flags().BoolVar(&deployed, "last-deploy", false, "Compare with the stack's last deploy instead of the files")
	return cmd
}

// compareWithLast returns the plan that would undo what has been changed since the last deploy of a stack.
func (f *sourceFlags) compareWithLast(ctx context.Context, user caller, stack string) (*Deployment, error) {
	if stack == "" || len(f.Files)+len(f.EnvFiles)+len(f.Profiles) > 0 {
		return nil, errs.Invalidf("--last-deploy needs the name of a stack, and reads no files")
	}

	return newDeployment(ctx, user.api, stack, skepapi.Submission{Cause: cluster.ByHand})
}

// compare returns the plan of a deploy of the files.
func (f *sourceFlags) compare(ctx context.Context, user caller, stack string) (*Deployment, error) {
	want, err := f.want(ctx, user, stack)
	if err != nil {
		return nil, err
	}
	return f.plan(ctx, user, want)
}

// showPlan prints a plan that is not carried out.
func (f *runFlags) showPlan(docker command.Cli, d *Deployment) error {
	if f.result != nil {
		return f.printResult(d.Plan)
	}
	printPlan(d, docker.Out(), painter(docker.Out()))
	return nil
}

// planner asks the leader for a new plan.
type planner func(context.Context) (*Deployment, error)

// carryOut prints the plan, asks for confirmation, submits the revision and waits for it, as the flags say.
func (f *runFlags) carryOut(ctx context.Context, docker command.Cli, planNow planner) error {
	d, err := planNow(ctx)
	if err != nil {
		return err
	}
	if f.dryRun {
		return f.showPlan(docker, d)
	}
	if d, err = f.confirmed(ctx, docker, d, planNow); err != nil {
		return err
	}

	if f.source != nil {
		if d.Settled { // the nodes have the files
			f.source.uploads = nil
		}
		if err := f.source.upload(ctx, callerOf(docker)); err != nil {
			return err
		}
		if err := f.source.setExpiry(ctx, callerOf(docker)); err != nil {
			return err
		}
	}

	limited, cancel := f.withTimeout(ctx) // questions, builds and uploads do not count
	defer cancel()
	r := newRollout(f, docker, d)
	if err := r.start(limited, planNow); err != nil {
		return err
	}
	return r.finish(limited, ctx)
}

// confirmed prints a plan and asks about it, if --confirm says so. It returns the plan to carry out.
func (f *runFlags) confirmed(ctx context.Context, docker command.Cli, d *Deployment, planNow planner) (*Deployment, error) {
	if !f.confirm {
		return d, nil
	}
	printPlan(d, docker.Out(), painter(docker.Out()))
	if !d.Changes() {
		return d, nil
	}

	fmt.Fprintln(docker.Out())
	if err := Confirm(ctx, docker); err != nil {
		return nil, err
	}
	again, err := planNow(ctx)
	if err == nil && !again.samePlan(d) {
		err = errs.Conflictf("the stack has been changed since the plan was made: nothing was done; see the new plan first")
	}
	return again, err
}

// errTimeout is the cause with which --timeout ends a wait.
var errTimeout = errors.New("the stack does not serve in time")

func (f *runFlags) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if f.timeout <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, f.timeout, errTimeout)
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
func (f *runFlags) logins(docker command.Cli, d *Deployment) (map[string]string, error) {
	if !f.sendAuth {
		return nil, nil
	}

	all := map[string]string{}
	for _, s := range cmp.Or(d.Want, d.target, &compose.Stack{}).Services {
		image := s.Spec.TaskTemplate.ContainerSpec.Image
		auth, err := command.RetrieveAuthTokenFromImage(docker.ConfigFile(), image)
		if err != nil {
			return nil, err
		}
		all[image] = auth
	}
	return all, nil
}

// notServing adds the exit code to an error about services that do not run.
func notServing(err error) error {
	if taskwait.Failed(err) || errors.Is(err, errTimeout) {
		return notWorking(err.Error())
	}
	return err
}

func notWorking(text string) error {
	return dockercli.StatusError{StatusCode: exitcode.NotWorking, Status: sanitize.Text(text)}
}
