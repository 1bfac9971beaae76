package systemcmd

import (
	"context"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
)

// ExtendBuilder makes docker's `builder prune` keep the snapshots of volumes, from which backups are read. Without a
// filter, it would send the same request as `system prune`, for which the daemon removes them.
func ExtendBuilder(docker *command.DockerCli, group *cobra.Command) {
	dockerlib.Wrap(dockerlib.Child(group, "prune"), func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		dockerlib.UseClient(docker, buildCachePruner{docker.Client()})
		return run(cmd, args)
	})
}

// buildCachePruner is a client whose prunes of the build cache always have the filter until.
type buildCachePruner struct{ client.APIClient }

// BuildCachePrune implements client.APIClient.
func (p buildCachePruner) BuildCachePrune(ctx context.Context, opts client.BuildCachePruneOptions) (client.BuildCachePruneResult, error) {
	if len(opts.Filters["until"])+len(opts.Filters["unused-for"]) == 0 {
		opts.Filters = opts.Filters.Clone().Add("until", "1ns") // matches all cache
	}
	return p.APIClient.BuildCachePrune(ctx, opts)
}
