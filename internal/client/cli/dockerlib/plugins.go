package dockerlib

import (
	"errors"
	"os"
	"runtime"
	"strings"
	"syscall"

	"github.com/containerd/errdefs"
	plugins "github.com/docker/cli/cli-plugins/manager"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
)

// howToGet says how to install the most common plugins.
var howToGet = map[string]string{
	"compose": `Install the package docker-compose-plugin, or put the program docker-compose
into ~/.docker/cli-plugins. 'skep stack deploy' reads Compose files without it.`,
	"buildx": `Install the package docker-buildx-plugin, or put the program docker-buildx
into ~/.docker/cli-plugins. 'skep build' builds by BuildKit without it.`,
}

// addPluginsToHelp adds the plugins to the help of all commands.
func addPluginsToHelp(root *cobra.Command, docker *command.DockerCli) {
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd == root {
			if err := plugins.AddPluginCommandStubs(docker, root); err != nil {
				cmd.PrintErrln(err)
			}
		}
		help(cmd, args)
	})
}

// ExecPlugin replaces the process by the plugin of the docker command that the arguments name, if skep has no
// command of that name. Otherwise it returns. args are allArgs without the global options.
func ExecPlugin(name string, root *cobra.Command, allArgs, args []string, docker *command.DockerCli, hosts []string) error {
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		return plugins.AddPluginCommandStubs(docker, root) // plugins complete their own arguments
	}
	if len(args) > 1 && args[0] == "help" {
		args = args[1:]
	}
	if _, _, err := root.Find(args); err == nil {
		return nil
	}
	found, err := plugins.PluginRunCommand(docker, args[0], root)
	if errdefs.IsNotFound(err) {
		if hint := howToGet[args[0]]; hint != "" && name != Name {
			return errors.New("skep: " + args[0] + " is a plugin of the docker command, which is not installed here\n\n" + hint)
		}
		return nil
	}
	if err != nil {
		return err
	}
	// The plugin selects the daemon itself and does not know the socket of skep.
	if len(hosts) > 0 {
		found.Env = append(found.Env, "DOCKER_HOST="+hosts[0])
	}
	if runtime.GOOS == "windows" { // Windows has no exec
		found.Args = append([]string{found.Path}, allArgs...)
		if err := found.Run(); found.ProcessState == nil {
			return err
		}
		os.Exit(found.ProcessState.ExitCode())
	}
	return syscall.Exec(found.Path, append([]string{found.Path}, allArgs...), found.Environ())
}
