// Package build builds images from Dockerfiles with BuildKit, which runs in the daemon's process and
// uses its containerd, and manages the build cache. BuildKit is started by the first build. The images
// are stored by package image. httpapi calls it.
package build

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/network"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Images is the part of the image store that builds need.
type Images interface {
	// Names returns the store of image names.
	Names() images.Store
	// Hosts returns the addresses of a registry, without credentials.
	Hosts(registry string) ([]docker.RegistryHost, error)
	// ShortID returns the short id of a local image, or "".
	ShortID(ctx context.Context, ref string) string
	// Triggers returns the number of ONBUILD instructions of a local image.
	Triggers(ctx context.Context, ref string) int
	// PublishCreated publishes the creation of an image.
	PublishCreated(id string)
	// SetParent records the parent of an image.
	SetParent(ctx context.Context, id string) error
}

// BaseImages gets the base images of a sealed stack. image.Sealed implements it.
type BaseImages interface {
	Base(ctx context.Context, ref string, platform ocispec.Platform, auth *registry.AuthConfig, pull bool) (_ digest.Digest, config []byte, err error)
}

// Networks is the part of the network manager that builds need. Leave is idempotent.
type Networks interface {
	Join(ctx context.Context, req network.SandboxRequest) (*network.Sandbox, error)
	Leave(ctx context.Context, containerID string) error
	// HostGateway returns the addresses under which containers find the host.
	HostGateway() ([]string, error)
}

// Config configures a Builder. All fields but Log, FetchBase, Keep, MakeRoom and PrivateCgroups must be set.
type Config struct {
	// Root is the directory of the build cache and of running builds.
	Root                                 string
	Client                               *containerd.Client
	Namespace, Snapshotter, CgroupParent string
	Host                                 *hostinfo.Host
	// MakeRoom frees disk space before a step, if the disk is short.
	MakeRoom func(context.Context)
	// Runc is the path of the program that runs containers.
	Runc string
	// AppArmor returns the profile of a container's processes, "" for none.
	AppArmor func() (string, error)
	Images   Images
	Networks Networks
	// FetchBase gets a base image of a deploy from another node, if no registry has it.
	FetchBase func(ctx context.Context, ref string) error
	// IsSwarmImage reports whether a name stands for an image that was built or loaded in the swarm, and so has nothing
	// to pull. It must be set if FetchBase is.
	IsSwarmImage func(ctx context.Context, ref string) bool
	// SealedBase returns the images that a sealed stack may build on.
	SealedBase func(nodeapi.ImageRights) BaseImages
	// SealedCgroup returns the cgroup of a sealed stack. The error is errdefs.ErrConflict if the node lacks the seal.
	SealedCgroup func(stack string) (parent string, release func(), err error)
	// Keep creates the container that a classic build leaves behind for a RUN instruction. If it
	// is nil, builds leave none.
	Keep func(context.Context, StepContainer) error
	// Network is the default network of RUN, or "none".
	Network string
	// PrivateCgroups gives RUN its own cgroup namespace also with cgroup v1.
	PrivateCgroups bool
	Log            *slog.Logger
}

// Builder builds for one daemon.
type Builder struct {
	cfg      Config
	jobs     jobs
	contexts contexts
	reported reportedSteps

	mu     sync.Mutex
	kit    *kit // nil until it is needed
	closed bool
}

// New returns a Builder and removes what was left by builds that ended with an earlier daemon. If
// something cannot be removed, the next daemon tries again.
func New(cfg Config) *Builder {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	b := &Builder{cfg: cfg}
	if err := b.sweep(); err != nil {
		b.cfg.Log.Warn("cannot remove the leftovers of earlier builds", "err", err)
	}
	return b
}

var errClosed = errors.New("the daemon is shutting down")

// open returns BuildKit and starts it if necessary.
func (b *Builder) open() (*kit, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil, errClosed
	}
	if b.kit != nil {
		return b.kit, nil
	}
	k, err := newKit(b.cfg)
	if err != nil {
		return nil, fmt.Errorf("BuildKit: %w", err)
	}
	b.kit = k
	b.reported.load(filepath.Join(b.cfg.Root, reportedFile))
	return k, nil
}

// openIfCached is open for callers that only read or prune the cache. If there is no cache, it returns nil and does not
// start BuildKit.
func (b *Builder) openIfCached() (*kit, error) {
	if _, err := os.Stat(filepath.Join(b.cfg.Root, cacheFile)); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return b.open()
}

// Close cancels all builds and closes the cache.
func (b *Builder) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	if b.kit == nil {
		return nil
	}
	return errors.Join(b.kit.close(), b.reported.save(filepath.Join(b.cfg.Root, reportedFile)))
}
