package cli

import (
	"context"
	"os"
	"os/exec"

	"github.com/docker/cli/cli/command"
	"github.com/moby/term"
	"github.com/spf13/cobra"
)

// Page shows a swarm or host in the terminal. commands returns a command of this command line that uses the
// same daemon.
type Page func(ctx context.Context, docker command.Cli, call Call, name string, commands func(context.Context, ...string) *exec.Cmd) error

// isPage reports whether args, without global options, open the page: docker's command top needs arguments.
func (inv Invocation) isPage(args []string) bool {
	if inv.Name != NameSkep || len(args) != 1 || args[0] != "top" {
		return false
	}
	_, in := term.GetFdInfo(inv.Stdin)
	_, out := term.GetFdInfo(inv.Stdout)
	return in && out
}

// opensPage makes `skep top` without arguments open the page.
func (inv Invocation) opensPage(top *cobra.Command, docker command.Cli, args []string) {
	top.Long = `Display the running processes of a container.

Without a container, and in a terminal, show the services, nodes, containers and
events of the swarm or host, to watch and change them. Press ? for the keys.`
	if inv.Page == nil || !inv.isPage(args) {
		return
	}
	top.Args = cobra.NoArgs
	top.RunE = func(cmd *cobra.Command, _ []string) error {
		return inv.Page(cmd.Context(), docker, call, inv.Name, func(ctx context.Context, args ...string) *exec.Cmd {
			// The last of inv.Args is "top". Those before it are the global options, which select the daemon.
			c := exec.CommandContext(ctx, "/proc/self/exe", append(inv.Args[:len(inv.Args)-1:len(inv.Args)-1], args...)...)
			c.Args[0] = os.Args[0] // the name decides what the program is
			return c
		})
	}
}
