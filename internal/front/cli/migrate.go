package cli

import (
	"context"
	"errors"
	"path/filepath"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config"
	cliversion "github.com/docker/cli/cli/version"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/front/migrate"
)

const (
	migrateHelp = `Move a Docker swarm, or a single Docker host, to skep through ssh.

The first argument must be a manager. The other nodes are reached at their swarm
addresses, as the same user. List any node that needs another address or user. Log in as
root, or as a user who may use sudo without a password.`

	migrateRunHelp = `Install skep beside Docker, and copy images and plugins while Docker serves. Then stop
Docker on all hosts, start everything with skep, and wait until it serves. Volumes are
used where they are. If the switch fails, the command goes back to Docker.

After an interruption, run it again to continue, or run "skep migrate undo".`
)

// migrateCommand returns `skep migrate`.
func migrateCommand(docker *command.DockerCli) *cobra.Command {
	var (
		common hostFlags
		o      migrate.Options
	)
	subcommand := func(name, short string, do func(context.Context, migrate.Options) error) *cobra.Command {
		return &cobra.Command{
			Use: name + " [OPTIONS] ssh://USER@MANAGER [ssh://USER@HOST...]", Short: short, Args: dockercli.RequiresMinArgs(1),
			DisableFlagsInUseLine: true, ValidArgsFunction: cobra.NoFileCompletions,
			RunE: func(cmd *cobra.Command, args []string) error {
				if o.Timeout <= 0 {
					return errors.New("--timeout must be positive")
				}
				o.Hosts, o.Packages, o.Out, o.KeyDir = args, common.packages, docker.Out(), filepath.Join(config.Dir(), "skep")
				o.Packages.Version = cliversion.Version
				o.Confirm = func(ctx context.Context) error { return common.confirm(ctx, docker) }
				return ignoreDryRun(do(cmd.Context(), o))
			},
		}
	}
	plan := subcommand("plan", "Show what a migration would keep, change and lose, without running it", migrate.Plan)
	run := subcommand("run", "Move all nodes from Docker to skep", migrate.Run)
	undo := subcommand("undo", "Return to Docker, keeping the current data of the volumes", migrate.Undo)
	finish := subcommand("finish", "Move the volumes out of Docker's data root, and list what can be deleted", migrate.Finish)
	run.Long = migrateRunHelp
	common.add(run)
	f := run.Flags()
	f.BoolVar(&o.AcceptLoss, "accept-loss", false, "Continue even if the plan lists something that cannot be migrated")
	f.DurationVar(&o.Timeout, "timeout", migrate.DefaultTimeout, "Maximum time to wait until the services are ready")
	f.StringSliceVar(&o.Without, "without", nil, "Skip this node; its host must be powered off")
	f.StringVar(&o.KeyFile, "unlock-key-file", "", "File with Docker's unlock key (default: the one that the first run has written)")
	borrowFlags(undo, run, "yes", "timeout", "without", "unlock-key-file")
	borrowFlags(finish, run, "yes", "without")

	cmd := &cobra.Command{Use: "migrate", Short: "Move a Docker swarm to skep, and back", Long: migrateHelp, Args: dockercli.NoArgs,
		RunE: command.ShowHelp(docker.Err())}
	cmd.AddCommand(plan, run, undo, finish)
	return cmd
}
