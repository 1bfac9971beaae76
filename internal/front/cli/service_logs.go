package cli

import (
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/front/loglines"
)

// takesGrep adds the flag --grep to docker's `service logs`.
func takesGrep(docker *command.DockerCli, logs *cobra.Command) {
	pattern := logs.Flags().String("grep", "", loglines.GrepUsage)
	run := logs.RunE
	logs.RunE = func(cmd *cobra.Command, args []string) error {
		if *pattern != "" {
			searcher := loglines.Searcher{APIClient: docker.Client(), Pattern: *pattern}
			if err := command.WithAPIClient(searcher)(docker); err != nil {
				return err
			}
		}
		return run(cmd, args)
	}
}
