package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net"

	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/apiserver/metrics"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// serveMetrics serves metrics at addr until ctx ends. It does nothing if addr is empty.
func serveMetrics(ctx context.Context, addr string, host httpapi.Host, r *components, node *membership.Node, log *slog.Logger) error {
	if addr == "" {
		return nil
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return fmt.Errorf("--metrics-addr: %w", err)
	}
	s := &metrics.Server{
		Facts: metrics.Facts{
			Version: host.Version, Commit: host.GitCommit, Architecture: host.Machine, Driver: host.Snapshotter, Kernel: host.Kernel,
			OS: host.OS, OSVersion: host.OSVersion, ID: host.ID, CPUs: host.CPUs, Memory: host.Memory,
		},
		Problems: func(ctx context.Context) ([]skepapi.ProblemStatus, error) {
			api, err := node.Alerts()
			if err != nil {
				return nil, err
			}
			return api.Problems(ctx)
		},
		Measured: r.measured, Health: r.health, Containers: r.engine, Events: r.events, Member: node, Log: log.With("component", "metrics"),
	}
	return s.Serve(ctx, l)
}
