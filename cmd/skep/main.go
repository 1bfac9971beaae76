// Command skep is the full program: the command line, the daemon (skep daemon, or when invoked as skepd) and,
// when invoked as docker, a replacement for Docker's command line. This package only wires. cmd/client is the
// command line alone.
package main

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/skep-dev/skep/internal/client/cli"
	"github.com/skep-dev/skep/internal/commandtree"
	"github.com/skep-dev/skep/internal/limit/gctune"
	"github.com/skep-dev/skep/internal/version"
)

func main() {
	name := filepath.Base(os.Args[0])
	if part := parts[name]; part != nil {
		os.Exit(part(os.Args[1:]))
	}
	if name == cli.FullProgram {
		os.Args = slices.Insert(os.Args, 1, "daemon")
	}
	if slices.Contains(os.Args, "daemon") { // the daemon is long-lived, and tunes its heap itself
		runtime.LockOSThread() // other threads may change namespaces; /proc/self refers to this one
	} else {
		gctune.DelayFirstGC()
	}
	build := version.Read()
	inv := commandtree.All(cli.NameOf(os.Args[0]))
	inv.Args = os.Args[1:]
	inv.Version, inv.Commit, inv.Built = build.Version, build.Commit, build.Time
	os.Exit(cli.Run(context.Background(), inv))
}
