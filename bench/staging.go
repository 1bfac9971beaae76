package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// databaseStack is a PostgreSQL with a volume.
const databaseStack = `volumes: {data: {}}
services:
  db:
    image: postgres
    command: start-postgres
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 5s, start_period: 5m, start_interval: 100ms}
    deploy: {labels: {skep.standby: "${STANDBY:-true}"}}
`

// stackCopy measures how long a copy of a PostgreSQL of 1 GB takes until it answers, beside pg_dump | psql into a server that
// runs already. The source has its standby, as it does by default.
func stackCopy(ctx context.Context, b *bench) error {
	p, err := postgresHosts(ctx, b, cmp.Or(os.Getenv("FS"), "ext4"))
	if err != nil {
		return err
	}
	defer os.RemoveAll(p.data.dir)

	// script runs lines of a shell at the first host, and records their time unless figures is nil.
	script := func(figures *side, lines string) error {
		if err := b.waitIdle(ctx); err != nil {
			return err
		}

		const preamble = `set -o pipefail; host=$1; cd "$2"; skep() { "$0" -H "$host" "$@"; }; `
		began := time.Now()
		_, err := b.ours.run(ctx, "bash", "-ec", preamble+lines, b.ours.cli, "unix://"+p.data.leader.m.Socket(), p.data.dir)
		if err == nil && figures != nil {
			b.record(figures, "stack-copy", "s", time.Since(began).Seconds())
		}
		return err
	}

	const deploy, ask = "skep stack deploy --resolve-image never ", "; skep exec trial_db.1 psql -c 'TABLE pgbench_branches'"
	const onFirst, remove = "skep node update --availability pause h2; ", "skep stack rm --volumes --yes trial"
	fill := fmt.Sprintf("; skep exec shop_db.1 sh -c 'pgbench -i -q -s %d && psql -c checkpoint'; skep node update --availability active h2", scaleOfGB)
	if err := cmp.Or(write(p.data.dir, "compose.yaml", databaseStack), script(nil, onFirst+deploy+"shop"+fill)); err != nil {
		return err
	}
	if err := p.awaitPass(ctx); err != nil {
		return err
	}

	byDump := &side{name: "pg_dump | psql:"}
	for range b.m.runs {
		for _, step := range []struct {
			figures *side
			lines   string
		}{
			{b.ours, "skep stack copy shop trial" + ask},
			{nil, remove + "; STANDBY=false " + deploy + "trial"},
			{byDump, "skep exec shop_db.1 pg_dump | skep exec -i trial_db.1 psql -v ON_ERROR_STOP=1" + ask},
			{nil, "skep stack rm --purge --yes --no-backup trial"},
		} {
			if err := script(step.figures, step.lines); err != nil {
				return err
			}
		}
	}

	return nil
}

// promotion measures the promotion of a changed line, beside the deploy that has built it.
func promotion(ctx context.Context, b *bench) error {
	dir, err := os.MkdirTemp("", "skep-bench-promotion-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	b.peer = nil
	vite, staging := generatedProjects[1], filepath.Join(dir, "staging")
	if err := cmp.Or(projectHost(ctx, b), os.CopyFS(staging, os.DirFS(filepath.Join(b.work, "..", "projects", vite.name)))); err != nil {
		return err
	}
	s, h, byDeploy := b.ours, b.ours.hosts[0], &side{name: "a deploy:"}

	if _, err := s.runIn(ctx, staging, "-H", "unix://"+h.m.Socket(), "stack", "deploy", "shop"); err != nil {
		return err
	}

	for run := range b.m.runs + 1 {
		deployTime, _, err := vite.deployChange(ctx, b, staging)
		if err = cmp.Or(err, b.waitIdle(ctx)); err != nil {
			return err
		}

		began := time.Now()
		if _, err := s.runCLI(ctx, h, "stack", "promote", "staging", "shop"); err != nil {
			return err
		}
		if run > 0 { // the first deploy creates staging
			b.record(s, "promotion", "s", time.Since(began).Seconds())
			b.record(byDeploy, "promotion", "s", deployTime.Seconds())
		}
	}

	return nil
}
