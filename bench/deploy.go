package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

const (
	sharedSize    = 100_000_000
	localRegistry = "127.0.0.1:5000"
	sharingNodes  = 10
)

// deploy measures the way of an image to the nodes, without a registry and with one.
func deploy(ctx context.Context, b *bench) error {
	dir, err := os.MkdirTemp("", "skep-bench-deploy-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := errors.Join(b.swarms(ctx, 3, 1), b.linkBuildx()); err != nil {
		return err
	}
	for _, s := range b.sides() {
		if err := s.startRegistries(ctx, filepath.Join(dir, filepath.Base(s.root))); err != nil {
			return err
		}
	}
	local := func(s *side, args ...string) (string, error) { return s.runCLI(ctx, s.hosts[0], args...) }
	if err := b.changedLines(ctx, dir, "deploy-changed-line", pageStack, true, local); err != nil {
		return err
	}
	if err := b.secondNode(ctx, dir); err != nil {
		return err
	}
	if err := b.clear(); err != nil {
		return err
	}
	return b.manyNodes(ctx, dir)
}

// startRegistries starts Debian's docker-registry at the loopback address of each host, all with one directory. So no
// daemon needs a setting for it, and its data crosses no network.
func (s *side) startRegistries(ctx context.Context, dir string) error {
	for _, h := range s.hosts {
		if err := h.startRegistry(ctx, dir, localRegistry, "{}"); err != nil {
			return err
		}
	}
	return nil
}

// startTLSRegistry starts a registry on the first host that all trust, and returns its address.
func (s *side) startTLSRegistry(ctx context.Context, dir string) (string, error) {
	first := s.hosts[0]
	addr := first.addr + ":5001"
	if _, err := first.inside("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=registry",
		"-addext", "subjectAltName=IP:"+first.addr, "-keyout", dir+".key", "-out", dir+".crt"); err != nil {
		return "", err
	}
	for _, h := range s.hosts {
		if _, err := h.inside("install", "-D", dir+".crt", "/etc/docker/certs.d/"+addr+"/ca.crt"); err != nil {
			return "", err
		}
	}
	return addr, first.startRegistry(ctx, dir, addr, fmt.Sprintf("{certificate: %s.crt, key: %[1]s.key}", dir))
}

func (h *host) startRegistry(ctx context.Context, dir, addr, tls string) error {
	config := fmt.Sprintf("version: 0.1\nstorage: {filesystem: {rootdirectory: %s}}\nhttp: {addr: %q, tls: %s}\n", dir, addr, tls)
	if err := os.WriteFile(dir+".yml", []byte(config), 0o600); err != nil {
		return err
	}
	if _, err := h.inside("sh", "-c", `setsid docker-registry serve "$0" >/dev/null 2>&1 &`, dir+".yml"); err != nil {
		return err
	}
	return await(ctx, "the registry", 50*time.Millisecond, func() (bool, error) {
		_, err := h.inside("curl", "-s", "--noproxy", "*", "http://"+addr+"/v2/") // any answer
		return err == nil, nil
	})
}

const pageDockerfile = "FROM " + imageName + "\nCOPY index.html /www/\nCMD [\"busybox\", \"httpd\", \"-f\", \"-h\", \"/www\"]\n"

const pageStack = `
services:
  web:
    %s
    ports: [{target: 80, published: 8080, mode: host}]
    deploy: {mode: global}
`

// siteStack is pageStack with a host name, which Docker ignores.
const siteStack = `
services:
  web:
    %s
    ports: [{target: 80, published: 8080, mode: host}]
    deploy: {mode: global, labels: {skep.http.host: site.test, skep.http.port: "80", skep.http.tls: "off"}}
`

