package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// changedFolder is a project whose service mounts a folder on a worker.
type changedFolder struct {
	*bench
	name    string // of the stack, and the prefix of its figures
	dir     string
	git     bool
	version int
	proxy   *countingProxy
}

// changes measures a deploy with one changed file in folders of three sizes, read-only and writable, by hand and from git.
// CASES selects some of them, as in CASES="5000-ro-hand 50000-rw-git".
func changes(ctx context.Context, b *bench) error {
	selected := strings.Fields(os.Getenv("CASES"))
	for _, how := range []string{"hand", "git"} {
		for _, mode := range []string{"ro", "rw"} {
			for _, size := range []string{"5000", "50000", "1gb"} {
				name := size + "-" + mode + "-" + how
				if len(selected) > 0 && !slices.Contains(selected, name) {
					continue
				}

				if err := measureChanges(ctx, b, size, mode, how); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
			}
		}
	}

	return nil
}

// setUpChanges starts a manager and a worker. They do not see root/hand, and the manager serves the repositories in root/git.
func setUpChanges(ctx context.Context, b *bench, root string) (*countingProxy, error) {
	s := b.ours
	if err := cmp.Or(os.Mkdir(root+"/hand", 0o755), os.Mkdir(root+"/git", 0o755), s.create(ctx, 2)); err != nil {
		return nil, err
	}
	for _, h := range s.hosts {
		if err := h.load(ctx, filepath.Join(b.work, "image.tar")); err != nil {
			return nil, err
		}
	}
	if err := s.projectSwarm(ctx, root+"/hand"); err != nil {
		return nil, err
	}

	manager := s.hosts[0]
	_, err := manager.inside("sh", "-c", `setsid git daemon --listen="$0" --export-all --base-path="$1" >/dev/null 2>&1 &`,
		manager.addr, root+"/git")
	if err != nil {
		return nil, err
	}

	return newCountingProxy(filepath.Join(root, "proxy.sock"), manager.m.Socket())
}

// measureChanges measures one case in a new swarm, since a deploy also reads what other stacks have stored.
func measureChanges(ctx context.Context, b *bench, size, mode, how string) (err error) {
	root, err := os.MkdirTemp("", "skep-bench-changes-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.ours.clear(), os.RemoveAll(root)) }()

	proxy, err := setUpChanges(ctx, b, root)
	if err != nil {
		return err
	}
	defer proxy.listener.Close()

	name := size + "-" + mode + "-" + how
	c := &changedFolder{bench: b, name: name, dir: filepath.Join(root, how, name), git: how == "git", proxy: proxy}
	if err := c.create(ctx, size, mode); err != nil {
		return err
	}

	// The first change is a figure of its own: the client has no checksums yet, and a writable folder may get a second tree.
	for run := range c.m.runs + 1 {
		prefix := c.name
		if run == 0 {
			prefix += "-first"
		}
		if err := c.change(ctx, prefix); err != nil {
			return err
		}
	}

	return nil
}

// create writes the project and deploys it.
func (c *changedFolder) create(ctx context.Context, size, mode string) error {
	files := 5000
	if size == "50000" {
		files = 50_000
	}
	for i := range files {
		if err := write(filepath.Join(c.dir, "site", fmt.Sprint(i/1000), fmt.Sprint(i/20)), fmt.Sprint(i, ".js"), fmt.Sprintf("%100d", i)); err != nil {
			return err
		}
	}
	if size == "1gb" {
		if err := writeRandomFile(filepath.Join(c.dir, "site", "video"), 1e9); err != nil {
			return err
		}
	}

	const project = `services: {web: {image: %q, stop_signal: SIGKILL, restart: always, volumes: ["./site:/site:%s"],
  deploy: {placement: {constraints: [node.role==worker]}}}}`
	if err := write(c.dir, "compose.yaml", fmt.Sprintf(project, imageName, mode)); err != nil {
		return err
	}

	if !c.git {
		return c.deploy(ctx)
	}

	err := c.shell(ctx, `git init -q -b main; git config user.name bench; git config user.email bench@example.com
		git config core.compression 0; git config core.bigFileThreshold 10m; git config gc.auto 0
		git add .; git commit -qm first; git repack -adq`)
	if err != nil {
		return err
	}
	if _, err := c.cli(ctx, "stack", "seal", c.name, "--image", imageName); err != nil {
		return err
	}
	_, err = c.cli(ctx, "stack", "follow", c.name, "git://"+c.ours.hosts[0].addr+"/"+c.name)
	return err
}

func writeRandomFile(name string, size int64) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, rand.Reader, size)
	return errors.Join(err, f.Close())
}

