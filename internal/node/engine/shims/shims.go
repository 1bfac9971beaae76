// Package shims manages the shim processes of one daemon: it starts them, reconnects to those of an earlier
// daemon, and chooses one for each new container. Several containers share a shim, which saves each a
// process start and most of its memory. Their number is limited, because a crash of the shim ends them. The
// package knows nothing about the containers. engine calls it.
package shims

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sort"
	"sync"
	"syscall"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"

	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/keylock"
)

// programFile has, in a shim's directory, the path of its program.
const programFile = "program"

// Config configures a Pool.
type Config struct {
	Dir       string // has a directory for each shim, with its socket: the path must be short
	Program   string
	Namespace string
	PerShim   int      // the number of containers that share a shim
	Env       []string // added to the daemon's environment, for the shims and the runc that they run
	// Timeout is how long a shim may take to answer. If zero, it is two minutes.
	Timeout time.Duration
	Log     *slog.Logger
}

// Pool has the shims of one daemon.
type Pool struct {
	cfg      Config
	starting keylock.Mutex // held while a shim is started, so that a burst of containers shares it

	mu    sync.Mutex
	shims map[string]*Shim
}

// Open connects to the shims of an earlier daemon, and removes the files of those that are gone. It makes no
// calls, since a shim that does not answer still has its containers.
func Open(ctx context.Context, cfg Config) (*Pool, error) {
	if cfg.Timeout == 0 {
		cfg.Timeout = defaultTimeout
	}
	p := &Pool{cfg: cfg, starting: keylock.NewMutex(), shims: map[string]*Shim{}}
	if err := os.MkdirAll(cfg.Dir, 0o711); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(cfg.Dir)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		s := p.newShim(entry.Name())
		program, _ := os.ReadFile(filepath.Join(cfg.Dir, s.Name, programFile)) // missing for early versions
		s.program = string(program)
		switch _, err := s.connect(ctx); {
		case errors.Is(err, errGone):
			cfg.Log.Info("shim has exited", "shim", s.Name)
			if err := os.RemoveAll(filepath.Join(cfg.Dir, s.Name)); err != nil {
				cfg.Log.Warn("cannot remove the files of a shim", "shim", s.Name, "err", err)
			}
		case err != nil:
			p.Disconnect()
			return nil, err
		default:
			p.shims[s.Name] = s
			s.unresponsive.Store(true) // until it answers
			go s.poll()
		}
	}
	return p, nil
}

// isOutdated reports whether a shim runs the program of another version. It keeps its containers and gets no new ones,
// which may need features that it does not have.
func (p *Pool) isOutdated(s *Shim) bool { return s.program != p.cfg.Program }

// Programs returns the paths of the programs that the shims run. The path of an early version is "".
func (p *Pool) Programs() (all []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.shims {
		all = append(all, s.program)
	}
	return all
}

// Adopt returns the shim with this name and adds a container of an earlier daemon to its count. Release
// removes it.
func (p *Pool) Adopt(name string) (*Shim, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, ok := p.shims[name]
	if ok {
		s.used++
	}
	return s, ok
}

