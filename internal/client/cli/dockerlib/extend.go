package dockerlib

import (
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Run is the function that a command runs.
type Run = func(cmd *cobra.Command, args []string) error

// Wrap makes one of docker's commands call around instead of its own function, which around gets as run.
func Wrap(c *cobra.Command, around func(cmd *cobra.Command, args []string, run Run) error) {
	run := c.RunE
	c.RunE = func(cmd *cobra.Command, args []string) error { return around(cmd, args, run) }
}

// InterceptFlag makes value parse a flag of one of docker's commands, and returns docker's own value. The command
// gets that one back before it runs, since it expects its own type.
func InterceptFlag(c *cobra.Command, name string, value pflag.Value) pflag.Value {
	f := c.Flags().Lookup(name)
	own := f.Value
	f.Value = value
	Wrap(c, func(cmd *cobra.Command, args []string, run Run) error {
		f.Value = own
		return run(cmd, args)
	})
	return own
}

// UseClient makes docker's commands send their requests through api.
func UseClient(docker *command.DockerCli, api client.APIClient) {
	_ = command.WithAPIClient(api)(docker) // it only sets a field
}

// UseDialer makes docker's client connect with dial. It must be called before the first request.
func UseDialer(docker *command.DockerCli, dial func(context.Context, string, string) (net.Conn, error)) error {
	return command.WithAPIClientOptions(client.WithDialContext(dial))(docker)
}

// Redirect sends the standard output of docker's commands to w while run runs.
func Redirect(docker *command.DockerCli, w io.Writer, run func() error) error {
	defer command.WithOutputStream(docker.Out())(docker)
	_ = command.WithOutputStream(w)(docker) // it only sets a field
	return run()
}

// Group makes cmd a group like docker's: it shows its help, and refuses an unknown subcommand. It returns cmd.
func Group(docker command.Cli, cmd *cobra.Command) *cobra.Command {
	cmd.Args, cmd.RunE, cmd.DisableFlagsInUseLine = dockercli.NoArgs, command.ShowHelp(docker.Err()), true
	return cmd
}

// Add adds commands of skep to a group. Like docker's, they have a plain usage line, and complete no names of files
// unless they have a completion of their own.
func Add(group *cobra.Command, commands ...*cobra.Command) {
	for _, c := range commands {
		c.DisableFlagsInUseLine = true
		if c.ValidArgsFunction == nil {
			c.ValidArgsFunction = cobra.NoFileCompletions
		}
	}
	group.AddCommand(commands...)
}

// ReplaceStackCommands adds commands to docker's group of stacks, in place of those of the same names. They complete
// the names of stacks, unless they have a completion of their own.
func ReplaceStackCommands(group *cobra.Command, commands []*cobra.Command) {
	for _, c := range commands {
		if old := Child(group, c.Name()); old != nil {
			group.RemoveCommand(old)
		}
		if services := Child(group, "services"); services != nil && c.ValidArgsFunction == nil {
			c.ValidArgsFunction = services.ValidArgsFunction
		}
	}
	Add(group, commands...)
}

// BorrowFlags adds flags of another command to cmd, which then sets them for both. anySet reports whether the user has
// given one of them.
func BorrowFlags(cmd, from *cobra.Command, names ...string) (anySet func() bool) {
	for _, name := range names {
		cmd.Flags().AddFlag(from.Flags().Lookup(name))
	}
	return func() bool { return slices.ContainsFunc(names, cmd.Flags().Changed) }
}

// RunOn runs another command against a daemon.
func RunOn(ctx context.Context, docker *command.DockerCli, api client.APIClient, cmd *cobra.Command, args ...string) error {
	UseClient(docker, api)
	cmd.SetContext(ctx)
	return cmd.RunE(cmd, args)
}

// Child returns the subcommand of that name, or nil.
func Child(group *cobra.Command, name string) *cobra.Command {
	for _, c := range group.Commands() {
		if c.Name() == name {
			return c
		}
	}
	return nil
}

// BeginHelpWith puts a section in front of the commands in the help of the root.
func BeginHelpWith(root *cobra.Command, section string) {
	const commands = "{{- if hasTopCommands .}}"
	root.SetUsageTemplate(strings.Replace(root.UsageTemplate(), commands, commands+"\n\n"+section, 1))
}

// WatchAnswers calls f with each answer that docker's client gets. It must be called before the first request.
func WatchAnswers(docker *command.DockerCli, f func(*http.Response)) error {
	return command.WithAPIClientOptions(client.WithHTTPResponseHook(f))(docker)
}
