package stack

import (
	"context"
	"fmt"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const keepLong = `Move the databases in a stack's containers into volumes

A database that lies in no volume is deleted with its container. This stops the
service, copies the database to a new volume and starts the service with that.
Other services with the same image share a SQLite database. The volume is backed
up daily, and is a setting of the stack: its files need no change.

A folder named uploads, upload, media or attachments is kept in the same way.
Other files that the container has written are deleted with it.

The exit codes are those of 'skep stack restart'.`

func keepCommand(docker command.Cli) *cobra.Command {
	var run runFlags
	var from string
	cmd := &cobra.Command{
		Use: "keep [OPTIONS] STACK [SERVICE]", Short: "Move the databases in a stack's containers into volumes", Long: keepLong,
		Args: dockercli.RequiresRangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkName(args[0]); err != nil {
				return err
			}

			return run.keep(rawapi.KeepConnections(cmd.Context()), docker, args[0], args[1:], from)
		},
	}

	flags := cmd.Flags()
	flags.StringVar(&from, "from", "", "Id of the container whose database counts, if several have one")
	flags.BoolVar(&run.dryRun, "dry-run", false, "Print what would change, and change nothing")
	run.addAccepting(flags, "Give up the databases of the other containers that are replaced")
	flags.BoolVarP(&run.quiet, "quiet", "q", false, "Suppress progress output")
	flags.DurationVar(&run.timeout, "timeout", readiness.DefaultTimeout, "Maximum time to wait until the services are ready; 0 for no limit")

	return cmd
}

func (f *runFlags) keep(ctx context.Context, docker command.Cli, stack string, services []string, from string) error {
	f.decideByHand(docker, false /* strict */, cluster.ByRestart)
	defer f.flush(docker.Err())

	err := f.carryOut(ctx, docker, func(ctx context.Context) (*Deployment, error) {
		d, err := planKeep(ctx, docker.Client(), stack, services, from)
		if err == nil {
			err = f.review(ctx, d.Risks)
		}
		if err != nil {
			return nil, err
		}

		for _, line := range d.Kept {
			fmt.Fprintln(docker.Out(), sanitize.Line(line))
		}
		return d, nil
	})
	if err != nil || f.dryRun {
		return err
	}

	history, _ := readHistory(ctx, docker.Client(), stack, 0) // without it, only the hint is missing
	if held := history.Revisions.Find(func(r *cluster.Revision) bool { return r.Phase == cluster.Blocked }); held.Number != 0 {
		fmt.Fprintf(docker.Out(), "Revision %d is still blocked. Deploy it with: skep stack accept %s\n", held.Number, stack)
	}

	return nil
}

// planKeep asks the leader for the plan that moves the databases in containers into volumes.
func planKeep(ctx context.Context, api client.APIClient, stack string, services []string, from string) (*Deployment, error) {
	d, err := newDeployment(ctx, api, stack, skepapi.Submission{Cause: cluster.ByRestart, Services: services, Keep: true, KeepFrom: from})
	if err != nil {
		return nil, err
	}

	return d, d.refusal()
}

// Keep plans the move of the databases in a service's containers into volumes. from is as skepapi.Submission.KeepFrom.
func (c Client) Keep(ctx context.Context, stack, service, from string) (*Deployment, error) {
	d, err := planKeep(ctx, c.API, stack, []string{service}, from)
	if err != nil {
		return nil, err
	}

	d.Notes, d.Exists = d.Kept, true
	return d, nil
}
