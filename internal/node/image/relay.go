package image

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
)

const (
	// arrivalGrace is how long a request waits for a fetch to begin. The leader names a node as a source as soon as that
	// node has asked for the image itself.
	arrivalGrace = 2 * time.Second
	relayPoll    = 10 * time.Millisecond
	relayBuffer  = 256 << 10
)

// CopyBlob writes a blob of an image from an offset. While the image is being fetched, it writes the bytes as they arrive,
// before their digest is checked. If the image has no such blob, the error is errdefs.ErrNotFound.
func (x Exchange) CopyBlob(ctx context.Context, w io.Writer, id, blob digest.Digest, offset int64) error {
	ctx = x.store.withNamespace(ctx)
	buf := make([]byte, relayBuffer)
	inImage := false
	for began := time.Now(); ; {
		arriving := x.isFetching(id) // before the store is read, so that the end of a fetch is not missed
		inImage = inImage || (arriving || x.hasRecord(ctx, id)) && x.store.blobs.refersTo(ctx, id, blob)
		var partial int64
		if inImage {
			complete, err := x.store.client.ContentStore().ReaderAt(ctx, ocispec.Descriptor{Digest: blob})
			if err == nil {
				defer complete.Close()
				_, err = io.CopyBuffer(w, io.NewSectionReader(complete, offset, max(complete.Size()-offset, 0)), buf)
				return err
			}
			if !errdefs.IsNotFound(err) {
				return err
			}
			if partial, err = x.copyPartial(w, blob, offset, buf); err != nil {
				return err
			}
		}
		if offset += partial; partial > 0 {
			continue
		}
		// No fetch is running that could bring the blob, and none has begun in time.
		if !arriving && time.Since(began) > arrivalGrace {
			return errs.NotFoundf("it does not have %s", blob)
		}
		if err := poll.Sleep(ctx, relayPoll); err != nil {
			return err
		}
	}
}

func (x Exchange) isFetching(id digest.Digest) bool {
	x.store.mu.Lock()
	defer x.store.mu.Unlock()
	return x.store.fetching[id] != nil
}

func (x Exchange) hasRecord(ctx context.Context, id digest.Digest) bool {
	records, err := x.store.client.ImageService().List(ctx, "target.digest=="+id.String())
	return err == nil && len(records) > 0
}

// copyPartial writes what has arrived of a blob. containerd has no call for that, so it reads the files of the local
// content store: a directory for each write, with its reference in "ref" and its bytes in "data".
func (x Exchange) copyPartial(w io.Writer, blob digest.Digest, offset int64, buf []byte) (int64, error) {
	writes, _ := os.ReadDir(x.store.ingestDir) // if this fails, the blob is sent when it is complete
	for _, dir := range writes {
		ref, err := os.ReadFile(filepath.Join(x.store.ingestDir, dir.Name(), "ref"))
		if err != nil || !strings.HasSuffix(string(ref), "-"+blob.String()) {
			continue
		}
		data, err := os.Open(filepath.Join(x.store.ingestDir, dir.Name(), "data"))
		if err != nil {
			continue // it has been committed
		}
		n, err := io.CopyBuffer(w, io.NewSectionReader(data, offset, 1<<62), buf)
		if data.Close(); n > 0 || err != nil {
			return n, err
		}
	}
	return 0, nil
}

// refersTo reports whether a blob is part of an image, as far as its index and manifests are present.
func (b blobs) refersTo(ctx context.Context, id, blob digest.Digest) bool {
	todo := []digest.Digest{id}
	for read := 0; len(todo) > 0 && read <= maxParts; read++ {
		if slices.Contains(todo, blob) {
			return true
		}
		var doc document
		raw, err := content.ReadBlob(ctx, b.limited(), ocispec.Descriptor{Digest: todo[0]})
		if todo = todo[1:]; err != nil || json.Unmarshal(raw, &doc) != nil {
			continue
		}
		if slices.ContainsFunc(append(doc.Layers, doc.Config), func(d ocispec.Descriptor) bool { return d.Digest == blob }) {
			return true
		}
		for _, m := range doc.Manifests[:min(len(doc.Manifests), maxParts)] {
			todo = append(todo, m.Digest)
		}
	}
	return false
}
