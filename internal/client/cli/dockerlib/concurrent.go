package dockerlib

import (
	"context"
	"errors"
	"strconv"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
)

// docker's `service update` accepts --max-concurrent and ignores it. The code below applies it to the spec
// that the command sends.

// applyMaxConcurrent implements --max-concurrent of `service update`.
func applyMaxConcurrent(cmd *cobra.Command, docker *command.DockerCli) error {
	flag := cmd.Flags().Lookup("max-concurrent")
	if flag == nil || !flag.Changed || cmd.Name() != "update" {
		return nil
	}
	n, err := strconv.ParseUint(flag.Value.String(), 10, 64)
	if err != nil {
		return err
	}
	UseClient(docker, &limiter{APIClient: docker.Client(), maxConcurrent: n})
	return nil
}

// limiter is a client that sets the number of concurrent tasks of a job when it updates a service.
type limiter struct {
	client.APIClient
	maxConcurrent uint64
}

// ServiceUpdate implements client.APIClient.
func (l *limiter) ServiceUpdate(ctx context.Context, id string, opts client.ServiceUpdateOptions) (client.ServiceUpdateResult, error) {
	if opts.Spec.Mode.ReplicatedJob == nil {
		return client.ServiceUpdateResult{}, errors.New("max-concurrent can only be used with replicated-job mode")
	}
	job := *opts.Spec.Mode.ReplicatedJob
	job.MaxConcurrent = &l.maxConcurrent
	opts.Spec.Mode.ReplicatedJob = &job
	return l.APIClient.ServiceUpdate(ctx, id, opts)
}
