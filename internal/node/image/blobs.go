package image

import (
	"bytes"
	"context"
	"encoding/json"
	"io"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"
	specs "github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
)

// blobs reads and writes the content of images: indexes, manifests, configurations and layers.
type blobs struct{ client *containerd.Client }

// limited returns the content store for blobs that are read into memory. It refuses those above maxManifest.
func (b blobs) limited() limitedProvider { return limitedProvider{b.client.ContentStore()} }

// manifests returns the descriptors of the manifests in an index.
func (b blobs) manifests(ctx context.Context, index ocispec.Descriptor) ([]ocispec.Descriptor, error) {
	raw, err := content.ReadBlob(ctx, b.limited(), index)
	if err != nil {
		return nil, err
	}
	var idx ocispec.Index
	if err := json.Unmarshal(raw, &idx); err != nil {
		return nil, errs.Invalidf("image archive's index: %v", err)
	}
	return idx.Manifests, nil
}

// labelChildren labels content with references to its children, so that the garbage collector keeps
// them as long as the image exists. If allowMissing is set, content for other platforms may be missing.
func (b blobs) labelChildren(ctx context.Context, d ocispec.Descriptor, allowMissing bool) error {
	cs := b.client.ContentStore()
	children := images.HandlerFunc(func(ctx context.Context, desc ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		kids, err := images.Children(ctx, b.limited(), desc)
		if allowMissing && errdefs.IsNotFound(err) {
			return nil, images.ErrSkipDesc
		}
		return kids, err
	})
	return images.Walk(ctx, images.SetChildrenLabels(cs, children), d)
}

// layerOf stores the output of write as a layer.
func (b blobs) layerOf(ctx context.Context, write func(io.Writer) error) (ocispec.Descriptor, error) {
	r, w := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		w.CloseWithError(write(w))
	}()
	layer, err := b.writeLayer(ctx, r)
	r.CloseWithError(err) // ends the goroutine above if it is still writing
	<-written
	return layer, err
}

// writeLayer stores a tar as an uncompressed layer.
func (b blobs) writeLayer(ctx context.Context, tar io.Reader) (ocispec.Descriptor, error) {
	stream, err := Decompress(tar)
	if err != nil {
		return ocispec.Descriptor{}, errs.Invalidf("unrecognized archive format: %v", err)
	}
	defer stream.Close()
	return b.write(ctx, ocispec.MediaTypeImageLayer, func(w io.Writer) error {
		_, err := io.Copy(w, stream)
		return err
	})
}

// write stores what fill writes as a blob.
func (b blobs) write(ctx context.Context, mediaType string, fill func(io.Writer) error) (ocispec.Descriptor, error) {
	ref := "import-" + ident.New()
	w, err := content.OpenWriter(ctx, b.client.ContentStore(), content.WithRef(ref))
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	defer w.Close()
	var status content.Status
	if err = fill(w); err == nil {
		status, err = w.Status()
	}
	if err != nil {
		b.client.ContentStore().Abort(context.WithoutCancel(ctx), ref)
		return ocispec.Descriptor{}, err
	}
	d := ocispec.Descriptor{MediaType: mediaType, Digest: w.Digest(), Size: status.Offset}
	if err := w.Commit(ctx, d.Size, d.Digest); err != nil && !errdefs.IsAlreadyExists(err) {
		return ocispec.Descriptor{}, err
	}
	return d, nil
}

// writeImage stores an image's configuration and manifest, and returns the manifest's descriptor.
func (b blobs) writeImage(ctx context.Context, cfg dockerspec.DockerOCIImage, layers []ocispec.Descriptor) (ocispec.Descriptor, error) {
	config, err := b.writeJSON(ctx, ocispec.MediaTypeImageConfig, cfg)
	if err != nil {
		return config, err
	}
	target, err := b.writeJSON(ctx, ocispec.MediaTypeImageManifest, ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest, Config: config, Layers: layers,
	})
	if err != nil {
		return target, err
	}
	return target, b.labelChildren(ctx, target, false)
}

func (b blobs) writeJSON(ctx context.Context, mediaType string, v any) (ocispec.Descriptor, error) {
	raw, err := json.Marshal(v)
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))}
	return d, content.WriteBlob(ctx, b.client.ContentStore(), "json-"+d.Digest.String(), bytes.NewReader(raw), d)
}
