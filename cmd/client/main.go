// Command client is skep's command line without the libraries of the daemon, so that commands start quickly.
// `make build` writes it to bin/skep. Commands that need those libraries are run by cmd/skep, which is
// installed next to it as skepd. This package only wires.
package main

import (
	"context"
	"os"

	"github.com/skep-dev/skep/internal/client/cli"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/limit/gctune"
	"github.com/skep-dev/skep/internal/version"
)

func main() {
	gctune.DelayFirstGC()
	build := version.Read()
	os.Exit(cli.Run(context.Background(), cli.Invocation{
		Name: cli.NameOf(os.Args[0]), Args: os.Args[1:],
		Version: build.Version, Commit: build.Commit, Built: build.Time,
	}.Stubs(stack.Lists, stack.WithoutFiles)))
}
