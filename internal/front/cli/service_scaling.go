package cli

import (
	"fmt"
	"net/url"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/cluster"
)

// showScaling makes docker's `service ps` say why the number of replicas has changed. It writes to standard error,
// so that scripts still read only the table.
func showScaling(docker command.Cli, ps *cobra.Command) {
	run := ps.RunE
	ps.RunE = func(cmd *cobra.Command, args []string) error {
		if err := run(cmd, args); err != nil || cmd.Flags().Changed("quiet") || cmd.Flags().Changed("format") {
			return err
		}
		for _, name := range args {
			var steps []cluster.ScaleStep
			if getJSON(cmd.Context(), docker, "/skep/services/"+url.PathEscape(name)+"/scaling", &steps) != nil || len(steps) == 0 {
				continue // another daemon, or the beginning of a name
			}
			fmt.Fprintln(docker.Err())
			for _, s := range steps {
				fmt.Fprintf(docker.Err(), "%s: scaled from %d to %d replicas %s: %s\n", name, s.From, s.To, ago(s.At, time.Now()), s.Reason)
			}
		}
		return nil
	}
}
