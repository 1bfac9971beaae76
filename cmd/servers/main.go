// Command servers is the program of the images skep/registry and skep/gateway. The name by which it is called
// selects the server. They are one program because they have most of their code in common, HTTP and TLS, and both
// are embedded in skep.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	name, run := "registry", runRegistry
	if filepath.Base(os.Args[0]) == "gateway" {
		name, run = "gateway", runGateway
	}
	if err := run(ctx); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
}
