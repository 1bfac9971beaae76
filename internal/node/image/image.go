// Package image stores the images of a host with containerd. It implements pull, push, load, save,
// import, tag, list, inspect and remove, but never runs anything. engine, httpapi, agent and whoami
// use it.
package image

import (
	"cmp"
	"context"
	"log/slog"
	"sync"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/jsonstream"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/singleflight"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// Config configures a Store. Only Client is required.
type Config struct {
	Client *containerd.Client
	// Namespace is containerd's namespace. If empty, the client's default is used.
	Namespace string
	// Snapshotter is "overlayfs" if empty.
	Snapshotter string
	// Insecure lists registries (host, host:port or CIDR) that may use unverified TLS or plain
	// HTTP. Loopback addresses always may.
	Insecure []string
	// Mirrors are URLs that are tried before docker.io.
	Mirrors []string
	// Certs is a directory with a subdirectory for each registry (HOST or HOST:PORT) in the format
	// of Docker and containerd: certificates or a hosts.toml.
	Certs string
	// Downloads is the number of layers that a pull fetches at the same time. Zero means 3.
	Downloads int
	// Keep has the names of images that are shipped with the daemon. Prune does not remove them.
	Keep []string
	// Needed returns those of the digests and tags that the swarm needs. Prune does not remove their images, unless a
	// registry has them.
	Needed func(ctx context.Context, refs []string) ([]string, error)
	// Built is called with the id of an image that is built or uploaded for the swarm, before the image gets a name.
	Built func(id string)
	// Held returns the ids given to Built whose deploys may still be running. Prune does not remove shipped files among them.
	Held func() []string
	// IngestDir has the blobs that the content store is writing. It is empty for a containerd of its own.
	IngestDir string
	// Publish is called for each event of an image.
	Publish func(typ events.Type, action events.Action, actor events.Actor)
	// InUse returns a container with the image, if possible a running one, or "".
	InUse func(imageID string) (containerID string, running bool)
	// Users returns the ids of the containers of each image, by the image's id.
	Users    func() map[string][]string
	Measured *counters.Set
	Log      *slog.Logger
}

// Store has the images of a daemon. The parameter ref of its methods is a name with an optional tag
// or digest, an id, or a unique prefix of an id.
//
// Names are containerd's image records in their full form: one for each tag
// (docker.io/library/x:latest), one for each digest by which an image was pulled
// (docker.io/library/x@sha256:…), and "dangling@sha256:…" for an image without other names.
// containerd's garbage collector removes content without records.
type Store struct {
	*Registries
	blobs  blobs
	index  *index
	sizes  *sizes
	proofs proofCache

	client      *containerd.Client
	ns          string
	snapshotter string
	downloads   int
	bundled     []string // Config.Keep
	needed      func(context.Context, []string) ([]string, error)
	built       func(string)
	held        func() []string
	ingestDir   string
	publish     func(events.Type, events.Action, events.Actor)
	inUse       func(string) (string, bool)
	users       func() map[string][]string
	log         *slog.Logger
	metrics     *counters.Set

	nameLock keylock.Mutex      // held while names are read and then changed
	unpacks  singleflight.Group // merges concurrent calls of unpack for one image
	mu       sync.Mutex
	fetching map[digest.Digest]chan struct{} // closed when the pull of a target ends; guarded by mu
}

// New returns a Store. It reads nothing.
func New(cfg Config) *Store {
	s := &Store{
		client: cfg.Client, ns: cfg.Namespace, snapshotter: cfg.Snapshotter,
		bundled: cfg.Keep, publish: cfg.Publish, inUse: cfg.InUse, users: cfg.Users, log: cfg.Log, metrics: cfg.Measured,
		needed: cfg.Needed, built: cfg.Built, held: cfg.Held, ingestDir: cfg.IngestDir,
		nameLock: keylock.NewMutex(), fetching: map[digest.Digest]chan struct{}{},
	}
	if s.downloads = cfg.Downloads; s.downloads == 0 {
		s.downloads = 3
	}
	if s.snapshotter == "" {
		s.snapshotter = "overlayfs"
	}
	if s.publish == nil {
		s.publish = func(events.Type, events.Action, events.Actor) {}
	}
	if s.inUse == nil {
		s.inUse = func(string) (string, bool) { return "", false }
	}
	if s.held == nil {
		s.held = func() []string { return nil }
	}
	if s.users == nil {
		s.users = func() map[string][]string { return nil }
	}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	s.Registries = &Registries{certs: cmp.Or(cfg.Certs, "/etc/docker/certs.d"), log: s.log, stallTime: stallTime, firstPause: firstPause}
	s.SetRegistries(cfg.Insecure, cfg.Mirrors)
	s.blobs = blobs{s.client}
	s.index = &index{client: s.client, blobs: s.blobs, log: s.log, metas: map[digest.Digest]*meta{}}
	s.sizes = &sizes{client: s.client, snapshotter: s.snapshotter, usage: map[digest.Digest]int64{}}
	return s
}

// Image is what the engine needs to create a container.
type Image struct {
	ID     string // digest of the index or manifest to which the name refers
	Name   string // the familiar name by which it was found
	Config ocispec.Image
	// Ext has Docker's additions to the configuration: health check, ONBUILD, shell.
	Ext dockerspec.DockerOCIImageConfigExt
	// ChainID is the name of the snapshot with the unpacked layers.
	ChainID string
	// Manifest describes the manifest for this host's platform.
	Manifest ocispec.Descriptor
	// Shared means that the name has come from another node, where it may mean another image by now.
	Shared bool
}

// Progress receives the messages for the client during a pull, push or load. Calls are not
// concurrent.
type Progress func(jsonstream.Message)

// ListOptions are the options of image ls.
type ListOptions struct {
	All        bool
	SharedSize bool // compute the size that is shared with other images
	Manifests  bool // include the manifests for each platform
	Filters    map[string]map[string]bool
}

// Inspected is the result of image inspect.
type Inspected struct {
	image.InspectResponse
	// Parent is the id of the image from which this one was created on this host by a commit or a
	// build without BuildKit.
	Parent string `json:",omitempty"`
}

// InspectOptions are the options of image inspect. A nil Platform stands for this host's.
type InspectOptions struct {
	Manifests bool
	Platform  *ocispec.Platform
}
