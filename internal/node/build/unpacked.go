package build

import (
	"context"
	"errors"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/snapshots"
	containerdlabels "github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/errdefs"
	"github.com/moby/buildkit/cache"
	"github.com/moby/buildkit/cache/config"
	"github.com/moby/buildkit/exporter"
	"github.com/moby/buildkit/snapshot"
	containerdsnapshot "github.com/moby/buildkit/snapshot/containerd"
	"github.com/moby/buildkit/util/leaseutil"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"

	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/node/image"
)

// snapshotter wraps the daemon's snapshotter for BuildKit. BuildKit has its own names for unpacked layers, so
// each base image and each built image would be unpacked a second time. The wrapper makes a snapshot that
// exists under one name available under the other.
type snapshotter struct {
	snapshots.Snapshotter
	leases leases.Manager
}

func newSnapshotter(cfg Config, all leases.Manager) snapshot.Snapshotter {
	own := containerdsnapshot.NSSnapshotter(cfg.Namespace, cfg.Client.SnapshotService(cfg.Snapshotter))
	return snapshot.FromContainerdSnapshotter(cfg.Snapshotter, snapshotter{own, all}, nil)
}

// Stat creates a missing snapshot as an alias, if possible. BuildKit calls it to decide whether to unpack a
// layer.
func (s snapshotter) Stat(ctx context.Context, name string) (snapshots.Info, error) {
	info, err := s.Snapshotter.Stat(ctx, name)
	if !errdefs.IsNotFound(err) {
		return info, err
	}
	// The layer may be unpacked under another name: under its chain id if name is BuildKit's name of a layer, or as a
	// build result if name is a chain id of the image that is being exported.
	var existing string
	if chain, ok := snapshot.ParseLayerSnapshotID(name); ok {
		existing = chain.String()
	} else if built, ok := ctx.Value(exportSourceKey{}).(*exporter.Source); ok {
		existing = s.resultSnapshot(ctx, name, built)
	}
	if existing == "" || s.alias(ctx, name, existing) != nil {
		return info, err // BuildKit then unpacks the layer
	}
	return s.Snapshotter.Stat(ctx, name)
}

// alias makes the snapshot existing available as name, by committing an empty snapshot on top of it.
func (s snapshotter) alias(ctx context.Context, name, existing string) error {
	ctx, done, err := leaseutil.WithLease(ctx, s.leases, leaseutil.MakeTemporary)
	if err != nil {
		return err
	}
	defer done(context.WithoutCancel(ctx))
	key := name + "-" + ident.New()
	if _, err := s.Prepare(ctx, key, existing); err != nil {
		return err
	}
	err = s.Commit(ctx, name, key, snapshots.WithLabels(map[string]string{image.SameAsParent: "true"}))
	if err != nil {
		err = errors.Join(err, s.Remove(context.WithoutCancel(ctx), key))
	}
	return err
}

// exportSourceKey is the context key for the *exporter.Source that is being exported.
type exportSourceKey struct{}

// keySnapshot is BuildKit's metadata key for the snapshot of a result.
const keySnapshot = "cache.snapshot"

// resultSnapshot returns the snapshot of a build result that has this chain id and one snapshot for each layer, or
// "".
func (s snapshotter) resultSnapshot(ctx context.Context, chain string, built *exporter.Source) (name string) {
	_ = built.EachRef(func(ref cache.ImmutableRef) error {
		remotes, err := ref.GetRemotes(ctx, false, config.RefConfig{}, false, nil)
		if err != nil {
			return err
		}
		var ids []digest.Digest
		for _, layer := range remotes[0].Descriptors {
			ids = append(ids, digest.Digest(layer.Annotations[containerdlabels.LabelUncompressed]))
		}
		top := ref.GetString(keySnapshot)
		if identity.ChainID(ids).String() == chain && s.depth(ctx, top) == len(ids) {
			name = top
		}
		return nil
	})
	return name
}

// depth returns the number of layers of a snapshot, without aliases.
func (s snapshotter) depth(ctx context.Context, name string) (n int) {
	for name != "" {
		info, err := s.Snapshotter.Stat(ctx, name)
		if err != nil {
			return 0
		}
		if info.Labels[image.SameAsParent] == "" {
			n++
		}
		name = info.Parent
	}
	return n
}
