package stack

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

const restartLong = `Restart the services of a stack

Each service replaces its tasks as in an update, after those that it depends on.
Services that have ended start again. Jobs and finished one-shot services run
only if they are named, and hooks only with --run-jobs. A running migration
ends first. Without SERVICE, pending values are applied first.

The exit code is 0 if the services are ready, 1 if the restart was refused, and
2 if they were restarted but are not ready.`

func restartCommand(docker command.Cli) *cobra.Command {
	var run runFlags
	s := skepapi.Submission{Cause: cluster.ByRestart}
	cmd := &cobra.Command{
		Use: "restart [OPTIONS] STACK [SERVICE...]", Short: "Restart the services of a stack", Long: restartLong,
		Args: dockercli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkName(args[0]); err != nil {
				return err
			}
			s.Services = args[1:]
			run.decideByHand(docker, false /* strict */, cluster.ByRestart)
			defer run.flush(docker.Err())

			ctx := rawapi.KeepConnections(cmd.Context())
			if len(s.Services) == 0 {
				return run.restartAll(ctx, docker, args[0], s)
			}

			return run.restart(ctx, docker, args[0], s)
		},
	}
	cmd.Flags().BoolVarP(&run.detach, "detach", "d", false, "Wait only for the services that others depend on")
	cmd.Flags().BoolVarP(&run.quiet, "quiet", "q", false, "Suppress progress output")
	cmd.Flags().DurationVar(&run.timeout, "timeout", readiness.DefaultTimeout, "Maximum time to wait until the services are ready; 0 for no limit")
	cmd.Flags().BoolVar(&s.RunJobs, "run-jobs", false, "Run the hooks of the services")
	run.addAccepting(cmd.Flags(), "Accept the risks, such as the loss of a database that is in no volume")
	return cmd
}

func (f *runFlags) restart(ctx context.Context, docker command.Cli, stack string, s skepapi.Submission) error {
	return f.carryOut(ctx, docker, func(ctx context.Context) (*Deployment, error) {
		d, err := newDeployment(ctx, docker.Client(), stack, s)
		if err != nil {
			return nil, err
		}
		if err := d.refusal(); err != nil {
			return nil, err
		}
		return d, f.review(ctx, d.Risks)
	})
}

// restartAll applies the pending values of a stack, and restarts the services whose tasks that has not replaced. Values
// that are refused or have failed before stay pending, so that they cannot keep a stack from being restarted.
func (f *runFlags) restartAll(ctx context.Context, docker command.Cli, stack string, s skepapi.Submission) error {
	in, err := readValues(ctx, docker.Client(), stack, false)
	if err != nil && !errdefs.IsPermissionDenied(err) { // a client that has a part of the stack has no values
		f.warn("the pending values cannot be read, and are not applied: " + Message(err))
	}

	applies := len(pendingNames(in.Pending, skepapi.NotApplied)) > 0 && len(pendingNames(in.Pending, skepapi.Undone)) == 0
	if err == nil && applies {
		if _, err = planValues(ctx, docker.Client(), stack, skepapi.ValuesChange{}); err != nil {
			f.warn("the pending values cannot be applied: " + Message(err))
		}
	}
	if err != nil || !applies {
		printPending(docker.Err(), stack, in)
		return f.restart(ctx, docker, stack, s)
	}

	all, err := newDeployment(ctx, docker.Client(), stack, s)
	if err != nil {
		return err
	}
	written, err := f.applyValues(ctx, docker, stack)
	if err != nil {
		return err
	}

	for _, step := range all.Steps {
		if !slices.Contains(written, step.Name) {
			s.Services = append(s.Services, step.Name)
		}
	}
	if len(s.Services) == 0 {
		return nil
	}

	return f.restart(ctx, docker, stack, s)
}
