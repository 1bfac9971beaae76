package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// largeLists lists ten thousand tasks through the API and a thousand services through the CLI. No node
// satisfies the tasks' constraint, so they stay pending and cost neither side anything.
func largeLists(ctx context.Context, b *bench) error {
	const services, each = 1000, 10
	if err := b.swarms(ctx, 1, 1); err != nil {
		return err
	}
	for _, s := range b.sides() {
		if err := s.hosts[0].services(ctx, services, each); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	for _, s := range b.sides() {
		err := await(ctx, s.name+": all tasks wait", time.Second, func() (bool, error) {
			var all []struct{ Status swarm.TaskStatus }
			err := s.hosts[0].call(ctx, "GET", "/tasks", nil, &all)
			n := 0
			for _, t := range all {
				if t.Status.State == swarm.TaskStatePending {
					n++
				}
			}
			return n == services*each, err
		})
		if err != nil {
			return err
		}
	}
	return b.each(ctx, func(_ int, s *side) error {
		m, err := s.meter()
		if err != nil {
			return err
		}
		if err := s.hosts[0].read(ctx, "/tasks"); err != nil {
			return err
		}
		wall := m.wall()
		cpu, err := m.used()
		if err != nil {
			return err
		}
		b.record(s, "tasks-10k", "s", wall)
		b.record(s, "tasks-10k-cpu", "CPU s", cpu)
		return b.timeCommand(ctx, s, "service-ls-1k", "service", "ls")
	})
}

// read sends a GET request and discards the whole response.
func (h *host) read(ctx context.Context, path string) error {
	req, err := http.NewRequestWithContext(ctx, "GET", "http://host"+apiVersion+path, nil)
	if err != nil {
		return err
	}
	resp, err := h.api.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", path, resp.Status)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}
