package main

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"time"
)

// valueStack is a site with a build and a variable.
const valueStack = `services:
  web:
    build: web
    environment: {GREETING: "${GREETING}"}
    deploy: {labels: {skep.http.host: site.test, skep.http.port: "80", skep.http.tls: "off"}}
`

// changedValue measures through ssh how long a changed value takes until it is live, beside a deploy from the folder. Both
// commands return when the new task has the visitors.
func changedValue(ctx context.Context, b *bench) error {
	b.peer = nil

	return throughSSH(ctx, b, func(dir string, remotes remotes) error {
		s, byDeploy := b.ours, &side{name: "a deploy:"}
		source := filepath.Join(dir, "web")
		deploy := []string{"stack", "deploy", "-c", filepath.Join(dir, "compose.yaml"), "shop"}

		// timed runs commands, and records their time unless figures is nil.
		timed := func(figures *side, commands ...[]string) error {
			began := time.Now()
			for _, args := range commands {
				if _, err := remotes[s].runCLI(ctx, args...); err != nil {
					return err
				}
			}
			if figures != nil {
				b.record(figures, "value-live", "s", time.Since(began).Seconds())
			}
			return nil
		}

		err := cmp.Or(write(dir, "compose.yaml", valueStack), write(source, "Dockerfile", pageDockerfile), write(source, "index.html", "1"))
		if err != nil {
			return err
		}
		if err := timed(nil, []string{"gateway", "enable", "--no-acme"}, []string{"stack", "set", "shop", "GREETING=first"}, deploy); err != nil {
			return err
		}

		for run := range b.m.runs {
			if err := timed(byDeploy, []string{"stack", "set", "shop", fmt.Sprint("GREETING=deployed", run)}, deploy); err != nil {
				return err
			}
			if err := timed(s, []string{"stack", "set", "shop", fmt.Sprint("GREETING=applied", run), "--apply"}); err != nil {
				return err
			}
		}

		return nil
	})
}
