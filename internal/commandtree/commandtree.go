// Package commandtree puts the command line of skep together: docker's commands and skep's own.
// It runs none itself. cmd/skep runs them, and cmd/reference describes them.
package commandtree

import (
	_ "github.com/docker/cli/cli/command/stack" // docker's group, which gets skep's commands
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli"
	"github.com/skep-dev/skep/internal/client/cli/builder"
	"github.com/skep-dev/skep/internal/client/dashboard"
	"github.com/skep-dev/skep/internal/client/registry"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/client/top"
	"github.com/skep-dev/skep/internal/daemon"
	"github.com/skep-dev/skep/internal/daemon/install"
	"github.com/skep-dev/skep/internal/licenses"
	"github.com/skep-dev/skep/internal/machine"
)

// All returns a call of the command line that has all commands and no arguments yet.
func All(name string) cli.Invocation {
	return cli.Invocation{
		Name: name,
		Extra: []func() *cobra.Command{daemon.Command, machine.Command, install.InstallCommand, licenses.Command,
			func() *cobra.Command { return install.UninstallCommand(cli.DefaultHost, daemon.Clear) },
			func() *cobra.Command { return install.PackageCommand(daemon.Clear) }},
		Stacks:   stack.Commands(reader.Read, reader.ReadEnv, builder.ForStacks{}),
		Registry: registry.Command, Dashboard: dashboard.Command(reader.Read), Build: builder.Command, Page: top.Run,
	}
}
