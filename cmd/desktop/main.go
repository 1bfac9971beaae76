// Command desktop is skep for macOS and Windows: one program with all commands that work on a daemon elsewhere. This
// package only wires.
package main

import (
	"context"
	"os"
	"strings"

	_ "github.com/docker/cli/cli/command/stack" // docker's group, which gets skep's commands
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli"
	"github.com/skep-dev/skep/internal/client/cli/builder"
	"github.com/skep-dev/skep/internal/client/dashboard"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/client/top"
	"github.com/skep-dev/skep/internal/licenses"
	"github.com/skep-dev/skep/internal/version"
)

func main() {
	build := version.Read()
	os.Exit(cli.Run(context.Background(), cli.Invocation{
		Name: cli.NameOf(strings.TrimSuffix(os.Args[0], ".exe")), Args: os.Args[1:],
		Version: build.Version, Commit: build.Commit, Built: build.Time,
		Extra:  []func() *cobra.Command{licenses.Command},
		Stacks: stack.Commands(reader.Read, reader.ReadEnv, builder.ForStacks{}),
		Build:  builder.Command, Dashboard: dashboard.Command(reader.Read), Page: top.Run,
	}))
}
