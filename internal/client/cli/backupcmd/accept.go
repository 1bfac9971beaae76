package backupcmd

import (
	"fmt"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

const acceptHelp = `Accept what 'skep info' reports about the backups of a service: that the last one is empty,
much smaller or of a new volume, that some have disappeared, or that they were switched off.
An accepted backup counts as good, so retention may then delete earlier ones.
After a restore, it confirms that you have loaded the dump of the service.

Without a service, accept the loss of backups of the swarm's state and of removed services.`

// acceptCommand returns `skep backup accept`.
func acceptCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "accept [SERVICE]", Short: "Accept that backups have shrunk, disappeared or ended", Long: acceptHelp, Args: dockercli.RequiresMaxArgs(1),
		RunE: changeBackups(docker, "accept", func(b cluster.Backup) string {
			switch made := b.Started.UTC().Format(cluster.BackupTime); {
			case b.Load != nil:
				return "accepted that its dump is loaded"
			case b.Missing != "":
				return "accepted the loss of the backup of " + made
			case b.Final:
				return "accepted that no backups follow the one of " + made
			}
			return fmt.Sprintf("accepted backup %.12s of %s", b.ID, display.Size(b.Size))
		}),
	}
}

// changeBackups returns a command's function that posts an action for the service in its arguments, or for the swarm. It
// prints the result for each backup that the action has changed.
func changeBackups(docker command.Cli, action string, result func(cluster.Backup) string) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		path := "/skep/backups/" + action
		if len(args) > 0 {
			path = "/skep/services/" + args[0] + "/backup/" + action
		}
		var changed []cluster.Backup
		err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", path, nil, &changed)
		for _, b := range changed {
			fmt.Fprintln(docker.Out(), sanitize.Text(subject(b)+": "+result(b)))
		}
		return err
	}
}
