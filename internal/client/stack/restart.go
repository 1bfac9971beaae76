package stack

import (
	"context"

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
ends first.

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
			defer run.flush(docker.Err())

			return run.carryOut(rawapi.KeepConnections(cmd.Context()), docker, func(ctx context.Context) (*Deployment, error) {
				d, err := newDeployment(ctx, docker.Client(), args[0], s)
				if err != nil {
					return nil, err
				}
				return d, d.refusal()
			})
		},
	}
	cmd.Flags().BoolVarP(&run.detach, "detach", "d", false, "Wait only for the services that others depend on")
	cmd.Flags().BoolVarP(&run.quiet, "quiet", "q", false, "Suppress progress output")
	cmd.Flags().DurationVar(&run.timeout, "timeout", readiness.DefaultTimeout, "Maximum time to wait until the services are ready; 0 for no limit")
	cmd.Flags().BoolVar(&s.RunJobs, "run-jobs", false, "Run the hooks of the services")
	return cmd
}
