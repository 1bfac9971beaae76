package main

import (
	"context"
	"os"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gateway/program"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// runGateway runs the gateway in this process, until ctx ends and the open requests are answered.
func runGateway(ctx context.Context) error {
	return program.Run(ctx, program.Process{
		Env: os.Environ(), Node: os.Getenv("SKEP_NODE"), Stdout: os.Stdout, Stderr: os.Stderr,
		Daemon: feed.NewClient(cluster.GatewaySocket),
	})
}
