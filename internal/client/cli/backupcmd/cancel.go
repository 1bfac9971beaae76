package backupcmd

import (
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/cluster"
)

const cancelHelp = `End the backups of a service that wait or run, and kill their dump commands. Without a
service, end all backups, checks and prunes. They count as failed, and are repeated after
an hour or at their next time.`

// cancelCommand returns `skep backup cancel`.
func cancelCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "cancel [SERVICE]", Short: "End the running backups of a service, or all", Long: cancelHelp, Args: dockercli.RequiresMaxArgs(1),
		RunE: changeBackups(docker, "cancel", func(cluster.Backup) string { return "cancelled" }),
	}
}
