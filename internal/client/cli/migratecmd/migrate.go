// Package migratecmd has the flags of `skep migrate`. Package migrate does the work.
package migratecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config"
	cliversion "github.com/docker/cli/cli/version"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/gatewaycmd"
	"github.com/skep-dev/skep/internal/client/cli/sshcontext"
	"github.com/skep-dev/skep/internal/client/migrate"
)

const (
	migrateHelp = `Move a Docker swarm, or a single Docker host, to skep through ssh.

The first argument must be a manager. The other nodes are reached at their swarm
addresses, as the same user. List any node that needs another address or user. Log in as
root, or as a user who may use sudo.`

	migrateRunHelp = `Install skep beside Docker, and copy images and plugins while Docker serves. Then stop
Docker on all hosts, start everything with skep, and wait until it serves. Volumes are
used where they are. If the switch fails, the command goes back to Docker.

After an interruption, run it again to continue, or run "skep migrate undo".`
)

// Command returns `skep migrate`.
func Command(docker *command.DockerCli) *cobra.Command {
	var (
		common      sshcontext.HostFlags
		o           migrate.Options
		contextName string
	)
	o.PlanContext = func(hostname, endpoint string) (string, migrate.ContextWriter, error) {
		name := cmp.Or(contextName, "skep-"+hostname)
		line, write, err := sshcontext.Plan(docker, name, "" /* nodeID */, endpoint)
		if err != nil && contextName == "" { // a name that the user did not choose must not stop a migration
			line, err = fmt.Sprintf("No context is written: %v.", err), nil
		}
		return line, func(ctx context.Context, manager client.APIClient, endpoints map[string]string) error {
			if write == nil {
				return nil
			}
			if err := write(); err != nil || len(endpoints) == 0 {
				return err
			}
			return sshcontext.Remember(ctx, docker, name, manager, endpoints)
		}, err
	}
	o.RemoveContexts = func(endpoints []string) error { return sshcontext.Remove(docker, endpoints) }
	subcommand := func(name, short string, do func(context.Context, migrate.Options) error) *cobra.Command {
		return &cobra.Command{
			Use: name + " [OPTIONS] ssh://USER@MANAGER [ssh://USER@HOST...]", Short: short, Args: dockercli.RequiresMinArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error {
				if o.Timeout <= 0 {
					return errors.New("--timeout must be positive")
				}
				o.Hosts, o.Packages, o.Out, o.KeyDir = args, common.Packages, docker.Out(), filepath.Join(config.Dir(), "skep")
				o.Packages.Version = cliversion.Version
				o.Confirm = func(ctx context.Context) error { return common.Confirm(ctx, docker) }
				return sshcontext.IgnoreDryRun(do(cmd.Context(), o))
			},
		}
	}
	plan := subcommand("plan", "Show what a migration would keep, change and lose, without running it", migrate.Plan)
	run := subcommand("run", "Move all nodes from Docker to skep", migrate.Run)
	undo := subcommand("undo", "Return to Docker, keeping the current data of the volumes", migrate.Undo)
	finish := subcommand("finish", "Move the volumes out of Docker's data root, and list what can be deleted", migrate.Finish)
	run.Long = migrateRunHelp
	common.Add(run)
	f := run.Flags()
	f.BoolVar(&o.AcceptLoss, "accept-loss", false, "Continue even if the plan lists something that cannot be migrated")
	f.DurationVar(&o.Timeout, "timeout", migrate.DefaultTimeout, "Maximum time to wait until the services are ready")
	f.StringSliceVar(&o.Without, "without", nil, "Skip this node; its host must be powered off")
	f.StringVar(&o.KeyFile, "unlock-key-file", "", "File with Docker's unlock key (default: the one that the first run has written)")
	f.StringVar(&contextName, "name", "", "Name of the context for the swarm (default: skep-HOST, after the first host)")
	dockerlib.BorrowFlags(plan, run, "packages", "key")
	dockerlib.BorrowFlags(undo, run, "yes", "timeout", "without", "unlock-key-file")
	dockerlib.BorrowFlags(finish, run, "yes", "without")

	cmd := dockerlib.Group(docker, &cobra.Command{Use: "migrate", Short: "Move to skep from Docker or Traefik", Long: migrateHelp})
	dockerlib.Add(cmd, plan, run, undo, finish, gatewaycmd.TraefikCommand(docker))
	return cmd
}