// changedLines measures from a changed page until the commands have returned and all three nodes serve it. skep deploys,
// and Docker builds, pushes and deploys. stack is the Compose file, with a verb for the source of the image.
func (b *bench) changedLines(ctx context.Context, dir, figure, stack string, detach bool,
	cli func(*side, ...string) (string, error),
) error {
	version := 0
	change := func(s *side) (seconds float64, err error) {
		version++
		source, file, page := filepath.Join(dir, "web"), filepath.Join(dir, "compose.yaml"), strconv.Itoa(version)
		image := localRegistry + "/web:" + page
		how, commands := "build: web", [][]string{{"stack", "deploy", fmt.Sprint("--detach=", detach), "-c", file, "shop"}}
		if s.daemon != "" {
			how, commands = "image: "+image, append([][]string{{"build", "-t", image, source}, {"push", image}}, commands...)
		}
		if err := errors.Join(os.MkdirAll(source, 0o755), os.WriteFile(file, fmt.Appendf(nil, stack, how), 0o644),
			os.WriteFile(filepath.Join(source, "Dockerfile"), []byte(pageDockerfile), 0o644),
			os.WriteFile(filepath.Join(source, "index.html"), []byte(page), 0o644)); err != nil {
			return 0, err
		}
		began := time.Now()
		for _, args := range commands {
			if _, err := cli(s, args...); err != nil {
				return 0, err
			}
		}
		for _, h := range s.hosts {
			if err := h.page(ctx, page); err != nil {
				return 0, err
			}
		}
		return time.Since(began).Seconds(), nil
	}
	for _, s := range b.sides() { // the first deploy creates the service
		if _, err := change(s); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return b.each(ctx, func(_ int, s *side) error {
		seconds, err := change(s)
		if err == nil {
			b.record(s, figure, "s", seconds)
		}
		return err
	})
}

// buildLarge builds an image with a new layer of sharedSize random bytes on the first host, and returns its pinned name.
func (s *side) buildLarge(ctx context.Context, dir, name string) (string, error) {
	text := fmt.Sprintf("FROM %s\nRUN busybox head -c %d /dev/urandom >/data\n", imageName, sharedSize)
	if err := os.WriteFile(filepath.Join(dir, "web", "Dockerfile"), []byte(text), 0o644); err != nil {
		return "", err
	}
	digest, err := s.runCLI(ctx, s.hosts[0], "build", "-q", "--no-cache", "-t", name, filepath.Join(dir, "web"))
	if err == nil {
		_, err = s.hosts[0].inside("sync")
	}
	return name + "@" + digest, err
}

// runImage returns the seconds until a new service has so many tasks, and removes it.
func (s *side) runImage(ctx context.Context, spec swarm.ServiceSpec, image string, tasks uint64) (float64, error) {
	spec.TaskTemplate.ContainerSpec.Image = image
	began := time.Now()
	id, err := s.hosts[0].create(ctx, spec)
	if err == nil {
		err = s.hosts[0].waitRunning(ctx, id, tasks)
	}
	seconds := time.Since(began).Seconds()
	return seconds, errors.Join(err, s.hosts[0].call(ctx, "DELETE", "/services/"+id, nil, nil))
}

// secondNode measures until a task runs on a node of skep that gets its image from the first node, from a registry there,
// or from one at its own loopback address without TLS.
func (b *bench) secondNode(ctx context.Context, dir string) error {
	s, first, second := b.ours, b.ours.hosts[0], b.ours.hosts[1]
	remote, err := s.startTLSRegistry(ctx, filepath.Join(dir, "tls"))
	if err != nil {
		return err
	}
	image, err := s.buildLarge(ctx, dir, "large")
	if err != nil {
		return err
	}
	for _, registry := range []string{remote, localRegistry} {
		if _, err := first.inside("sh", "-c", `"$0" tag large "$1" && "$0" push "$1"`, s.cli, registry+"/large"); err != nil {
			return err
		}
	}
	_, digest, _ := strings.Cut(image, "@")
	spec := service("large", 1)
	spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname==" + second.name}}
	ways, peer := []string{"", remote + "/", localRegistry + "/"}, &side{name: "registry"}
	for run := range 3 * b.m.runs { // a run is short, and varies by a fifth
		seconds := map[string]float64{}
		for i := range ways {
			way := ways[(run+i)%len(ways)]
			if seconds[way], err = s.runImage(ctx, spec, way+image, 1); err != nil {
				return err
			}
			if err := second.forget(ctx, digest); err != nil {
				return err
			}
		}
		for figure, way := range map[string]string{"deploy-second-node": ways[1], "deploy-second-node-loopback": ways[2]} {
			b.record(s, figure, "s", seconds[""])
			b.record(peer, figure, "s", seconds[way])
		}
	}
	return nil
}

// forget removes the large image from a host, and waits until its files are gone from the disk.
func (h *host) forget(ctx context.Context, digest string) error {
	return await(ctx, "the image removed", 100*time.Millisecond, func() (bool, error) {
		_ = h.call(ctx, "DELETE", "/images/"+digest, nil, nil) // it is refused while the task's container exists
		large, err := h.inside("sh", "-c", `sync; find "$0" -size +50M`, h.m.DataRoot())
		return large == "" && err == nil, nil
	})
}

// manyNodes counts how often the first of many nodes sends an image that all need.
func (b *bench) manyNodes(ctx context.Context, dir string) error {
	s := b.ours
	if err := s.create(ctx, sharingNodes); err != nil {
		return err
	}
	first := s.hosts[0]
	if err := errors.Join(first.load(ctx, filepath.Join(b.work, "image.tar")), s.swarm(ctx, 1)); err != nil {
		return err
	}
	image, err := s.buildLarge(ctx, dir, "large")
	if err != nil {
		return err
	}
	spec := service("large", 0)
	spec.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}}
	if _, err := s.runImage(ctx, spec, image, sharingNodes); err != nil {
		return err
	}
	text, err := first.inside("cat", "/sys/class/net/eth0/statistics/tx_bytes")
	if err != nil {
		return err
	}
	sent, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
	b.record(s, "deploy-first-holder-sends", "times", sent/sharedSize)
	return err
}
