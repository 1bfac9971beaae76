package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// manyServices measures stack deploy of 100 services beside one of ten, until the command returns.
func manyServices(ctx context.Context, b *bench) error {
	dir, err := os.MkdirTemp("", "skep-bench-many-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	b.peer = nil
	if err := b.swarms(ctx, 1, 1); err != nil {
		return err
	}

	project, few := filepath.Join(dir, "app"), &side{name: "10 services:"}
	for range b.m.runs {
		if err := deployServices(ctx, b, project, 10, few); err != nil {
			return err
		}
		if err := deployServices(ctx, b, project, 100, b.ours); err != nil {
			return err
		}
	}

	return nil
}

// deployServices deploys a new stack of n services, changes one of them, and removes the stack. It records the times
// for figures.
func deployServices(ctx context.Context, b *bench, project string, n int, figures *side) error {
	s, h := b.ours, b.ours.hosts[0]

	for _, step := range []string{"new", "changed"} {
		file := fmt.Sprintf("services:\n  s0: {image: %q, environment: {STEP: %s}}\n", imageName, step)
		for i := 1; i < n; i++ {
			file += fmt.Sprintf("  s%d: {image: %q}\n", i, imageName)
		}
		if err := cmp.Or(write(project, "compose.yaml", file), b.waitIdle(ctx)); err != nil {
			return err
		}

		began := time.Now()
		if _, err := s.runCLI(ctx, h, deployArgs(project)...); err != nil {
			return err
		}
		b.record(figures, "many-services-"+step, "s", time.Since(began).Seconds())
	}

	if _, err := s.runCLI(ctx, h, "stack", "rm", "--detach=false", filepath.Base(project)); err != nil {
		return err
	}

	return s.waitContainers(ctx, 0)
}