func (c *changedFolder) shell(ctx context.Context, script string) error {
	_, err := c.ours.run(ctx, "sh", "-ec", `cd "$0"; `+script, c.dir)
	return err
}

// cli runs the client through the proxy, with a cache directory that goes with the project.
func (c *changedFolder) cli(ctx context.Context, args ...string) (string, error) {
	command := []string{"XDG_CACHE_HOME=" + filepath.Join(c.dir, ".cache"), c.ours.cli, "-H", "unix://" + c.proxy.listener.Addr().String()}
	return c.ours.run(ctx, "env", append(command, args...)...)
}

// deploy returns when the stack serves the project's present version.
func (c *changedFolder) deploy(ctx context.Context) error {
	args := []string{"stack", "deploy", "--resolve-image", "never", "-c", filepath.Join(c.dir, "compose.yaml"), c.name}
	if c.git {
		args = []string{"stack", "redeploy", c.name}
	}
	_, err := c.cli(ctx, args...)
	return err
}

// change changes one file, and records what its deploy costs.
func (c *changedFolder) change(ctx context.Context, prefix string) error {
	c.version++
	if err := write(filepath.Join(c.dir, "site", "0", "0"), "1.js", fmt.Sprintf("%100s", fmt.Sprint("version ", c.version))); err != nil {
		return err
	}
	if c.git {
		if err := c.shell(ctx, "git commit -qam change"); err != nil {
			return err
		}
	}
	if err := c.waitIdle(ctx); err != nil {
		return err
	}

	disksBefore, err := c.disks()
	if err != nil {
		return err
	}
	before, err := c.counters()
	if err != nil {
		return err
	}

	began := time.Now()
	if err := c.deploy(ctx); err != nil {
		return err
	}
	c.record(c.ours, prefix+"-time", "s", time.Since(began).Seconds())

	after, err := c.counters()
	if err != nil {
		return err
	}
	disksAfter, err := c.disks()
	if err != nil {
		return err
	}

	before, after = append(before, disksBefore...), append(after, disksAfter...)
	for i, now := range after {
		c.record(c.ours, prefix+"-"+now.name, now.unit, now.value-before[i].value)
	}

	return nil
}

// reading is the value of a counter.
type reading struct {
	name, unit string
	value      float64
}

// counters returns the CPU times and the bytes that have been sent.
func (c *changedFolder) counters() ([]reading, error) {
	manager, worker := c.ours.hosts[0], c.ours.hosts[1]

	var children syscall.Rusage
	childrenErr := syscall.Getrusage(syscall.RUSAGE_CHILDREN, &children)
	managerCPU, managerErr := manager.cpu()
	workerCPU, workerErr := worker.cpu()
	text, readErr := worker.inside("cat", "/sys/class/net/eth0/statistics/rx_bytes")
	received, parseErr := strconv.ParseFloat(text, 64)

	return []reading{
		{"cpu-client", "s", float64(children.Utime.Nano()+children.Stime.Nano()) / 1e9},
		{"cpu-manager", "s", managerCPU},
		{"cpu-worker", "s", workerCPU},
		{"client-traffic", "kB", float64(c.proxy.bytes.Load()) / 1e3},
		{"to-worker", "kB", received / 1e3},
	}, errors.Join(childrenErr, managerErr, workerErr, readErr, parseErr)
}

// disks returns what the data roots of the manager and the worker take.
func (c *changedFolder) disks() ([]reading, error) {
	var all []reading
	for i, name := range []string{"disk-manager", "disk-worker"} {
		// du fails if a file vanishes meanwhile, and still prints the sum.
		text, err := c.ours.run(context.Background(), "sh", "-c", `du -sxk "$0" 2>/dev/null | cut -f1`, c.ours.hosts[i].m.DataRoot())
		if err != nil {
			return nil, err
		}
		kiB, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return nil, err
		}
		all = append(all, reading{name, "kB", kiB * 1.024})
	}
	return all, nil
}

// countingProxy forwards the connections to a socket, and counts their bytes in both directions.
type countingProxy struct {
	listener net.Listener
	bytes    atomic.Int64
}

func newCountingProxy(socket, to string) (*countingProxy, error) {
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return nil, err
	}

	p := &countingProxy{listener: listener}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go p.forward(conn, to)
		}
	}()

	return p, nil
}

func (p *countingProxy) forward(client net.Conn, to string) {
	defer client.Close()
	server, err := net.Dial("unix", to)
	if err != nil {
		return
	}

	// An error ends the connection, which the client reports.
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, io.TeeReader(client, p))
	}()
	_, _ = io.Copy(client, io.TeeReader(server, p))
}

func (p *countingProxy) Write(b []byte) (int, error) {
	p.bytes.Add(int64(len(b)))
	return len(b), nil
}
