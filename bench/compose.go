package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// watchTime is how long stack deploy watches services that are up, to see that they stay up. Compose does not.
const watchTime = 2 * time.Second

// compose measures Compose projects: the time until one is up, and the cost of its files.
func compose(ctx context.Context, b *bench) error {
	dir, err := os.MkdirTemp("", "skep-bench-compose-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := b.projectUp(ctx, dir); err != nil {
		return err
	}
	for _, megabytes := range []int{10, 900} {
		if err := b.shippedFolder(ctx, dir, megabytes); err != nil {
			return err
		}
	}
	return nil
}

// projectSwarm makes a swarm of hosts that cannot see dir, so that its files must be uploaded.
func (s *side) projectSwarm(ctx context.Context, dir string) error {
	return errors.Join(s.hide(dir), s.swarm(ctx, 1))
}

// hide makes dir look empty to the hosts.
func (s *side) hide(dir string) error {
	for _, h := range s.hosts {
		if _, err := h.inside("mount", "-t", "tmpfs", "tmpfs", dir); err != nil {
			return err
		}
	}
	return nil
}

func deployArgs(dir string) []string {
	return []string{"stack", "deploy", "--resolve-image", "never", "-c", filepath.Join(dir, "compose.yaml"), filepath.Base(dir)}
}

// writeProject writes a project of 20 services. In its text, # stands for the number of a service among its kind.
func writeProject(dir string) error {
	const check = `healthcheck: {test: [CMD, "true"], interval: 1s}`
	text := "services:\n"
	for _, kind := range []struct {
		name   string
		count  int
		fields string
	}{
		{"db", 3, check + `, volumes: ["./data/db#:/data"]`},
		{"api", 3, check + `, volumes: ["./config/api#.conf:/api.conf:ro"], depends_on: {db#: {condition: service_healthy}}`},
		{"worker", 6, `depends_on: [db0, db1]`},
		{"tool", 7, `environment: {NUMBER: "#"}`},
		{"proxy", 1, `command: [busybox, httpd, -f], volumes: ["./config:/config:ro"], ports: ["8080:80"], depends_on: [api0, api1, api2]`},
	} {
		for i := range kind.count {
			line := fmt.Sprintf("  %s#: {image: %q, restart: always, %s}\n", kind.name, imageName, kind.fields)
			text += strings.ReplaceAll(line, "#", strconv.Itoa(i))
			// New contents, so that each run uploads them.
			if err := write(filepath.Join(dir, "config"), fmt.Sprint(kind.name, i, ".conf"), rand.Text()); err != nil {
				return err
			}
		}
	}
	return write(dir, "compose.yaml", text)
}

// projectUp measures stack deploy beside docker compose up --wait, each on one host.
func (b *bench) projectUp(ctx context.Context, dir string) error {
	plugin := filepath.Join(b.work, "..", "clients", "cli-plugins", "docker-compose")
	if err := errors.Join(b.hosts(ctx, 1), b.linkPlugin(plugin)); err != nil {
		return err
	}
	for _, s := range b.sides() {
		if s.daemon == "" {
			if err := s.projectSwarm(ctx, dir); err != nil {
				return err
			}
		}
	}
	return b.each(ctx, func(run int, s *side) error {
		name := fmt.Sprint("app", run) // with new volumes
		project := filepath.Join(dir, filepath.Base(s.root), name)
		if err := writeProject(project); err != nil {
			return err
		}
		up, down, watched := deployArgs(project), []string{"stack", "rm", "--detach=false", name}, watchTime
		if s.daemon != "" {
			up = []string{"compose", "--project-directory", project, "up", "--wait"}
			down, watched = []string{"compose", "--project-directory", project, "down"}, 0
		}
		began := time.Now()
		if _, err := s.runCLI(ctx, s.hosts[0], up...); err != nil {
			return err
		}
		took := time.Since(began)
		b.record(s, "compose-up", "s", (took - watched).Seconds())
		b.record(s, "compose-command", "s", took.Seconds())
		_, err := s.runCLI(ctx, s.hosts[0], down...)
		return err
	})
}

