package plugin

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/image"
)

// StopTimeout is how long a plugin has between SIGTERM and SIGKILL.
const StopTimeout = 10 * time.Second

// containers has the engine that runs plugins. It is opened on first use, so a host without plugins pays nothing for it.
type containers struct {
	cfg engine.Config

	opening keylock.Mutex // guards the fields below
	opened  *engine.Engine
	closed  bool
}

func newContainers(cfg Config) *containers {
	e := cfg.Engine
	e.DataRoot, e.ExecRoot = filepath.Join(cfg.Dir, "engine"), cfg.RunDir
	e.Images, e.Secondary, e.Health, e.Log = rootFileSystems{}, true, cfg.Health, cfg.Log
	e.Defaults.StopTimeout = new(int(StopTimeout / time.Second))
	return &containers{cfg: e, opening: keylock.NewMutex()}
}

var errClosed = errs.Unavailablef("the daemon is shutting down")

// engine returns the engine, and opens it on the first call.
func (c *containers) engine(ctx context.Context) (_ *engine.Engine, err error) {
	c.opening.Lock()
	defer c.opening.Unlock()
	switch {
	case c.closed:
		return nil, errClosed
	case c.opened == nil:
		if err = os.MkdirAll(c.cfg.ExecRoot, 0o700); err == nil {
			c.opened, err = engine.New(context.WithoutCancel(ctx), c.cfg)
		}
	}
	return c.opened, err
}

// ifAnyContainers calls do with the engine, unless that has no containers. It is no error if do does not find its
// container.
func (c *containers) ifAnyContainers(ctx context.Context, do func(*engine.Engine) error) error {
	if entries, _ := os.ReadDir(filepath.Join(c.cfg.DataRoot, "containers")); len(entries) == 0 {
		return nil
	}
	e, err := c.engine(ctx)
	if err != nil {
		return err
	}
	if err := do(e); !errdefs.IsNotFound(err) {
		return err
	}
	return nil
}

func (c *containers) close() error {
	c.opening.Lock()
	defer c.opening.Unlock()
	if c.closed = true; c.opened == nil {
		return nil
	}
	return c.opened.Close()
}

func (c *containers) halt() {
	c.opening.Lock()
	defer c.opening.Unlock()
	if c.opened != nil {
		c.opened.Halt(StopTimeout)
	}
}

// define creates a container, or gives an existing one new options and keeps the files that the plugin has written. If
// the plugin was upgraded, the container is replaced.
func (c *containers) define(ctx context.Context, name string, req container.CreateRequest) error {
	e, err := c.engine(ctx)
	if err != nil {
		return err
	}
	if old, err := e.Inspect(ctx, name, false); err == nil && old.Image == req.Config.Image {
		return engine.Redefine(ctx, e, name, req)
	}
	if err := c.remove(ctx, name); err != nil {
		return err
	}
	_, err = e.Create(ctx, engine.CreateRequest{Name: name, Request: req})
	return err
}

func (c *containers) stop(ctx context.Context, name string) error {
	return c.ifAnyContainers(ctx, func(e *engine.Engine) error { return e.Stop(ctx, name, engine.StopOptions{}) })
}

func (c *containers) remove(ctx context.Context, name string) error {
	return c.ifAnyContainers(ctx, func(e *engine.Engine) error { return e.Remove(ctx, name, engine.RemoveOptions{Force: true}) })
}

// sweep removes the containers whose names are not keys of enabled, and kills those whose value is false.
func (c *containers) sweep(ctx context.Context, enabled map[string]bool) error {
	return c.ifAnyContainers(ctx, func(e *engine.Engine) error {
		all, err := e.List(ctx, engine.ListOptions{All: true})
		for _, ctr := range all {
			switch isEnabled, known := enabled[ctr.Names[0][1:]]; { // without the name's leading slash
			case !known:
				err = errors.Join(err, c.remove(ctx, ctr.ID))
			case !isEnabled:
				err = errors.Join(err, e.Stop(ctx, ctr.ID, engine.StopOptions{Timeout: new(0)}))
			}
		}
		return err
	})
}

// rootFileSystems implements engine.Images. The image of a plugin is the id of its files, and has no configuration.
type rootFileSystems struct{}

func (rootFileSystems) ID(_ context.Context, ref string) (string, error) { return ref, nil }

func (rootFileSystems) Descendants(_ context.Context, ref string) ([]string, error) {
	return []string{ref}, nil
}

func (rootFileSystems) ResolveFor(_ context.Context, ref string, _ *ocispec.Platform) (image.Image, error) {
	return image.Image{ID: ref, Name: ref, ChainID: ref}, nil
}

func (rootFileSystems) Commit(context.Context, image.CommitRequest) (string, error) {
	return "", errors.ErrUnsupported
}
