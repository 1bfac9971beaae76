package image

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
)

// Indexes, manifests, configurations and answers of registries are read into memory, so their size
// is limited. Layers are streamed to disk and have no limit, as in Docker.

const maxManifest = 8 << 20 // bytes of such a document

func tooLarge(what string, size int64) error {
	return errs.Invalidf("%s has %d bytes, more than the limit of %d", what, size, maxManifest)
}

// limitedProvider limits the size of blobs. It is used for those that are read into memory. The
// caller decides which these are, because media types are not reliable.
type limitedProvider struct{ content.Provider }

func (d limitedProvider) ReaderAt(ctx context.Context, desc ocispec.Descriptor) (content.ReaderAt, error) {
	ra, err := d.Provider.ReaderAt(ctx, desc)
	if err == nil && ra.Size() > maxManifest {
		ra.Close()
		return nil, tooLarge(desc.Digest.String(), ra.Size())
	}
	return ra, err
}

// archiveStore is the content store for one archive that is loaded. It limits the size of
// documents, but not of layers. It adds a prefix to the references of writes, which containerd's importer
// derives from file names, so that archives can be loaded concurrently.
type archiveStore struct {
	content.Store
	prefix string
}

// Writer implements content.Ingester.
func (a archiveStore) Writer(ctx context.Context, opts ...content.WriterOpt) (content.Writer, error) {
	var options content.WriterOpts
	for _, opt := range opts {
		if err := opt(&options); err != nil {
			return nil, err
		}
	}
	return a.Store.Writer(ctx, content.WithRef(a.prefix+options.Ref), content.WithDescriptor(options.Desc))
}

// dropPartial removes the incomplete writes of a truncated archive.
func (a archiveStore) dropPartial(ctx context.Context) error {
	partial, err := a.ListStatuses(ctx, `ref~="^`+a.prefix+`"`)
	for _, p := range partial {
		err = errors.Join(err, ignoreNotFound(a.Abort(ctx, p.Ref)))
	}
	return err
}

func (a archiveStore) ReaderAt(ctx context.Context, desc ocispec.Descriptor) (content.ReaderAt, error) {
	if isDocument(desc) {
		return limitedProvider{a.Store}.ReaderAt(ctx, desc)
	}
	return a.Store.ReaderAt(ctx, desc)
}

// isDocument reports whether desc describes an index, a manifest or a configuration.
func isDocument(desc ocispec.Descriptor) bool {
	return images.IsManifestType(desc.MediaType) || images.IsIndexType(desc.MediaType) || images.IsConfigType(desc.MediaType)
}

// checkDescriptor validates a document's descriptor before the document is fetched. The fetched
// content is compared with the size and digest.
func checkDescriptor(desc ocispec.Descriptor) error {
	if err := desc.Digest.Validate(); err != nil {
		return errs.Invalidf("digest %q: %v", desc.Digest, err)
	}
	if desc.Size <= 0 {
		return errs.Invalidf("%s: invalid size %d", desc.Digest, desc.Size)
	}
	if desc.Size > maxManifest {
		return tooLarge(desc.Digest.String(), desc.Size)
	}
	return nil
}

// checkChildren validates the descriptors of a document's children and returns the children.
func checkChildren(desc ocispec.Descriptor, children []ocispec.Descriptor) ([]ocispec.Descriptor, error) {
	for i, c := range children {
		config := i == 0 && images.IsManifestType(desc.MediaType) // even if its media type is wrong
		if !config && !isDocument(c) {
			continue
		}
		if err := checkDescriptor(c); err != nil {
			return nil, err
		}
	}
	return children, nil
}

// limitedTransport limits the size of responses from registries and token servers, except for blobs. It also
// respects the registries' rate limits.
type limitedTransport struct {
	http.RoundTripper
	limits *limits
	caller string // key of the rate limit; if empty, it is derived from the credentials of each request
}

// RoundTrip implements http.RoundTripper.
func (a limitedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	caller := cmp.Or(a.caller, callerOf(req))
	if resp, err := a.limits.wait(req, caller); resp != nil || err != nil {
		return resp, err
	}
	resp, err := a.RoundTripper.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusTooManyRequests {
		a.limits.add(resp, caller)
	}
	addErrorBody(a.RoundTripper, resp)
	original := req // a request for a blob may have been redirected to another path
	for original.Response != nil && original.Response.Request != nil {
		original = original.Response.Request
	}
	if !strings.Contains(original.URL.Path, "/blobs/") {
		resp.Body = &boundedBody{ReadCloser: resp.Body, what: "the answer of " + req.URL.Host, left: maxManifest}
	}
	return resp, nil
}

// boundedBody is a response body that fails after maxManifest bytes.
type boundedBody struct {
	io.ReadCloser
	what string
	left int64 // -1 if there is more data than allowed
}

func (b *boundedBody) Read(p []byte) (int, error) {
	if b.left < 0 {
		return 0, errs.Invalidf("%s is longer than %d bytes", b.what, maxManifest)
	}
	p = p[:min(int64(len(p)), b.left+1)]
	n, err := b.ReadCloser.Read(p)
	b.left -= int64(n)
	if b.left < 0 {
		return n - 1, errs.Invalidf("%s is longer than %d bytes", b.what, maxManifest)
	}
	return n, err
}
