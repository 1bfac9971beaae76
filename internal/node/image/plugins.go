package image

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/klauspost/compress/gzip"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"
	specs "github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
)

const (
	mediaTypePluginConfig = "application/vnd.docker.plugin.v1+json"
	// pluginOwnerLabel is on the lease of a plugin. Its value tells daemons apart that share an external containerd.
	pluginOwnerLabel = "dev.skep.plugin-of"
	maxPluginLayers  = 128
)

// MaxPluginConfig limits the bytes of a plugin's configuration.
const MaxPluginConfig = 64 << 10

// Plugins stores the files of managed plugins, and pulls and pushes them in Docker's format. A lease keeps each
// plugin instead of a name, so no list or prune of images sees it.
type Plugins struct {
	Store *Store
	Owner string // the daemon's data root
}

// PluginFiles are the stored files of one version of a plugin.
type PluginFiles struct {
	ID       string // of its lease, and of the snapshot with its root file system
	Manifest ocispec.Descriptor
}

// RemotePlugin is a plugin in a registry.
type RemotePlugin struct {
	Digest string // of its index or manifest
	Config plugin.Config

	named   reference.Named
	fetcher remotes.Fetcher
	blobs   []ocispec.Descriptor // the manifest, the configuration and the layers
}

// pluginScope returns a context whose tokens are also valid at registries that tell plugins from images.
func pluginScope(ctx context.Context, named reference.Named, actions string) context.Context {
	return docker.WithScope(ctx, "repository(plugin):"+reference.Path(named)+":"+actions)
}

// Resolve reads the configuration of a plugin from its registry.
func (p Plugins) Resolve(ctx context.Context, named reference.Named, auth *registry.AuthConfig) (*RemotePlugin, error) {
	remote, err := p.resolve(pluginScope(ctx, named, "pull"), named, auth)
	return remote, registryError(err, named)
}

func (p Plugins) resolve(ctx context.Context, named reference.Named, auth *registry.AuthConfig) (*RemotePlugin, error) {
	r := newRetrier(ctx, p.Store.Registries, named, auth, nil)
	full, desc, err := r.Resolve(ctx, named.String())
	if err != nil {
		return nil, err
	}
	remote := &RemotePlugin{Digest: desc.Digest.String(), named: named}
	if remote.fetcher, err = r.Fetcher(ctx, full); err != nil {
		return nil, err
	}
	if images.IsIndexType(desc.MediaType) {
		var index ocispec.Index
		if err := fetchJSON(ctx, remote.fetcher, desc, &index); err != nil {
			return nil, err
		}
		i := slices.IndexFunc(index.Manifests, func(d ocispec.Descriptor) bool {
			return d.Platform == nil || platforms.DefaultStrict().Match(*d.Platform)
		})
		if i < 0 {
			return nil, errs.Invalidf("%s is not for %s", reference.FamiliarString(named), platforms.DefaultString())
		}
		desc = index.Manifests[i]
	}
	var m ocispec.Manifest
	if err := fetchJSON(ctx, remote.fetcher, desc, &m); err != nil {
		return nil, err
	}
	switch {
	case m.Config.MediaType != mediaTypePluginConfig:
		return nil, errs.Invalidf("%s is not a plugin: its configuration has the type %q",
			reference.FamiliarString(named), m.Config.MediaType)
	case m.Config.Size > MaxPluginConfig || len(m.Layers) == 0 || len(m.Layers) > maxPluginLayers:
		return nil, errs.Invalidf("a plugin has 1 to %d layers, and a configuration of at most %d bytes",
			maxPluginLayers, MaxPluginConfig)
	}
	for _, l := range m.Layers {
		if err := l.Digest.Validate(); err != nil || l.Size <= 0 {
			return nil, errs.Invalidf("the layer %q has an invalid digest or size", l.Digest)
		}
	}
	remote.blobs = append([]ocispec.Descriptor{desc, m.Config}, m.Layers...)
	return remote, fetchJSON(ctx, remote.fetcher, m.Config, &remote.Config)
}

// Pull downloads and unpacks a plugin. The caller releases the files.
func (p Plugins) Pull(ctx context.Context, remote *RemotePlugin, progress Progress) (PluginFiles, error) {
	return p.add(pluginScope(ctx, remote.named, "pull"), func(ctx context.Context) ([]ocispec.Descriptor, error) {
		named := remote.named
		sendProgress(progress, jsonstream.Message{ID: tagOrDigest(named), Status: "Pulling from " + reference.Path(named)})
		t := newPullProgress(p.Store, progress)
		// The layers follow the manifest and the configuration.
		for _, layer := range remote.blobs[2:] {
			t.add(ctx, layer)
		}
		stop := watch(ctx, t.report)
		fetch := t.wrap(remotes.FetchHandler(p.Store.client.ContentStore(), remote.fetcher))
		err := images.Walk(ctx, fetch, remote.blobs...)
		if stop(); err != nil {
			return nil, registryError(err, named)
		}
		t.reportDone()
		sendProgress(progress, jsonstream.Message{Status: "Digest: " + remote.Digest})
		return remote.blobs, nil
	})
}

