package main

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// rest measures what three idle managers with ten services use. Both sides are measured over the same period.
func rest(ctx context.Context, b *bench) error { return restAfter(ctx, b) }

// restAfter is rest, after commands on each side.
func restAfter(ctx context.Context, b *bench, commands ...string) error {
	const services, window = 10, 40 * time.Second
	if err := b.swarms(ctx, 3, 3); err != nil {
		return err
	}
	for _, s := range b.sides() {
		for _, line := range commands {
			if _, err := s.runCLI(ctx, s.hosts[0], strings.Fields(line)...); err != nil {
				return err
			}
		}
		for i := range services {
			id, err := s.hosts[0].create(ctx, service(fmt.Sprint("r", i), 1))
			if err != nil {
				return err
			}
			if err := s.hosts[0].waitRunning(ctx, id, 1); err != nil {
				return err
			}
		}
	}
	if err := pause(ctx, 15*time.Second); err != nil { // let the work of starting finish
		return err
	}
	for range b.m.runs {
		meters := map[*side]meter{}
		for _, s := range b.sides() {
			m, err := s.meter()
			if err != nil {
				return err
			}
			meters[s] = m
		}
		if err := pause(ctx, window); err != nil {
			return err
		}
		for _, s := range b.sides() {
			used, err := meters[s].used()
			if err != nil {
				return err
			}
			b.record(s, "rest-cpu-40s", "s", used)
		}
	}
	return nil
}
