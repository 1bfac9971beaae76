package image

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"path"
	"strings"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/api/filelist"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/errs"
)

// filesOf returns the stack whose shipped files the image has, or "".
func (p *part) filesOf() string { return p.config.Config.Labels[cluster.LabelFilesOf] }

// AddFiles stores the layer of shipped files as an image of the swarm, and holds it for its deploy. The caller has
// checked that the layers in f.Below are the stack's.
func (x SwarmStore) AddFiles(ctx context.Context, f imageref.Files, layer io.Reader) error {
	s := x.store
	ctx, done, err := s.client.WithLease(s.withNamespace(ForSwarm(ctx)))
	if err != nil {
		return err
	}
	defer done(context.WithoutCancel(ctx))
	if err := x.leaseLayers(ctx, f.Below); err != nil {
		return err
	}
	if _, err := s.blobs.write(ctx, ocispec.MediaTypeImageLayer, func(w io.Writer) error {
		return checkFiles(f, io.TeeReader(layer, w))
	}); err != nil {
		return err
	}
	if err := x.prepareFileList(ctx, f.Layer); err != nil {
		return err
	}

	return x.storeFiles(ctx, f)
}

// ShareFiles stores the layers of shipped files that this host has as the image f, which is of another stack.
func (x SwarmStore) ShareFiles(ctx context.Context, f imageref.Files) error {
	ctx, done, err := x.store.client.WithLease(x.store.withNamespace(ForSwarm(ctx)))
	if err != nil {
		return err
	}
	defer done(context.WithoutCancel(ctx))

	if err := x.leaseLayers(ctx, f.Layers()); err != nil {
		return err
	}

	return x.storeFiles(ctx, f)
}

// storeFiles stores and holds the image of shipped files. The lease of ctx has its layers.
func (x SwarmStore) storeFiles(ctx context.Context, f imageref.Files) error {
	s := x.store
	config, manifest, index := f.Documents()
	_, configErr := s.blobs.writeJSON(ctx, ocispec.MediaTypeImageConfig, json.RawMessage(config))
	_, manifestErr := s.blobs.writeJSON(ctx, ocispec.MediaTypeImageManifest, json.RawMessage(manifest))
	target, err := s.blobs.writeJSON(ctx, ocispec.MediaTypeImageIndex, json.RawMessage(index))
	if err := errors.Join(configErr, manifestErr, err); err != nil {
		return err
	}
	if err := s.blobs.labelChildren(ctx, target, false); err != nil {
		return err
	}
	if err := s.nameLock.LockContext(ctx); err != nil {
		return err
	}
	defer s.nameLock.Unlock()
	s.built(target.Digest.String())
	return s.setRecord(ctx, images.Image{Name: imageref.Full(f.Ref()), Target: target, Labels: sharedLabels()})
}

// leaseLayers keeps layers from the garbage collector while the lease of ctx lasts.
func (x SwarmStore) leaseLayers(ctx context.Context, layers []imageref.Layer) error {
	id, _ := leases.FromContext(ctx)
	for _, l := range layers {
		resource := leases.Resource{ID: l.Digest.String(), Type: "content"}
		if err := x.store.client.LeasesService().AddResource(ctx, leases.Lease{ID: id}, resource); err != nil {
			return err
		}
		if _, err := x.store.client.ContentStore().Info(ctx, l.Digest); err != nil {
			return err
		}
	}
	return nil
}

// checkFiles reads a layer, and returns an error unless it is that of f and within the limits for shipped files.
func checkFiles(f imageref.Files, layer io.Reader) error {
	sum, rest := digest.SHA256.Digester(), &io.LimitedReader{R: layer, N: f.Size}
	archive := tar.NewReader(io.TeeReader(rest, sum.Hash()))
	room := min(f.Size, cluster.MaxFilesSize) // sparse files could unpack to more than the archive
	for range cluster.MaxFiles + 1 {
		h, err := archive.Next()
		switch {
		case errors.Is(err, io.EOF) && (rest.N > 0 || sum.Digest() != f.Layer):
			return errs.Invalidf("the files do not match their checksum")
		case errors.Is(err, io.EOF):
			return nil
		case errors.Is(err, tar.ErrHeader) || errors.Is(err, io.ErrUnexpectedEOF):
			return errs.Invalidf("the archive is damaged: %v", err)
		case err != nil:
			return err
		case h.Typeflag != tar.TypeReg && h.Typeflag != tar.TypeDir && h.Typeflag != tar.TypeSymlink,
			path.Clean(h.Name) != h.Name, !strings.HasPrefix(h.Name+"/", cluster.FilesDir+"/"):
			return errs.Invalidf("%.200q is not a file, directory or link in %s", h.Name, cluster.FilesDir)
		case strings.Contains(h.Name, "/"+filelist.WhiteoutPrefix) && (len(f.Below) == 0 || !isPlainWhiteout(h)):
			return errs.Invalidf("%.200q has a name that is reserved in images", h.Name)
		case h.Size < 0 || h.Size > room:
			return errs.Invalidf("the files are larger than 1 GB or than their archive")
		}
		room -= h.Size
	}
	return errs.Invalidf("the archive has more than %d files", cluster.MaxFiles)
}

// isPlainWhiteout reports whether a header removes one file. Lists and writable copies know no other whiteouts.
func isPlainWhiteout(h *tar.Header) bool {
	_, name, _ := strings.Cut(h.Name, "/"+filelist.WhiteoutPrefix)
	special := name == "" || name == "." || name == ".." || strings.HasPrefix(name, filelist.WhiteoutPrefix)
	return h.Typeflag == tar.TypeReg && !special && !strings.Contains(name, "/")
}

// HoldFiles reports whether this host has shipped files, and if so holds them for a deploy.
func (x SwarmStore) HoldFiles(ctx context.Context, f imageref.Files) (bool, error) {
	if err := x.store.nameLock.LockContext(ctx); err != nil {
		return false, err
	}
	defer x.store.nameLock.Unlock()
	img, err := x.store.index.findID(x.store.withNamespace(ctx), f.ID().String())
	if err != nil || !img.complete {
		return false, ignoreNotFound(err)
	}
	x.store.built(img.id.String())
	// A new time of use keeps a removal that has begun from taking them.
	return true, x.noteOwner(ForSwarm(x.store.withNamespace(ctx)), img.id)
}

// HeldFiles returns the number and the size of a stack's uploads that wait for their deploy. A layer that they share
// counts once.
func (x SwarmStore) HeldFiles(ctx context.Context, stack string) (count int, size int64, err error) {
	all, err := x.store.index.entries(x.store.withNamespace(ctx))
	blobs := map[digest.Digest]int64{}
	for _, id := range x.store.held() {
		if e := all[digest.Digest(id)]; e != nil && e.filesOf() == stack {
			count++
			maps.Copy(blobs, e.blobs)
		}
	}
	for _, n := range blobs {
		size += n
	}
	return count, size, err
}
