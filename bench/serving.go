package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"
)

// serving measures the time from the creation of a service with a published port to its first
// page, and from an update to the first page of the new version, both at a host without a task.
// The peer's mesh needs IPVS.
func serving(ctx context.Context, b *bench) error {
	if b.peer != nil && b.peer.daemon != "" {
		b.peer = nil
	}
	if err := b.swarms(ctx, 2, 1); err != nil {
		return err
	}
	return b.each(ctx, func(run int, s *side) error {
		spec := service("page", 1)
		onIngress(&spec)
		spec.TaskTemplate.ContainerSpec.Args = []string{"bench", "serve"}
		spec.TaskTemplate.ContainerSpec.Hostname = "first" // the page shows the host name
		spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname==" + s.hosts[1].name}}
		spec.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
		began := time.Now()
		// The answer to the request may come after the first page: it waits for nodes to report a port that is in use.
		var id string
		var took time.Duration
		g, both := errgroup.WithContext(ctx)
		g.Go(func() (err error) { id, err = s.hosts[0].create(both, spec); return err })
		g.Go(func() error {
			defer func() { took = time.Since(began) }()
			return s.hosts[0].page(both, "first")
		})
		if err := g.Wait(); err != nil {
			return err
		}
		b.record(s, "serving-first-page", "s", took.Seconds())
		if err := pause(ctx, time.Second); err != nil {
			return err
		}
		began = time.Now()
		if err := s.hosts[0].change(ctx, id, func(spec *swarm.ServiceSpec) { spec.TaskTemplate.ContainerSpec.Hostname = "second" }); err != nil {
			return err
		}
		if err := s.hosts[0].page(ctx, "second"); err != nil {
			return err
		}
		b.record(s, "serving-next-version", "s", time.Since(began).Seconds())
		return s.remove(ctx, id, 0)
	})
}

// page requests the published port, each time by a new connection, until the page has the text.
func (h *host) page(ctx context.Context, text string) error {
	client := &http.Client{Timeout: 30 * time.Millisecond, Transport: &http.Transport{DisableKeepAlives: true}}
	has := func() bool {
		resp, err := client.Get("http://" + h.addr + ":8080/")
		if err != nil {
			return false // nothing serves yet
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return err == nil && strings.TrimSpace(string(body)) == text
	}
	// Not by await, which pauses longer after a slow request and so would add to the result.
	for end := time.Now().Add(awaitTimeout); !has(); {
		if err := pause(ctx, 4*time.Millisecond); err != nil || time.Now().After(end) {
			return cmp.Or(err, fmt.Errorf("no page %q after %s", text, awaitTimeout))
		}
	}
	return nil
}

// restart measures how long the API does not answer while the daemon of a manager with ten tasks
// restarts, as by `systemctl restart`.
func restart(ctx context.Context, b *bench) error {
	if err := b.swarms(ctx, 1, 1); err != nil {
		return err
	}
	for _, s := range b.sides() {
		id, err := s.hosts[0].create(ctx, service("tasks", 10))
		if err != nil {
			return err
		}
		if err := s.hosts[0].waitRunning(ctx, id, 10); err != nil {
			return err
		}
	}
	return b.each(ctx, func(_ int, s *side) error {
		h := s.hosts[0]
		pidFile := fmt.Sprintf("/proc/%d/root/run/skep.pid", h.m.Pid)
		before, err := os.ReadFile(pidFile)
		if err != nil {
			return err
		}
		if _, err := h.inside("kill", strings.TrimSpace(string(before))); err != nil {
			return err
		}
		answered, silent := time.Now(), time.Duration(0)
		err = await(ctx, "the next daemon", time.Millisecond, func() (bool, error) {
			if err := h.call(ctx, "GET", "/containers/json", nil, nil); err != nil {
				return false, nil
			}
			silent = max(silent, time.Since(answered))
			answered = time.Now()
			now, err := os.ReadFile(pidFile)
			return err == nil && !bytes.Equal(now, before), nil
		})
		if err != nil {
			return err
		}
		b.record(s, "restart-silent", "s", silent.Seconds())
		return s.waitReady(ctx, h)
	})
}
