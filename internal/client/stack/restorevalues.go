package stack

import (
	"fmt"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/skepapi"
)

func restoreValuesCommand(docker command.Cli) *cobra.Command {
	var request skepapi.ValuesRestore
	cmd := &cobra.Command{
		Use: "restore-values [OPTIONS] STACK", Short: "Get the values and keys of a purged stack back from the backups",
		Args: dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var restored skepapi.StackInventory
			if err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", pathOf(args[0], "restore-values"), request, &restored); err != nil {
				return err
			}

			count := english.Count(len(restored.Values), "value")
			fmt.Fprintf(docker.Out(), "Restored %s. 'skep stack set %s' lists them, and its next deploy uses them.\n", count, args[0])
			return nil
		},
	}
	cmd.Flags().StringVar(&request.Backup, "from", "", "Backup that a purge has made (default: that of the last purge of STACK)")

	return cmd
}
