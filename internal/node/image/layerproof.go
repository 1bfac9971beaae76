package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/errs"
)

// layerProof makes the registry of a sealed stack send each layer before the pull begins. A pull skips the layers that this
// host has, or gets meanwhile, so a registry could otherwise give its image the files of another stack by naming their digests.
type layerProof struct {
	store      *Store
	registry   remotes.Fetcher
	repository reference.Named
	progress   Progress
}

func newLayerProof(ctx context.Context, s *Store, r remotes.Resolver, name string, progress Progress) (p layerProof, err error) {
	p.store, p.progress = s, progress
	if p.repository, err = reference.ParseNormalizedNamed(name); err == nil {
		p.registry, err = r.Fetcher(ctx, name)
	}
	return p, err
}

// wrap returns a handler that checks the layers of a manifest before any of them is used.
func (p layerProof) wrap(h images.Handler) images.Handler {
	return images.HandlerFunc(func(ctx context.Context, desc ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		children, err := h.Handle(ctx, desc)
		if err != nil || !images.IsManifestType(desc.MediaType) || len(children) == 0 {
			return children, err
		}
		config, layers := children[0], children[1:]
		return children, p.check(ctx, config, layers)
	})
}

// check verifies each layer of an image, unless it is known to come from p.repository.
func (p layerProof) check(ctx context.Context, config ocispec.Descriptor, layers []ocispec.Descriptor) error {
	var image ocispec.Image
	if err := fetchJSON(ctx, p.registry, config, &image); err != nil {
		return err
	}
	diffIDs := image.RootFS.DiffIDs
	if len(diffIDs) != len(layers) || slices.ContainsFunc(layers, func(l ocispec.Descriptor) bool {
		return !images.IsLayerType(l.MediaType) || l.Digest.Validate() != nil
	}) {
		return errs.Invalidf("the layers of %s do not fit its configuration", reference.FamiliarName(p.repository))
	}
	host := (&url.URL{Host: reference.Domain(p.repository)}).Hostname()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(max(p.store.downloads, 1))
	for i, l := range layers {
		blob, _ := p.store.client.ContentStore().Info(ctx, l.Digest) // a missing one has no labels
		sources := strings.Split(blob.Labels[labels.LabelDistributionSource+"."+host], ",")
		if slices.Contains(sources, reference.Path(p.repository)) && blob.Labels[labels.LabelUncompressed] == diffIDs[i].String() {
			continue
		}

		group.Go(func() error {
			if err := p.download(ctx, l, diffIDs[i]); err != nil {
				return fmt.Errorf("layer %s: %w", l.Digest, err)
			}
			return nil
		})
	}

	return group.Wait()
}

// download verifies a layer and stores it, so that the pull need not fetch it again.
func (p layerProof) download(ctx context.Context, layer ocispec.Descriptor, diffID digest.Digest) error {
	blobs, ref := p.store.client.ContentStore(), remotes.MakeRefKey(ctx, layer)
	w, err := content.OpenWriter(ctx, blobs, content.WithRef(ref), content.WithDescriptor(layer))
	if errdefs.IsAlreadyExists(err) {
		return p.verify(ctx, layer, diffID, io.Discard)
	}
	if err != nil {
		return err
	}
	defer w.Close()

	if err := w.Truncate(0); err != nil { // an unfinished download may be from another registry
		return err
	}
	if err := p.verify(ctx, layer, diffID, w); err != nil {
		return errors.Join(err, w.Truncate(0))
	}
	if err := w.Commit(ctx, layer.Size, layer.Digest); !errdefs.IsAlreadyExists(err) {
		return err
	}

	return nil
}

// verify copies a layer from the registry to w, and compares it with its digests before and after decompression.
func (p layerProof) verify(ctx context.Context, layer ocispec.Descriptor, diffID digest.Digest, w io.Writer) error {
	body, err := p.registry.Fetch(ctx, layer)
	if err != nil {
		return err
	}
	defer body.Close()
	unpacking := unpackProgress{progress: p.progress}
	defer watch(ctx, func(context.Context) { unpacking.report(layer.Digest) })()
	packedSum := layer.Digest.Verifier()
	plain, err := compression.DecompressStream(io.TeeReader(io.LimitReader(body, layer.Size), io.MultiWriter(packedSum, w)))
	if err != nil {
		return err
	}
	defer plain.Close()
	maxUnpacked := max(maxExpansion*layer.Size, 1<<30) // zstd can expand a small layer further than gzip
	got, err := digest.FromReader(io.LimitReader(plain, maxUnpacked))
	if err == nil && (got != diffID || !packedSum.Verified()) {
		err = errs.Invalidf("content does not match its digest")
	}
	return err
}

// maxExpansion bounds the work of verify. gzip expands its input at most 1,032 times.
const maxExpansion = 1100
