package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	idleStacks  = 50
	pushedStack = "services:\n  web: {build: ., ports: ['8080:80']}\n"
	// idleStack has no task, so that only the polls could start a container.
	idleStack = "services:\n  web: {image: skep/whoami, network_mode: none, deploy: {replicas: 0}}\n"
)

// pushes is a work tree, and a host that serves its repository with `git daemon`.
type pushes struct {
	*bench
	host    *host
	dir     string
	version int
}

// push measures from a push until the new page is served, beside `stack deploy` of the same change to the same stack.
func push(ctx context.Context, b *bench) error {
	dir, err := os.MkdirTemp("", "skep-bench-push-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := b.ours.create(ctx, 1); err != nil {
		return err
	}
	p := &pushes{bench: b, host: b.ours.hosts[0], dir: dir}
	if err := p.setUp(ctx); err != nil {
		return err
	}
	peer := &side{name: "stack deploy"}
	for range b.m.runs {
		if err := p.change(ctx, peer, "$0 stack deploy --detach shop"); err != nil {
			return err
		} else if err := p.change(ctx, b.ours, "git push -q ../shop.git main"); err != nil {
			return err
		}
	}
	return p.idle(ctx)
}

// shell runs commands in the work tree on the host. $0 is skep.
func (p *pushes) shell(script string) (string, error) {
	return p.host.inside("sh", "-ec", `cd "$1"; `+script, p.ours.cli, filepath.Join(p.dir, "shop"))
}

func (p *pushes) setUp(ctx context.Context) error {
	work := filepath.Join(p.dir, "shop")
	err := cmp.Or(p.host.load(ctx, filepath.Join(p.work, "image.tar")), p.ours.swarm(ctx, 1), os.Mkdir(work, 0o755))
	for name, text := range map[string]string{"compose.yaml": pushedStack, "idle.yaml": idleStack, "index.html": "0", "Dockerfile": pageDockerfile} {
		err = cmp.Or(err, os.WriteFile(filepath.Join(work, name), []byte(text), 0o644))
	}
	if err != nil {
		return err
	}
	_, err = p.shell(`
		setsid git daemon --listen=127.0.0.1 --export-all --base-path="$1/.." >/dev/null 2>&1 &
		git init -q -b main; git config user.name bench; git config user.email bench@example.com
		echo .git >.dockerignore; git add .; git commit -qm first; git clone -q --bare . ../shop.git
		$0 access enable --name 127.0.0.1
		$0 stack seal shop --port 8080 --image ` + imageName + `
		$0 stack follow shop git://127.0.0.1/shop.git
		url=$($0 stack follow shop | sed -n 's/.*Webhook URL: *//p')
		printf '#!/bin/sh\ncurl -fsk --noproxy "*" -X POST "%s"\n' "$url" >../shop.git/hooks/post-receive
		chmod +x ../shop.git/hooks/post-receive`)
	return err
}

// change commits a new page, and records the time from a command until it is served.
func (p *pushes) change(ctx context.Context, s *side, command string) error {
	p.version++
	page := strconv.Itoa(p.version)
	const settle = "while $0 stack history --format {{.Phase}} shop | grep -qvE 'served|superseded|failed'; do sleep 0.5; done; "
	_, err := p.shell(settle + "echo " + page + " >index.html; git commit -qam change")
	if err = cmp.Or(err, p.waitIdle(ctx)); err != nil {
		return err
	}
	began := time.Now()
	if _, err := p.shell(command); err != nil {
		return err
	}
	err = p.host.page(ctx, page)
	p.record(s, "push-to-page", "s", time.Since(began).Seconds())
	return err
}

// idle counts the containers that many followed stacks start in two polls.
func (p *pushes) idle(ctx context.Context) error {
	_, err := p.shell(fmt.Sprintf(`for i in $(seq %d); do
		$0 stack seal idle$i; $0 stack follow -d idle$i git://127.0.0.1/shop.git --path idle.yaml; done`, idleStacks))
	if err != nil {
		return err
	}
	err = await(ctx, "the first deploys", time.Second, func() (bool, error) {
		out, err := p.shell("$0 stack follow")
		return strings.Count(out, " served ") == idleStacks+1, err
	})
	if err != nil {
		return err
	}
	out, err := p.shell(`$0 events --since $(date +%s.%N) --until $(($(date +%s) + 130)) \
		--filter type=container --filter event=create --format {{.Action}}`)
	p.record(p.ours, "push-idle-containers", "containers", float64(len(strings.Fields(out))))
	return err
}
