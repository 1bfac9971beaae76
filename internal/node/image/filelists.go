package image

import (
	"bufio"
	"context"
	"errors"
	"io"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/api/filelist"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/errs"
)

const (
	// labelFileList is on a layer of shipped files. It names the blob with the layer's entries, and keeps it from the
	// garbage collector.
	labelFileList = "containerd.io/gc.ref.content.skep-files"
	// maxFileLists limits the bytes of those blobs for one image, since they are read into memory.
	maxFileLists = 128 << 20
)

// errLongNames is a NotFound, since the client then uploads all files.
var errLongNames = errs.NotFoundf("these files have too many or too long names to be compared")

// FindFiles returns the layers of the shipped files of a stack. The error is errdefs.ErrNotFound unless this host has all
// of them.
func (x SwarmStore) FindFiles(ctx context.Context, stack string, id digest.Digest) ([]imageref.Layer, error) {
	img, err := x.store.index.findID(x.store.withNamespace(ctx), id.String())
	if err != nil && !errdefs.IsNotFound(err) {
		return nil, err
	}

	var layers []imageref.Layer
	if err == nil && img.complete {
		for _, l := range img.manifest.Layers {
			layers = append(layers, imageref.Layer{Digest: l.Digest, Size: l.Size})
		}
	}

	// The id follows from the stack and the layers, so no other image passes.
	if len(layers) == 0 || len(layers) > cluster.MaxFilesLayers || imageref.FilesOf(stack, layers).ID() != id {
		return nil, errs.NotFoundf("the swarm does not have these files")
	}

	return layers, nil
}

// ListFiles returns filelist.Merge for a result of FindFiles.
func (x SwarmStore) ListFiles(ctx context.Context, layers []imageref.Layer, keep int) (*filelist.List, error) {
	ctx, done, err := x.store.client.WithLease(x.store.withNamespace(ctx))
	if err != nil {
		return nil, err
	}
	defer done(context.WithoutCancel(ctx))

	var all [][]filelist.Entry
	room := int64(maxFileLists)
	for _, layer := range layers {
		blob, err := x.fileList(ctx, layer.Digest)
		if err != nil {
			return nil, err
		}
		room -= blob.Size
		if room < 0 {
			return nil, errLongNames
		}

		raw, err := content.ReadBlob(ctx, x.store.client.ContentStore(), blob)
		if err != nil {
			return nil, err
		}
		entries, err := filelist.ParseEntries(raw)
		if err != nil {
			return nil, err
		}
		all = append(all, entries)
	}

	return filelist.Merge(all, keep), nil
}

// fileList returns the blob with the entries of a layer, and writes it if there is none. ctx must have a lease.
func (x SwarmStore) fileList(ctx context.Context, layer digest.Digest) (ocispec.Descriptor, error) {
	blobs := x.store.client.ContentStore()
	info, err := blobs.Info(ctx, layer)
	if err != nil {
		return ocispec.Descriptor{}, err
	}

	if id := info.Labels[labelFileList]; id != "" {
		if list, err := blobs.Info(ctx, digest.Digest(id)); !errdefs.IsNotFound(err) {
			return ocispec.Descriptor{Digest: list.Digest, Size: list.Size}, err
		}
	}

	archive, err := blobs.ReaderAt(ctx, ocispec.Descriptor{Digest: layer, Size: info.Size})
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	defer archive.Close()

	list, err := x.store.blobs.write(ctx, "", func(w io.Writer) error {
		return filelist.WriteEntries(&listWriter{w, maxFileLists}, bufio.NewReaderSize(content.NewReader(archive), 256<<10))
	})
	if err != nil {
		return list, err
	}

	return list, x.setLabel(ctx, layer, labelFileList, list.Digest.String())
}

// prepareFileList writes the list of a new layer, so that the next deploy need not wait for it.
func (x SwarmStore) prepareFileList(ctx context.Context, layer digest.Digest) error {
	if _, err := x.fileList(ctx, layer); !errors.Is(err, errLongNames) {
		return err
	}
	return nil
}

// listWriter fails with errLongNames when it has no room left.
type listWriter struct {
	to   io.Writer
	room int
}

func (w *listWriter) Write(p []byte) (int, error) {
	w.room -= len(p)
	if w.room < 0 {
		return 0, errLongNames
	}
	return w.to.Write(p)
}
