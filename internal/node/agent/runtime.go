package agent

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/node/engine"
)

// Runtime is the part of the container engine and the image store that the agent uses. A ref is a container's
// name or ID. An unknown image or container is errdefs.ErrNotFound. The agent retries after
// errdefs.ErrUnavailable; other errors fail the task.
type Runtime interface {
	// Image returns an image that is present on this host.
	Image(ctx context.Context, ref string) (Image, error)
	// Pull fetches an image from another node or from its registry, with the credentials if there are any.
	Pull(ctx context.Context, ref string, auth *registry.AuthConfig, progress func(jsonstream.Message)) error
	// Create creates a container. If the name is in use, it returns errdefs.ErrConflict.
	Create(ctx context.Context, req engine.CreateRequest) (id string, err error)
	Inspect(ctx context.Context, ref string) (Container, error)
	// Start starts a container. It does nothing if the container is running.
	Start(ctx context.Context, ref string) error
	// Stop stops a container and waits until it has exited. timeout is in seconds; if it is nil, the
	// container's own is used. Stop does nothing if the container is not running.
	Stop(ctx context.Context, ref string, timeout *int) error
	// Kill sends KILL, also while Stop waits. If the container is not running, it returns errdefs.ErrConflict.
	Kill(ctx context.Context, ref string) error
	// Remove removes a container, even a running one, and its anonymous volumes.
	Remove(ctx context.Context, ref string) error
	// Changed waits until the container's state, health or process differs from last, and returns it.
	Changed(ctx context.Context, ref string, last Container) (Container, error)
}

// Image is the part of an image's configuration that the agent uses.
type Image struct {
	Entrypoint, Cmd []string

	Env     []string
	Labels  map[string]string
	Volumes map[string]struct{}
	Shared  bool // the image's name has come from another node, where it may mean another image by now
}

// Container is the part of a container's state that the agent uses.
type Container struct {
	ID       string
	Labels   map[string]string
	Hostname string
	State    container.ContainerState
	// Gone means that the process has exited, but the cleanup is not finished and State is not updated yet.
	// Only Changed sets it.
	Gone bool
	// Health is empty without a health check.
	Health    container.HealthStatus
	LastCheck *container.HealthcheckResult // nil before the first health check
	Started   time.Time
	PID       int
	ExitCode  int
	Err       string // why it could not be started, or how it was lost
	OOM       bool   // the OOM killer has killed one of its processes
	// Halted means that the host's shutdown has stopped the container, or came before its start.
	Halted bool
	// MemoryLimit is in bytes. Zero means no limit.
	MemoryLimit int64
	Ports       network.PortMap // the actual bindings
	Mounts      []container.MountPoint
	StopSignal  string // empty for SIGTERM
}

// running reports whether the container has been started and has not ended.
func (c Container) running() bool {
	switch c.State {
	case container.StateRunning, container.StatePaused, container.StateRestarting:
		return true
	}
	return false
}

// serving reports whether requests may be sent to the container.
func (c Container) serving() bool {
	return c.running() && !c.Gone && (c.Health == "" || c.Health == container.Healthy)
}

// same reports whether c equals last in the fields that Changed watches.
func (c Container) same(last Container) bool {
	return c.running() == last.running() && c.Health == last.Health && c.Gone == last.Gone && (!c.running() || c.PID == last.PID)
}
