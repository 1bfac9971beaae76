package agent

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/image"
)

// Engine is the part of *engine.Engine that Host uses.
type Engine interface {
	Create(ctx context.Context, req engine.CreateRequest) (container.CreateResponse, error)
	Inspect(ctx context.Context, ref string, size bool) (container.InspectResponse, error)
	Start(ctx context.Context, ref string) error
	Stop(ctx context.Context, ref string, opts engine.StopOptions) error
	Kill(ctx context.Context, ref, signal string) error
	Remove(ctx context.Context, ref string, opts engine.RemoveOptions) error
	Wait(ctx context.Context, ref string, cond container.WaitCondition) (<-chan engine.WaitResult, error)
	Gone(ref string) (<-chan struct{}, error)
	Halted(ref string) bool
}

// Images is the part of *image.Store that Host uses.
type Images interface {
	Resolve(ctx context.Context, ref string) (image.Image, error)
}

// Host implements Runtime with an engine and an image store.
type Host struct {
	Engine Engine
	Events *eventbus.Bus // the engine's
	Images Images
	// Fetch gets an image from another node or from its registry.
	Fetch func(ctx context.Context, ref string, auth *registry.AuthConfig, progress image.Progress) error
	// MakeRoom frees disk space and retries a function that has failed for lack of it. It may be nil.
	MakeRoom func(ctx context.Context, retry func() error) error
}

var _ Runtime = Host{}

// Image implements Runtime.
func (h Host) Image(ctx context.Context, ref string) (Image, error) {
	img, err := h.Images.Resolve(ctx, ref)
	if image.IsDiskFull(err) && h.MakeRoom != nil { // its layers had to be unpacked
		err = h.MakeRoom(ctx, func() (err error) {
			img, err = h.Images.Resolve(ctx, ref)
			return err
		})
	}

	c := img.Config.Config
	return Image{Entrypoint: c.Entrypoint, Cmd: c.Cmd, Env: c.Env, Labels: c.Labels, Volumes: c.Volumes, Shared: img.Shared}, err
}

// Pull implements Runtime.
func (h Host) Pull(ctx context.Context, ref string, auth *registry.AuthConfig, progress func(jsonstream.Message)) error {
	return h.Fetch(ctx, ref, auth, progress)
}

// Create implements Runtime.
func (h Host) Create(ctx context.Context, req engine.CreateRequest) (string, error) {
	resp, err := h.Engine.Create(ctx, req)
	return resp.ID, err
}

// Start implements Runtime.
func (h Host) Start(ctx context.Context, ref string) error { return h.Engine.Start(ctx, ref) }

// Stop implements Runtime.
func (h Host) Stop(ctx context.Context, ref string, timeout *int) error {
	return h.Engine.Stop(ctx, ref, engine.StopOptions{Timeout: timeout})
}

// Kill implements Runtime.
func (h Host) Kill(ctx context.Context, ref string) error { return h.Engine.Kill(ctx, ref, "") }

// Remove implements Runtime.
func (h Host) Remove(ctx context.Context, ref string) error {
	return h.Engine.Remove(ctx, ref, engine.RemoveOptions{Force: true, Volumes: true})
}

// Inspect implements Runtime.
func (h Host) Inspect(ctx context.Context, ref string) (Container, error) {
	in, err := h.Engine.Inspect(ctx, ref, false)
	if err != nil {
		return Container{}, err
	}
	c := Container{ID: in.ID, Mounts: in.Mounts}
	if in.Config != nil {
		c.Labels, c.StopSignal, c.Hostname = in.Config.Labels, in.Config.StopSignal, in.Config.Hostname
	}
	if s := in.State; s != nil {
		c.State, c.PID, c.ExitCode, c.Err, c.OOM = s.Status, s.Pid, s.ExitCode, s.Error, s.OOMKilled
		if s.Health != nil && s.Health.Status != container.NoHealthcheck {
			c.Health = s.Health.Status
			if log := s.Health.Log; len(log) > 0 {
				c.LastCheck = log[len(log)-1]
			}
		}
		c.Started, _ = time.Parse(time.RFC3339Nano, s.StartedAt)
	}
	c.Halted = !c.running() && h.Engine.Halted(in.ID)
	if in.HostConfig != nil {
		c.MemoryLimit = in.HostConfig.Memory
	}
	if in.NetworkSettings != nil {
		c.Ports = in.NetworkSettings.Ports
	}
	return c, nil
}

// Changed implements Runtime. It learns of the container's exit from Wait, and of health changes and manual
// restarts from the engine's events.
func (h Host) Changed(ctx context.Context, ref string, last Container) (Container, error) {
	ctx, cancel := context.WithCancel(ctx)
	since := time.Now()
	ended := make(chan struct{}) // closed when the listener has returned
	changed := make(chan struct{}, 1)
	// Events are needed only for a health check, or to see a restart after the process has exited.
	if last.Health == "" && !last.Gone {
		close(ended)
	} else {
		go func() {
			defer close(ended)
			h.events(ctx, last.ID, since, changed)
		}()
	}
	defer func() { cancel(); <-ended }()
	exit, err := h.Engine.Wait(ctx, ref, container.WaitConditionNotRunning)
	if err != nil {
		return Container{}, err
	}
	for {
		// Gone returns a channel that is closed when the container's process has exited. Call it before Inspect: if the
		// container is restarted in between, the last exit is only reported again.
		gone, err := h.Engine.Gone(ref)
		if err != nil {
			return Container{}, err
		}
		c, err := h.Inspect(ctx, ref)
		select {
		case <-gone:
			c.Gone, gone = true, nil // the process has exited; the nil channel makes the select below wait for the cleanup
		default:
		}
		if err != nil || !c.same(last) {
			return c, err
		}
		select {
		case <-gone:
		case <-exit:
			exit = nil
			if ctx.Err() != nil {
				return Container{}, context.Cause(ctx)
			}
		case <-changed:
		case <-ctx.Done():
			return Container{}, context.Cause(ctx)
		}
	}
}

// events signals seen for each event of a container after since, until ctx ends. It subscribes again after an error.
func (h Host) events(ctx context.Context, id string, since time.Time, seen chan<- struct{}) {
	filters := map[string]map[string]bool{"type": {string(events.ContainerEventType): true}, "container": {id: true}}
	for ctx.Err() == nil {
		err := h.Events.Listen(ctx, since, time.Time{}, filters, func(events.Message) error {
			select {
			case seen <- struct{}{}:
			default:
			}
			return nil
		})
		if err == nil {
			return
		}
	}
}