// Create stores a plugin. read writes its root file system as a tar and returns its configuration, to which Create adds
// the layer. The caller releases the files.
func (p Plugins) Create(ctx context.Context, read func(rootfs io.Writer) (*plugin.Config, error)) (PluginFiles, error) {
	return p.add(ctx, func(ctx context.Context) ([]ocispec.Descriptor, error) {
		var config *plugin.Config
		layer, err := p.Store.blobs.write(ctx, images.MediaTypeDockerSchema2LayerGzip, func(w io.Writer) (err error) {
			packed, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
			if config, err = read(packed); err != nil {
				return err
			}
			return packed.Close()
		})
		if err != nil {
			return nil, err
		}
		// As in Docker, the diff id is the digest of the compressed layer.
		config.Rootfs = &plugin.RootFS{Type: "layers", DiffIds: []string{layer.Digest.String()}}
		if raw, err := json.Marshal(config); err != nil || len(raw) > MaxPluginConfig {
			return nil, errs.Invalidf("the configuration is invalid, or has more than %d bytes", MaxPluginConfig)
		}
		configDesc, err := p.Store.blobs.writeJSON(ctx, mediaTypePluginConfig, config)
		if err != nil {
			return nil, err
		}
		manifest, err := p.Store.blobs.writeJSON(ctx, images.MediaTypeDockerSchema2Manifest, ocispec.Manifest{
			Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: images.MediaTypeDockerSchema2Manifest,
			Config: configDesc, Layers: []ocispec.Descriptor{layer},
		})
		return []ocispec.Descriptor{manifest, configDesc, layer}, err
	})
}

// add creates a lease, calls store, and unpacks the layers. store writes the manifest, the configuration and the layers,
// and returns their descriptors in that order.
func (p Plugins) add(ctx context.Context, store func(context.Context) ([]ocispec.Descriptor, error)) (PluginFiles, error) {
	ctx = p.Store.withNamespace(ctx)
	id := "plugin-" + ident.New()
	_, err := p.Store.client.LeasesService().Create(ctx, leases.WithID(id), leases.WithLabel(pluginOwnerLabel, p.Owner))
	if err != nil {
		return PluginFiles{}, err
	}
	leased := leases.WithLease(ctx, id)
	blobs, err := store(leased)
	if err == nil {
		err = p.unpack(leased, id, blobs[2:])
	}
	if err != nil {
		return PluginFiles{}, errors.Join(err, p.Release(context.WithoutCancel(ctx), id))
	}
	return PluginFiles{ID: id, Manifest: blobs[0]}, nil
}

// unpack applies all layers to one snapshot. Docker's plugins have no valid diff ids by which layers could be shared.
func (p Plugins) unpack(ctx context.Context, name string, layers []ocispec.Descriptor) error {
	snapshots, key := p.Store.client.SnapshotService(p.Store.snapshotter), "unpack-"+name
	mounts, err := snapshots.Prepare(ctx, key, "")
	if err != nil {
		return err
	}
	for _, layer := range layers {
		if _, err := p.Store.client.DiffService().Apply(ctx, layer, mounts); err != nil {
			return unpackError(ctx, err)
		}
	}
	return snapshots.Commit(ctx, name, key)
}

// Push sends a plugin to the registry in its name.
func (p Plugins) Push(ctx context.Context, named reference.Named, files PluginFiles, auth *registry.AuthConfig, progress Progress) error {
	ctx = pluginScope(p.Store.withNamespace(ctx), named, "pull,push")
	if err := checkMayWrite(ctx, p.Store.Registries, reference.Domain(named)); err != nil {
		return err
	}
	sendProgress(progress, jsonstream.Message{Status: fmt.Sprintf("The push refers to repository [%s]", named.Name())})
	up := &upload{StatusTrackLocker: docker.NewInMemoryTracker(), progress: progress, shown: map[string]string{}}
	stop := watch(ctx, func(context.Context) { up.report() })
	m := files.Manifest
	err := p.Store.client.Push(ctx, named.String(), m,
		containerd.WithResolver(p.Store.resolver(ctx, auth, up)), containerd.WithImageHandlerWrapper(up.wrap))
	if stop(); err != nil {
		return errorOf("push", err, named)
	}
	up.report()
	sendProgress(progress, jsonstream.Message{Status: fmt.Sprintf("%s: digest: %s size: %d", tagOrDigest(named), m.Digest, m.Size)})
	return nil
}

// Release lets the garbage collector remove the files with that id.
func (p Plugins) Release(ctx context.Context, id string) error {
	return ignoreNotFound(p.Store.client.LeasesService().Delete(p.Store.withNamespace(ctx), leases.Lease{ID: id}))
}

// Sweep releases all files but those with the ids in keep.
func (p Plugins) Sweep(ctx context.Context, keep []string) error {
	all, err := p.Store.client.LeasesService().List(p.Store.withNamespace(ctx))
	for _, l := range all {
		if strings.HasPrefix(l.ID, "plugin-") && l.Labels[pluginOwnerLabel] == p.Owner && !slices.Contains(keep, l.ID) {
			err = errors.Join(err, p.Release(ctx, l.ID))
		}
	}
	return err
}
