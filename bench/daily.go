package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"
)

// This file measures everyday commands: builds, copies, pulls, logs, lists and stacks. Each is timed from
// start to exit, including the client.

// timeCommand times a client command against the first host of a side, and discards its output.
func (b *bench) timeCommand(ctx context.Context, s *side, name string, args ...string) error {
	m, err := s.meter()
	if err != nil {
		return err
	}
	args = append([]string{"-c", `exec "$0" "$@" >/dev/null`, s.cli, "-H", "unix://" + s.hosts[0].m.Socket()}, args...)
	if _, err := s.run(ctx, "sh", args...); err != nil {
		return err
	}
	wall := m.wall()
	cpu, err := m.used()
	if err != nil {
		return err
	}
	b.record(s, name, "s", wall)
	b.record(s, name+"-cpu", "CPU s", cpu)
	return nil
}

// builds runs the same builds on both sides' BuildKit. Each run has its own files, so that the cache need not
// be pruned: pruning continues in the background and would be measured.
func builds(ctx context.Context, b *bench) error {
	if err := b.hosts(ctx, 1); err != nil {
		return err
	}
	if err := b.linkBuildx(); err != nil {
		return err
	}
	dir := filepath.Join(b.work, "context")
	defer os.RemoveAll(dir)
	return b.each(ctx, func(run int, s *side) error {
		few, many := filepath.Join(dir, "few"+strconv.Itoa(run)), filepath.Join(dir, "many"+strconv.Itoa(run))
		if err := writeContexts(few, many, run); err != nil {
			return err
		}
		unix.Sync() // otherwise the next fsync waits for 10,000 new files
		for _, c := range []struct{ name, dir string }{
			{"build-cold", few}, {"build-cached", few}, {"build-10k-files", many}, {"build-10k-files-again", many},
		} {
			if err := b.timeCommand(ctx, s, c.name, "build", "-q", "-t", "built", c.dir); err != nil {
				return err
			}
		}
		return nil
	})
}

// writeContexts writes the build contexts of a run, unless they exist.
func writeContexts(few, many string, run int) error {
	if _, err := os.Stat(many); err == nil {
		return nil
	}
	steps := fmt.Sprintf("FROM %s\nCOPY app /app\nRUN sleep 0\nRUN echo one >/one\nRUN echo two >/two\nCMD [\"sh\", \"/app\"]\n", imageName)
	if err := errors.Join(write(few, "Dockerfile", steps), write(few, "app", fmt.Sprintf("echo hello %d\n", run)),
		write(many, "Dockerfile", "FROM "+imageName+"\nCOPY . /src\n")); err != nil {
		return err
	}
	for i := range 10_000 {
		if err := write(filepath.Join(many, strconv.Itoa(i/100)), strconv.Itoa(i), strings.Repeat(strconv.Itoa(run*10_000+i), 50)); err != nil {
			return err
		}
	}
	return nil
}

// copies measures copying a gigabyte into a container and out of it, and an exec.
func copies(ctx context.Context, b *bench) error {
	if err := b.hosts(ctx, 1); err != nil {
		return err
	}
	dir := filepath.Join(b.work, "copies")
	defer os.RemoveAll(dir)
	if err := write(dir, "in", string(bytes.Repeat(noise(1<<20), 1000))); err != nil {
		return err
	}
	return b.each(ctx, func(_ int, s *side) error {
		h := s.hosts[0]
		id, err := h.runContainer(ctx, "none", "sleep", "3600")
		if err != nil {
			return err
		}
		if err := b.timeCommand(ctx, s, "cp-1GB-in", "cp", filepath.Join(dir, "in"), id+":/in"); err != nil {
			return err
		}
		if err := b.timeCommand(ctx, s, "cp-1GB-out", "cp", id+":/in", filepath.Join(dir, "out")); err != nil {
			return err
		}
		for range 5 {
			if err := b.timeCommand(ctx, s, "exec", "exec", id, "true"); err != nil {
				return err
			}
		}
		return errors.Join(os.Remove(filepath.Join(dir, "out")), h.call(ctx, "DELETE", "/containers/"+id+"?force=1", nil, nil))
	})
}