// shippedFolder deploys a folder of ten files of random bytes to a new host, and then again without a change.
func (b *bench) shippedFolder(ctx context.Context, dir string, megabytes int) error {
	s, project := b.ours, filepath.Join(dir, "folder")
	if err := errors.Join(b.clear(), s.create(ctx, 1)); err != nil {
		return err
	}
	h := s.hosts[0]
	text := fmt.Sprintf(`services: {web: {image: %q, volumes: ["./site:/site:ro"]}}`, imageName)
	fill := fmt.Sprintf(`mkdir -p "$0" && head -c %dMB /dev/urandom | split -b %dMB - "$0/"`, megabytes, megabytes/10)
	_, err := s.run(ctx, "sh", "-c", fill, filepath.Join(project, "site"))
	if err := errors.Join(err, write(project, "compose.yaml", text),
		h.load(ctx, filepath.Join(b.work, "image.tar")), s.projectSwarm(ctx, dir)); err != nil {
		return err
	}
	first, err := s.deployCost(ctx, project)
	if err != nil {
		return err
	}
	again, err := s.deployCost(ctx, project)
	if err != nil {
		return err
	}
	size := fmt.Sprintf("-%dMB", megabytes)
	b.record(s, "compose-sent-first"+size, "bytes", first.sent)
	b.record(s, "compose-sent-unchanged"+size, "bytes", again.sent)
	b.record(s, "compose-memory-client"+size, "MB", first.client)
	b.record(s, "compose-memory-daemon"+size, "MB", first.daemon)
	return nil
}

// deployCost is what one deploy needs.
type deployCost struct {
	sent           float64 // bytes from the client to the daemon, with the headers of all requests
	client, daemon float64 // peaks of anonymous memory in MB
}

// deployCost deploys a project to the first host, through a proxy that counts bytes.
func (s *side) deployCost(ctx context.Context, project string) (cost deployCost, err error) {
	h, socket := s.hosts[0], project+".sock"
	l, err := net.Listen("unix", socket)
	if err != nil {
		return cost, err
	}
	defer l.Close()
	var sent byteCounter
	go sent.proxy(l, h.m.Socket())

	cmd := exec.CommandContext(ctx, s.cli, append([]string{"-H", "unix://" + socket}, deployArgs(project)...)...)
	cmd.Env = append(os.Environ(), "DOCKER_CONFIG="+filepath.Join(s.root, "config"))
	_, err = output(cmd, func() error {
		if err := cmd.Start(); err != nil {
			return err
		}
		ended := make(chan error, 1)
		go func() { ended <- cmd.Wait() }()

		err := await(ctx, "the deploy", 10*time.Millisecond, func() (bool, error) {
			client, _ := anonymousMemory(fmt.Sprint("/proc/", cmd.Process.Pid)) // may fail while the process starts or ends
			daemon, err := h.daemonMemory()
			cost.client, cost.daemon = max(cost.client, client), max(cost.daemon, daemon)
			return len(ended) > 0, err
		})
		return errors.Join(err, <-ended)
	})
	cost.sent = float64(sent.Load())
	return cost, err
}

// byteCounter counts the bytes that are written to it.
type byteCounter struct{ atomic.Int64 }

func (c *byteCounter) Write(p []byte) (int, error) {
	c.Add(int64(len(p)))
	return len(p), nil
}

// proxy forwards connections to a socket until l is closed, and counts what the clients send. They report any error.
func (c *byteCounter) proxy(l net.Listener, socket string) {
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		daemon, err := net.Dial("unix", socket)
		if err != nil {
			client.Close()
			continue
		}
		forward := func(to net.Conn, from io.Reader) {
			_, _ = io.Copy(to, from)
			to.Close()
		}
		go forward(daemon, io.TeeReader(client, c))
		go forward(client, daemon)
	}
}
