package main

import (
	"context"
	"fmt"
	"time"
)

// containerStart measures the start of one container through the CLI and the API, and compares it with the
// peer's containerd and runc alone.
func containerStart(ctx context.Context, b *bench) error {
	if err := b.hosts(ctx, 1); err != nil {
		return err
	}
	for _, s := range b.sides() { // the first start of each kind includes one-time setup
		for _, network := range []string{"bridge", "none"} {
			if err := b.cliStart(ctx, s, network, nil); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	err := b.each(ctx, func(_ int, s *side) error {
		for _, network := range []string{"bridge", "none"} {
			if err := b.cliStart(ctx, s, network, b.record); err != nil {
				return err
			}
			if err := b.apiStart(ctx, s, network); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil || b.peer == nil || b.peer.daemon == "" { // only Docker's packages include containerd and runc
		return err
	}
	return b.besideRuntimes(ctx)
}

// cliStart times the command run -d.
func (b *bench) cliStart(ctx context.Context, s *side, network string, record func(*side, string, string, float64)) error {
	h := s.hosts[0]
	m, err := s.meter()
	if err != nil {
		return err
	}
	id, err := s.runCLI(ctx, h, "run", "-d", "--network", network, imageName, "sleep", "3600")
	if err != nil {
		return err
	}
	wall := m.wall()
	cpu, err := m.used()
	if err != nil {
		return err
	}
	if record != nil {
		record(s, "run-d-"+network, "s", wall)
		record(s, "run-d-"+network+"-cpu", "CPU s", cpu)
	}
	return h.call(ctx, "DELETE", "/containers/"+id+"?force=1", nil, nil)
}

// apiStart times creating and starting a container through the API, which excludes the CLI's own time.
func (b *bench) apiStart(ctx context.Context, s *side, network string) error {
	h := s.hosts[0]
	began := time.Now()
	id, err := h.runContainer(ctx, network, "sleep", "3600")
	if err != nil {
		return err
	}
	b.record(s, "create-start-"+network, "s", time.Since(began).Seconds())
	return h.call(ctx, "DELETE", "/containers/"+id+"?force=1", nil, nil)
}

// runContainer creates and starts a container.
func (h *host) runContainer(ctx context.Context, network string, cmd ...string) (id string, err error) {
	return h.runWith(ctx, map[string]any{"NetworkMode": network}, cmd...)
}

// runWith creates and starts a container with the given HostConfig.
func (h *host) runWith(ctx context.Context, hostConfig map[string]any, cmd ...string) (id string, err error) {
	var c struct{ ID string }
	err = h.call(ctx, "POST", "/containers/create", map[string]any{"Image": imageName, "Cmd": cmd, "HostConfig": hostConfig}, &c)
	if err != nil {
		return "", err
	}
	return c.ID, h.call(ctx, "POST", "/containers/"+c.ID+"/start", nil, nil)
}