// logs measures how long a container takes to write 1 GB of logs, and a client to read them.
func logs(ctx context.Context, b *bench) error {
	if err := b.hosts(ctx, 1); err != nil {
		return err
	}
	return b.each(ctx, func(_ int, s *side) error {
		h := s.hosts[0]
		writing, err := s.meter()
		if err != nil {
			return err
		}
		line := strings.Repeat("a line of a log, ", 6)
		// By default skep keeps only the last 30 MB, and would have less to read than Docker.
		keepAll := map[string]any{"Type": "json-file", "Config": map[string]string{"max-size": "10g"}}
		id, err := h.runWith(ctx, map[string]any{"NetworkMode": "none", "LogConfig": keepAll},
			"sh", "-c", "busybox yes '"+line+"' | busybox head -c 1000000000")
		if err != nil {
			return err
		}
		if _, err := s.runCLI(ctx, h, "wait", id); err != nil {
			return err
		}
		b.record(s, "log-1GB-written", "s", writing.wall())
		if err := b.timeCommand(ctx, s, "logs-1GB", "logs", id); err != nil {
			return err
		}
		return h.call(ctx, "DELETE", "/containers/"+id+"?force=1", nil, nil)
	})
}

// lists measures listing 500 containers and 500 images.
func lists(ctx context.Context, b *bench) error {
	if err := b.hosts(ctx, 1); err != nil {
		return err
	}
	for _, s := range b.sides() {
		for i := range 500 {
			var layer bytes.Buffer
			w := tar.NewWriter(&layer)
			if err := errors.Join(w.WriteHeader(&tar.Header{Name: strconv.Itoa(i), Mode: 0o644}), w.Close()); err != nil {
				return err
			}
			if err := s.hosts[0].send(ctx, "POST", fmt.Sprintf("/images/create?fromSrc=-&repo=one&tag=%d", i), "application/x-tar", &layer, &struct{}{}); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			if err := s.hosts[0].call(ctx, "POST", "/containers/create", map[string]any{"Image": imageName}, nil); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	return b.each(ctx, func(_ int, s *side) error {
		for _, c := range []struct{ name, line string }{{"ps-500", "ps -a"}, {"image-ls-500", "image ls"}} {
			if err := b.timeCommand(ctx, s, c.name, strings.Fields(c.line)...); err != nil {
				return err
			}
		}
		return nil
	})
}

// stacks deploys ten services and waits until each has its task running.
func stacks(ctx context.Context, b *bench) error {
	if err := b.swarms(ctx, 1, 1); err != nil {
		return err
	}
	dir := filepath.Join(b.work, "stack")
	defer os.RemoveAll(dir)
	file := "version: '3.8'\nservices:\n"
	for i := range 10 {
		file += fmt.Sprintf("  s%d:\n    image: %s\n", i, imageName)
	}
	if err := write(dir, "compose.yml", file); err != nil {
		return err
	}
	return b.each(ctx, func(run int, s *side) error {
		h := s.hosts[0]
		m, err := s.meter()
		if err != nil {
			return err
		}
		deploy := []string{"stack", "deploy", "--resolve-image", "never", "-c", filepath.Join(dir, "compose.yml")}
		if s.daemon == "" {
			deploy = append(deploy, "--detach") // Docker's client does not wait for the stack either
		}
		if _, err := s.runCLI(ctx, h, append(deploy, "app")...); err != nil {
			return err
		}
		err = await(ctx, "ten services running", 20*time.Millisecond, func() (bool, error) {
			var all []swarm.Service
			if err := h.call(ctx, "GET", "/services?status=true", nil, &all); err != nil {
				return false, err
			}
			n := 0
			for _, service := range all {
				if service.ServiceStatus != nil && service.ServiceStatus.RunningTasks == 1 {
					n++
				}
			}
			return n == 10, nil
		})
		if err != nil {
			return err
		}
		b.record(s, "stack-10-services", "s", m.wall())
		cpu, err := m.used()
		if err != nil {
			return err
		}
		b.record(s, "stack-10-services-cpu", "CPU s", cpu)
		if _, err := s.runCLI(ctx, h, "stack", "rm", "app"); err != nil {
			return err
		}
		return s.waitContainers(ctx, 0)
	})
}

// pulls pulls an image of four layers, 200 MB in all, from a registry on the host.
func pulls(ctx context.Context, b *bench) error {
	if err := b.hosts(ctx, 1); err != nil {
		return err
	}
	dir := filepath.Join(b.work, "registry")
	defer os.RemoveAll(dir)
	for _, s := range b.sides() {
		go s.hosts[0].inside(filepath.Join(b.work, "inside"), "registry", dir) // ends with the host
	}
	return b.each(ctx, func(_ int, s *side) error {
		if err := bigImage(dir); err != nil { // a new one: an engine may still have the layers of the last run
			return err
		}
		unix.Sync()
		h := s.hosts[0]
		err := await(ctx, "the registry", 20*time.Millisecond, func() (bool, error) {
			_, err := h.inside(filepath.Join(b.work, "inside"), "check", "5000")
			return err == nil, nil
		})
		if err != nil {
			return err
		}
		if err := b.timeCommand(ctx, s, "pull-200MB", "pull", "-q", "127.0.0.1:5000/big:1"); err != nil {
			return err
		}
		return h.call(ctx, "DELETE", "/images/127.0.0.1:5000/big:1?force=1", nil, nil)
	})
}

// bigImage writes an image's blobs by their digests, and its manifest as `manifest`.
func bigImage(dir string) error {
	const layers, files = 4, 100 // each file has 512 KiB and compresses to half of that
	type descriptor struct {
		MediaType string `json:"mediaType"`
		Size      int    `json:"size"`
		Digest    string `json:"digest"`
	}
	add := func(kind string, content []byte) (descriptor, error) {
		d := descriptor{"application/vnd.docker." + kind, len(content), fmt.Sprintf("sha256:%x", sha256.Sum256(content))}
		return d, write(dir, d.Digest, string(content))
	}
	var packed []descriptor
	var ids []string
	for l := range layers {
		var plain, small bytes.Buffer
		w := tar.NewWriter(&plain)
		for i := range files {
			content := noise(512) // repeated below, so that it compresses well
			content = append(noise(256<<10), bytes.Repeat(content, 512)...)
			if err := w.WriteHeader(&tar.Header{Name: fmt.Sprintf("l%d/f%d", l, i), Mode: 0o644, Size: int64(len(content))}); err != nil {
				return err
			}
			if _, err := w.Write(content); err != nil {
				return err
			}
		}
		if err := w.Close(); err != nil {
			return err
		}
		ids = append(ids, fmt.Sprintf("sha256:%x", sha256.Sum256(plain.Bytes())))
		z := gzip.NewWriter(&small)
		if _, err := z.Write(plain.Bytes()); err != nil {
			return err
		}
		if err := z.Close(); err != nil {
			return err
		}
		d, err := add("image.rootfs.diff.tar.gzip", small.Bytes())
		if err != nil {
			return err
		}
		packed = append(packed, d)
	}
	config, err := json.Marshal(map[string]any{"architecture": runtime.GOARCH, "os": "linux", "config": map[string]any{}, "rootfs": map[string]any{"type": "layers", "diff_ids": ids}})
	if err != nil {
		return err
	}
	c, err := add("container.image.v1+json", config)
	if err != nil {
		return err
	}
	manifest, err := json.Marshal(map[string]any{"schemaVersion": 2, "mediaType": "application/vnd.docker.distribution.manifest.v2+json", "config": c, "layers": packed})
	if err != nil {
		return err
	}
	return write(dir, "manifest", string(manifest))
}

// noise returns bytes that do not compress.
func noise(n int) []byte {
	b := make([]byte, n)
	for i := 0; i+8 <= n; i += 8 {
		v := rand.Uint64()
		for j := range 8 {
			b[i+j] = byte(v >> (8 * j))
		}
	}
	return b
}

func write(dir, name, content string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644)
}

// linkBuildx puts Docker's builder into the configuration of its command line, which looks for it there.
func (b *bench) linkBuildx() error {
	return b.linkPlugin(filepath.Join(b.work, "peer", "bin", "docker-buildx"))
}

// linkPlugin does the same for any plugin.
func (b *bench) linkPlugin(program string) error {
	if b.peer == nil || b.peer.daemon == "" {
		return nil
	}
	link := filepath.Join(b.peer.root, "config", "cli-plugins", filepath.Base(program))
	return errors.Join(os.MkdirAll(filepath.Dir(link), 0o755), os.RemoveAll(link), os.Symlink(program, link))
}
