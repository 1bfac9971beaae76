package swarmcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/backupcmd"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/gatewaycmd"
	"github.com/skep-dev/skep/internal/client/cli/sshcontext"
	"github.com/skep-dev/skep/internal/client/cli/statuscmd"
	"github.com/skep-dev/skep/internal/client/hosts"
	"github.com/skep-dev/skep/internal/version"
)

const upgradeHelp = `Upgrade all nodes of the swarm through ssh. The command makes a backup, and then upgrades
the managers one by one, the workers and the gateway. Containers keep running. It stops at
the first failure; run it again to continue.

From a release before ` + version.Oldest + `, all managers are upgraded at once, and then all workers.

The swarm knows the SSH addresses of hosts that were added with "skep node add". Pass the
other hosts as arguments. By default, the nodes get the version of this program.

The backup goes to the swarm's backup target. Without one, or with --recipient or
--passphrase-file, the state of the swarm is written to a file in this directory.`

// upgradeCommand returns `skep swarm upgrade`.
func upgradeCommand(docker *command.DockerCli) *cobra.Command {
	var (
		common   sshcontext.HostFlags
		noBackup bool
	)
	cmd := &cobra.Command{Use: "upgrade [OPTIONS] [ssh://USER@HOST...]", Short: "Upgrade skep on all nodes", Long: upgradeHelp}
	common.Add(cmd)
	cmd.Flags().BoolVar(&noBackup, "no-backup", false, "Do not make a backup before the upgrade")
	toFile := backupCommand(docker)
	wantsFile := dockerlib.BorrowFlags(cmd, toFile, "recipient", "passphrase-file")
	cmd.MarkFlagsMutuallyExclusive("no-backup", "recipient", "passphrase-file")

	backup := func(ctx context.Context, host *hosts.Login) error {
		manager := host.Skep()
		dockerlib.UseClient(docker, manager)
		var targets []struct{ ReadOnly bool }
		err := rawapi.GetJSON(ctx, docker.Client(), "/skep/backup-targets", &targets)
		if err != nil && !errdefs.IsNotImplemented(err) { // releases before 1.1.0 have no targets
			return err
		}
		if !wantsFile() && slices.ContainsFunc(targets, func(t struct{ ReadOnly bool }) bool { return !t.ReadOnly }) {
			if version.TooOld(host.Version()) {
				fmt.Fprintln(docker.Out(), "Backing up the swarm to its target")
				return hosts.BackUp(ctx, host)
			}
			return dockerlib.RunOn(ctx, docker, manager, dockerlib.Child(backupcmd.Command(docker), "run"))
		}
		file := time.Now().Format("skep-swarm-20060102-150405.age")
		fmt.Fprintf(docker.Out(), "Writing the state of the swarm to %s\n", file)
		return dockerlib.RunOn(ctx, docker, manager, toFile, file)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if wantsFile() { // refuse invalid flags before the plan is printed
			recipients, _ := cmd.Flags().GetStringArray("recipient")
			file, _ := cmd.Flags().GetString("passphrase-file")
			if _, err := sealFor(docker, recipients, file); err != nil {
				return err
			}
		}
		o := hosts.UpgradeOptions{Options: common.Options(docker, args), Backup: backup}
		if noBackup {
			o.Backup = nil
		}
		o.ReplaceGateways = func(ctx context.Context, manager client.APIClient) error {
			return dockerlib.RunOn(ctx, docker, manager, gatewaycmd.UpdateCommand(docker))
		}
		if o.Chosen || len(args) == 0 { // otherwise the current context may be another swarm
			defer statuscmd.Warn(cmd.Context(), docker.Err(), docker.Client(), statuscmd.OfInfrastructure)
		}
		return sshcontext.IgnoreDryRun(hosts.Upgrade(cmd.Context(), o))
	}
	return cmd
}
