package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/node/engine/endpoints"
	"github.com/skep-dev/skep/internal/node/engine/layers"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/engine/storage"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/telemetry/counters"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Images is the image store. An unknown image is errdefs.ErrNotFound.
type Images interface {
	// ID returns the id of the image that ref means.
	ID(ctx context.Context, ref string) (string, error)
	// Descendants returns the ids of that image and of all images that were built from it.
	Descendants(ctx context.Context, ref string) ([]string, error)
	// ResolveFor returns the image for a platform. If that is nil, the host's is used.
	ResolveFor(ctx context.Context, ref string, platform *ocispec.Platform) (image.Image, error)
	// Commit creates an image from a container's changes.
	Commit(ctx context.Context, req image.CommitRequest) (id string, err error)
}

// Config configures an Engine. All its files are below DataRoot and ExecRoot, so that several
// daemons can run on one host.
type Config struct {
	// DataRoot has what is kept after a reboot: records, logs and layers.
	DataRoot string
	// ExecRoot has what is not kept: sockets and bundles. Its path has to be short, because
	// the paths of sockets are limited.
	ExecRoot string
	// CgroupParent is the parent of containers' cgroups. If empty, "/skep" is used.
	CgroupParent string
	// Namespace is containerd's. If empty, "skep" is used.
	Namespace string
	// Containerd is the socket of an existing containerd that keeps images and layers. If
	// empty, one in this process does.
	Containerd string
	// Records are the records below DataRoot, for a caller that reads them too. If nil, New
	// opens them.
	Records *record.Store
	// Layers is an open containerd that the caller closes. If nil, New opens one.
	Layers *layers.Store
	// Secondary is set if another engine has containers in Layers too. That other engine then decides when garbage
	// collection may resume; see layers.Store.ResumeGC.
	Secondary bool
	// Host describes this host. If nil, New asks the kernel.
	Host *hostinfo.Host
	// Events gets the events of containers. If nil, they are discarded.
	Events   *eventbus.Bus
	Images   Images
	Volumes  storage.Volumes    // if nil, containers with volumes are refused
	Contents storage.Contents   // of Volumes; tasks with writable shipped files need it
	Networks endpoints.Networks // if nil, there are only the networks none and host
	// HoldSealed creates the cgroup of a sealed stack, and keeps it until release is called. If it is nil, the containers
	// of such stacks do not start.
	HoldSealed func(stack string) (parent string, release func(), err error)
	// Holds reports whether a prune must spare a container that has ended. It may be nil.
	Holds func(ctx context.Context, id string) bool
	// BeforeRemoval is called for a container that has ended, before its files are removed. It may be nil.
	BeforeRemoval func(context.Context, record.Record)
	// Killed is called when the kernel has killed processes of a container for want of memory. atLimit means that the
	// container has reached its own limit. It may be nil.
	Killed func(rec record.Record, processes uint64, atLimit bool)
	// LogDriver and LogOpts are the defaults of containers. If empty, the driver is "json-file".
	LogDriver string
	LogOpts   map[string]string
	Defaults  spec.Defaults
	// Runtimes are the paths of OCI runtimes that containers can name, beside the embedded runc.
	Runtimes map[string]string
	// ContainersPerShim is how many containers share a shim process. If zero, it is 16.
	ContainersPerShim int
	// Starts bounds how many containers start at once at boot and by their restart policies.
	// The agent shares it for tasks. If nil, the engine has its own.
	Starts chan struct{}
	// AdoptWithin is how long New waits for the shims of an earlier daemon. If zero, it is 3 s.
	// ShimTimeout is how long a shim may take to answer later. If zero, it is two minutes.
	AdoptWithin, ShimTimeout time.Duration
	Health                   *health.Board
	Measured                 *counters.Set
	Log                      *slog.Logger
}

// NewStarts returns a Config.Starts for this host's processors: a hundred starts at once would take
// longer than one after the other.
func NewStarts() chan struct{} { return make(chan struct{}, max(4, 2*runtime.NumCPU())) }

// maxExecRoot leaves room for the paths of sockets below ExecRoot: an address has 107 bytes.
const maxExecRoot = 80

// withDefaults returns c with the defaults for empty fields.
func (c Config) withDefaults() Config {
	if c.CgroupParent == "" {
		c.CgroupParent = "/skep"
	}
	if c.Namespace == "" {
		c.Namespace = "skep"
	}
	if c.LogDriver == "" {
		c.LogDriver = hostinfo.LogJSONFile
	}
	if c.ContainersPerShim == 0 {
		c.ContainersPerShim = 16
	}
	if c.Starts == nil {
		c.Starts = NewStarts()
	}
	if c.AdoptWithin == 0 {
		c.AdoptWithin = 3 * time.Second
	}
	if c.Events == nil {
		c.Events = eventbus.New()
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Host == nil {
		host := hostinfo.Read(c.Log)
		c.Host = &host
	}
	return c
}

// Validate returns an error that names all invalid fields.
func (c Config) Validate() error {
	var errs []error
	for name, path := range map[string]string{"data root": c.DataRoot, "exec root": c.ExecRoot} {
		if !filepath.IsAbs(path) {
			errs = append(errs, fmt.Errorf("%s %q is not an absolute path", name, path))
		}
	}
	if len(c.ExecRoot) > maxExecRoot {
		errs = append(errs, fmt.Errorf("exec root %q is longer than %d bytes, which leaves no room for sockets", c.ExecRoot, maxExecRoot))
	}
	if c.CgroupParent != "" && !filepath.IsAbs(c.CgroupParent) {
		errs = append(errs, fmt.Errorf("cgroup parent %q does not start with /", c.CgroupParent))
	}
	if c.ContainersPerShim < 0 {
		errs = append(errs, fmt.Errorf("containers per shim: %d", c.ContainersPerShim))
	}
	if c.Images == nil {
		errs = append(errs, errors.New("no image store"))
	}
	errs = append(errs, spec.ValidateDefaultLog(c.LogDriver, c.LogOpts), c.Defaults.Validate())
	return errors.Join(errs...)
}

// layersConfig returns the configuration of the containerd in this process.
func (c Config) layersConfig() layers.Config {
	return layers.Config{Root: filepath.Join(c.DataRoot, "containerd"), Address: c.Containerd, Namespace: c.Namespace, Health: c.Health, Log: c.Log}
}

// OpenLayers opens the containerd of an engine with this configuration, for a caller that shares it
// with the image store. The caller sets Config.Layers to it, and closes it after the engine.
func OpenLayers(ctx context.Context, cfg Config) (*layers.Store, error) {
	return layers.Open(ctx, cfg.withDefaults().layersConfig())
}