// Take returns a shim for a new container. It starts one if the others are full.
func (p *Pool) Take(ctx context.Context) (*Shim, error) {
	if s := p.takeFullest(); s != nil {
		return s, nil
	}
	if err := p.starting.LockContext(ctx); err != nil {
		return nil, err
	}
	defer p.starting.Unlock()
	if s := p.takeFullest(); s != nil {
		return s, nil
	}
	s, err := p.start(ctx)
	if err != nil {
		return nil, fmt.Errorf("shim: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.shims[s.Name] = s
	s.used++
	return s, nil
}

// Warm starts a shim if the next Take would have to.
func (p *Pool) Warm(ctx context.Context) error {
	s, err := p.Take(ctx)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.used--
	return nil
}

// takeFullest returns the shim with the most containers that has room, and adds one to its count; nil if none has room.
// Filling the fullest lets the other shims become empty and exit.
func (p *Pool) takeFullest() *Shim {
	p.mu.Lock()
	defer p.mu.Unlock()
	var best *Shim
	for _, name := range p.names() {
		s := p.shims[name]
		if p.hasRoom(s) && (best == nil || s.used > best.used) {
			best = s
		}
	}
	if best != nil {
		best.used++
	}
	return best
}

// hasRoom reports whether a shim can get another container.
func (p *Pool) hasRoom(s *Shim) bool {
	return !closed(s.Gone) && !s.unresponsive.Load() && !p.isOutdated(s) && s.used < p.cfg.PerShim
}

func (p *Pool) names() []string {
	names := make([]string, 0, len(p.shims))
	for name := range p.shims {
		names = append(names, name)
	}
	sort.Strings(names)
	return names
}

// Release subtracts a container from a shim's count. An empty shim is shut down if it is gone or outdated, or if
// another one has room.
func (p *Pool) Release(ctx context.Context, s *Shim) {
	p.mu.Lock()
	s.used--
	shutDown := s.used == 0 && (closed(s.Gone) || p.isOutdated(s))
	if s.used == 0 {
		for _, other := range p.shims {
			shutDown = shutDown || other != s && p.hasRoom(other)
		}
	}
	if shutDown {
		delete(p.shims, s.Name)
	}
	p.mu.Unlock()
	if shutDown {
		p.shutdown(ctx, s)
	}
}

// exitTimeout is how long shutdown waits for the exit of a shim.
const exitTimeout = 5 * time.Second

// shutdown makes an empty shim exit. If the shim refuses, because it has a container after all, its socket
// stays, so that the next daemon finds it.
func (p *Pool) shutdown(ctx context.Context, s *Shim) {
	ctx, cancel := context.WithTimeout(ctx, exitTimeout)
	defer cancel()
	_, _ = s.Tasks.Shutdown(ctx, &taskapi.ShutdownRequest{Now: true}) // it may exit before it answers
	select {
	case <-s.Gone:
	case <-ctx.Done():
	}
	s.disconnect()
	if closed(s.Gone) {
		_ = os.RemoveAll(filepath.Join(p.cfg.Dir, s.Name)) // the next Open tries again
	}
}

// Close closes the connections, and shuts down empty shims.
func (p *Pool) Close(ctx context.Context) {
	var shutdowns sync.WaitGroup
	for _, s := range p.drain() {
		if s.used == 0 {
			shutdowns.Go(func() { p.shutdown(ctx, s) })
			continue
		}
		s.disconnect()
	}
	shutdowns.Wait()
}

// Disconnect closes the connections. Empty shims exit after a while.
func (p *Pool) Disconnect() {
	for _, s := range p.drain() {
		s.disconnect()
	}
}

// drain removes all shims from the pool and returns them.
func (p *Pool) drain() map[string]*Shim {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.shims
	p.shims = map[string]*Shim{}
	return all
}

// start starts a shim. It creates the shim's socket, so that it can connect at once.
func (p *Pool) start(ctx context.Context) (*Shim, error) {
	name := ident.New()[:6]
	dir := filepath.Join(p.cfg.Dir, name)
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return nil, err
	}
	s, err := p.spawn(ctx, name, dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return s, nil
}

// spawn starts a shim process, which gets its listening socket as file descriptor 3, and connects to it.
// After an error the caller removes dir.
func (p *Pool) spawn(ctx context.Context, name, dir string) (*Shim, error) {
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(dir, "s"), Net: "unix"})
	if err != nil {
		return nil, err
	}
	defer ln.Close()
	ln.SetUnlinkOnClose(false)
	sock, err := ln.File()
	if err != nil {
		return nil, err
	}
	defer sock.Close()
	if err := os.WriteFile(filepath.Join(dir, programFile), []byte(p.cfg.Program), 0o600); err != nil {
		return nil, err
	}
	out, err := os.OpenFile(filepath.Join(dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	cmd := exec.Command(p.cfg.Program, "-namespace", p.cfg.Namespace)
	cmd.Dir = dir
	cmd.Stdout, cmd.Stderr = out, out
	cmd.Env = append(os.Environ(), p.cfg.Env...)
	cmd.ExtraFiles = []*os.File{sock}
	// In its own session, the shim gets no signals from the daemon's terminal.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	// Close does not wait for this goroutine, since the shim outlives the daemon.
	go func() { _ = cmd.Wait() }()
	s := p.newShim(name)
	s.program = p.cfg.Program
	if _, err := s.connect(ctx); err != nil {
		return nil, errors.Join(err, cmd.Process.Kill())
	}
	return s, nil
}
