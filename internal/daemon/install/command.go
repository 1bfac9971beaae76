package install

import (
	"context"
	"fmt"
	"os"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/errs"
)

// InstallCommand returns `skep install`.
func InstallCommand() *cobra.Command {
	p := Place{Root: "/"}
	c := &cobra.Command{
		Use: "install [OPTIONS]", Short: "Install skep on this host and start it at each boot", Args: cobra.NoArgs,
		Long: "Copy the programs skep and skepd to /usr/local/bin, and start the daemon. The command\n" +
			"also installs a systemd service and socket, an environment file for the daemon's settings\n" +
			"(" + settings + "), man pages, and completion for bash, zsh and fish.\n\n" +
			"To upgrade, run it again with the newer programs. Containers keep running. If the new\n" +
			"version would refuse the daemon's settings, the command reports that and changes nothing.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := p.checkRoot(); err != nil {
				return err
			}
			p.Out, p.Tree = cmd.OutOrStdout(), cmd.Root()
			if p.live() {
				p.Running = runningDaemon
			}
			return p.Install()
		},
	}
	c.Flags().StringVar(&p.Root, "root", p.Root, "Install below this directory and start nothing, for a package or an image")
	c.Flags().BoolVar(&p.NoStart, "no-start", false, "Install the files and start nothing")
	return c
}

// UninstallCommand returns `skep uninstall`. host is the address of the daemon, which reports
// whether containers are running. clear removes what the daemon leaves on the host besides its
// data.
func UninstallCommand(host string, clear func() error) *cobra.Command {
	p := Place{Root: "/", Clear: clear}
	var force bool
	c := &cobra.Command{
		Use: "uninstall [OPTIONS]", Short: "Remove what 'skep install' installed", Args: cobra.NoArgs,
		Long: "Stop the daemon and remove the installed files. Images, containers and volumes stay on\n" +
			"the disk. Without --force, the command refuses if containers run or the host is in a swarm.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := p.checkRoot(); err != nil {
				return err
			}
			if !force && p.Root == "/" {
				if err := checkIdle(cmd.Context(), host); err != nil {
					return err
				}
			}
			p.Out = cmd.OutOrStdout()
			return p.Uninstall()
		},
	}
	c.Flags().StringVar(&p.Root, "root", p.Root, "Directory below which the files were installed")
	c.Flags().BoolVarP(&force, "force", "f", false, "Uninstall even if the host is in a swarm or containers run; they keep running without a daemon")
	return c
}

// checkRoot returns an error if the target is this host and the user is not root.
func (p Place) checkRoot() error {
	if p.Root == "/" && os.Geteuid() != 0 {
		return errs.Deniedf("only root can change what is installed on this host: try it with sudo")
	}
	return nil
}

// checkIdle returns an error if containers are running or the host is in a swarm.
func checkIdle(ctx context.Context, host string) error {
	c, err := client.New(client.WithHost(host))
	if err != nil {
		return err
	}
	defer c.Close()
	info, err := c.Info(ctx, client.InfoOptions{})
	switch {
	case client.IsErrConnectionFailed(err):
		return errs.Unavailablef("the daemon does not run, and cannot say whether containers do: start it, or use --force")
	case err != nil:
		return fmt.Errorf("the daemon does not say whether containers run (%w): start it, or use --force", err)
	case info.Info.Swarm.NodeID != "":
		return errs.Conflictf("this host is in a swarm: leave it first (skep swarm leave), or use --force")
	case info.Info.ContainersRunning > 0:
		return errs.Conflictf("%d containers run on this host: stop them first (skep stop $(skep ps -q)), or use --force", info.Info.ContainersRunning)
	}
	plugins, err := c.PluginList(ctx, client.PluginListOptions{})
	for _, p := range plugins.Items {
		if p.Enabled && p.PluginReference != "" { // a managed plugin, which the daemon runs
			return errs.Conflictf("the plugin %[1]s runs on this host: stop it first (skep plugin disable %[1]s), or use --force", p.Name)
		}
	}
	return err
}
