package image

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
)

// BlobSource reads a blob of one image from an offset. It is not trusted: all that it returns is compared with digests.
type BlobSource func(ctx context.Context, blob digest.Digest, offset int64) (io.ReadCloser, error)

// document has the fields of indexes and manifests that refer to other blobs.
type document struct {
	MediaType string
	Manifests []ocispec.Descriptor
	Config    ocispec.Descriptor
	Layers    []ocispec.Descriptor
}

// fetchTarget returns the descriptor of an image's index or manifest. It is derived from the content, since the digest
// covers neither the size nor the media type.
func fetchTarget(ctx context.Context, from BlobSource, id digest.Digest) (target ocispec.Descriptor, err error) {
	body, err := from(ctx, id, 0)
	if err != nil {
		return target, err
	}
	defer body.Close()
	raw, err := io.ReadAll(io.LimitReader(body, maxManifest))
	if err != nil {
		return target, err
	}
	if id.Algorithm().FromBytes(raw) != id {
		return target, errdefs.ErrFailedPrecondition.WithMessage("the content of " + id.String() + " has another digest")
	}
	var doc document
	err = json.Unmarshal(raw, &doc)
	kind := ocispec.MediaTypeImageManifest
	if len(doc.Manifests) > 0 {
		kind = ocispec.MediaTypeImageIndex
	}
	if kind = cmp.Or(doc.MediaType, kind); err != nil || !images.IsIndexType(kind) && !images.IsManifestType(kind) {
		return target, errs.Invalidf("%s is not an image", id)
	}
	return ocispec.Descriptor{MediaType: kind, Digest: id, Size: int64(len(raw))}, nil
}

// sourceResolver lets containerd pull one image from a BlobSource.
type sourceResolver struct {
	from   BlobSource
	target ocispec.Descriptor
}

// Resolve implements remotes.Resolver.
func (r sourceResolver) Resolve(_ context.Context, ref string) (string, ocispec.Descriptor, error) {
	return ref, r.target, nil
}

// Fetcher implements remotes.Resolver.
func (r sourceResolver) Fetcher(context.Context, string) (remotes.Fetcher, error) {
	return remotes.FetcherFunc(func(ctx context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
		open := func(offset int64) (io.ReadCloser, error) { return r.from(ctx, desc.Digest, offset) }
		return &sourceReader{open: open, size: desc.Size}, nil
	}), nil
}

// Pusher implements remotes.Resolver.
func (sourceResolver) Pusher(context.Context, string) (remotes.Pusher, error) {
	return nil, errors.ErrUnsupported
}

// sourceReader reads exactly the size of a blob, so that a source cannot fill the disk.
type sourceReader struct {
	open         func(offset int64) (io.ReadCloser, error)
	body         io.ReadCloser // nil before the first read
	offset, size int64
}

func (r *sourceReader) Read(p []byte) (n int, err error) {
	if r.offset >= r.size {
		return 0, io.EOF
	}
	if r.body == nil {
		if r.body, err = r.open(r.offset); err != nil {
			return 0, err
		}
	}
	n, err = r.body.Read(p[:min(int64(len(p)), r.size-r.offset)])
	if r.offset += int64(n); r.offset < r.size && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)) {
		err = errors.New("the connection was lost") // containerd takes both for the end of the blob
	}
	return n, err
}

// Seek implements io.Seeker, with which containerd resumes before its first read.
func (r *sourceReader) Seek(offset int64, whence int) (int64, error) {
	if whence != io.SeekStart || r.body != nil {
		return r.offset, errors.ErrUnsupported
	}
	r.offset = offset
	return offset, nil
}

func (r *sourceReader) Close() error {
	if r.body == nil {
		return nil
	}
	return r.body.Close()
}
