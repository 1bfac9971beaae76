package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"
)

// typed measures the startup cost of each side's client, pointed at a socket without a daemon.
func typed(ctx context.Context, b *bench) error {
	return b.each(ctx, func(_ int, s *side) error {
		for _, c := range []struct{ name, line, want string }{
			{"typed-version", "version", "API version:"},
			{"typed-ps-help", "ps --help", "--no-trunc"},
			{"typed-help", "--help", "Options:"},
		} {
			err := b.client(ctx, s, "/run/nobody.sock", c.name, c.line, c.want)
			if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) { // `version` fails without a daemon
				return err
			}
		}
		return nil
	})
}

// client runs a command of a side's client and records its CPU time, without the daemon's. The output must
// contain want.
func (b *bench) client(ctx context.Context, s *side, socket, name, line, want string) error {
	cmd := exec.CommandContext(ctx, s.client, strings.Fields(line)...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+socket, "DOCKER_CONFIG="+s.root)
	out, err := cmd.Output()
	if !strings.Contains(string(out), want) {
		return fmt.Errorf("%v printed %q, %v", cmd.Args, out, err)
	}
	b.record(s, name, "CPU ms", float64((cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()).Microseconds())/1000)
	return err
}

// commands measures the clients of both sides against one skep daemon with many services and containers.
func commands(ctx context.Context, b *bench) error {
	const services, containers = 1000, 500
	peer := b.peer
	b.peer = nil // the peer needs no host
	err := b.swarms(ctx, 1, 1)
	b.peer = peer
	if err != nil {
		return err
	}
	h := b.ours.hosts[0]
	if err := h.services(ctx, services, 0); err != nil {
		return err
	}
	for range containers {
		if err := h.call(ctx, "POST", "/containers/create", map[string]any{"Image": imageName}, nil); err != nil {
			return err
		}
	}
	return b.each(ctx, func(_ int, s *side) error {
		for _, c := range []struct{ name, line, want string }{
			{"version", "version", "Server:"},
			{"stack-ls", "stack ls", "SERVICES"},
			{"ps", "ps", "CONTAINER ID"},
			{"ps-500", "ps -a", "Created"},
			{"service-ls-1k", "service ls", "service0999"},
			{"run-d", "run -d --rm --network none " + imageName + " true", "\n"},
		} {
			if err := b.client(ctx, s, h.m.Socket(), c.name, c.line, c.want); err != nil {
				return err
			}
		}
		return nil
	})
}

// services creates n services whose tasks stay pending, because no node satisfies their constraint.
func (h *host) services(ctx context.Context, n int, each uint64) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(writers)
	for i := range n {
		g.Go(func() error {
			spec := service(fmt.Sprintf("service%04d", i), each)
			spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.labels.there==no"}}
			_, err := h.create(ctx, spec)
			return err
		})
	}
	return g.Wait()
}
