package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// Load reads a tar in the format of docker save or an OCI layout, which may be compressed. It
// reports "Loaded image: x" for each name. If platforms are given, each image must support all of
// them.
func (s *Store) Load(ctx context.Context, tar io.Reader, progress Progress, only ...ocispec.Platform) error {
	defer s.metrics.Observe(counters.Images, "load", time.Now())
	ctx = s.withNamespace(ctx)
	ctx, done, err := s.client.WithLease(ctx)
	if err != nil {
		return err
	}
	defer done(context.WithoutCancel(ctx))
	store := archiveStore{s.client.ContentStore(), "load-" + ident.New() + "-"}
	defer func() {
		if err := store.dropPartial(context.WithoutCancel(ctx)); err != nil {
			s.log.Warn("cannot remove the partial blobs of an interrupted load", "err", err)
		}
	}()
	stream, err := Decompress(tar)
	if err != nil {
		return errs.Invalidf("unrecognized image format")
	}
	defer stream.Close()
	index, err := archive.ImportIndex(ctx, store, stream)
	if err != nil {
		return errs.Invalidf("%v", err)
	}
	loaded, err := s.blobs.manifests(ctx, index)
	if err != nil {
		return err
	}
	for _, d := range loaded {
		if err := s.register(ctx, d, only, progress); err != nil {
			return err
		}
	}
	return nil
}

// register unpacks a loaded image and names it.
func (s *Store) register(ctx context.Context, d ocispec.Descriptor, only []ocispec.Platform, progress Progress) error {
	name := d.Annotations[images.AnnotationImageName]
	if name == "" { // the name in an OCI layout is a full name or only a tag
		if n, err := reference.ParseNormalizedNamed(d.Annotations[ocispec.AnnotationRefName]); err == nil && !reference.IsNameOnly(n) {
			name = n.String()
		}
	}
	if err := s.blobs.labelChildren(ctx, d, true); err != nil { // an archive may lack some platforms
		return err
	}
	s.index.invalidate(d.Digest) // the archive may add platforms to an existing image
	m, err := s.index.meta(ctx, d)
	if err != nil {
		return errs.Invalidf("image %s: %v", d.Digest, err)
	}
	for _, p := range only {
		if pick(m.parts, platforms.OnlyStrict(p)) == nil {
			return errs.NotFoundf("the archive does not have image %s for the platform %s", cmp.Or(name, d.Digest.String()), platforms.FormatAll(p))
		}
	}
	if name == "" {
		if err := s.unpack(ctx, images.Image{Name: danglingPrefix + d.Digest.String(), Target: d}, m); err != nil {
			return s.keepUnusable(ctx, nil, d, err)
		}
		if err := s.setNameless(ctx, d); err != nil {
			return err
		}
		sendProgress(progress, jsonstream.Message{Stream: fmt.Sprintf("Loaded image ID: %s\n", m.id)})
		return nil
	}
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return errs.Invalidf("%v", err)
	}
	named = reference.TagNameOnly(named)
	if err := s.unpack(ctx, images.Image{Name: named.String(), Target: d}, m); err != nil {
		return s.keepUnusable(ctx, named, d, fmt.Errorf("image %s: %w", reference.FamiliarString(named), err))
	}
	if old, err := s.index.findName(ctx, named); err == nil && old.id != m.id {
		sendProgress(progress, jsonstream.Message{Stream: fmt.Sprintf("The image %s already exists, renaming the old one with ID %s to empty string\n", reference.FamiliarString(named), old.id)})
	}
	if err := s.setName(ctx, named.String(), d); err != nil {
		return err
	}
	s.event(events.ActionLoad, m.id.String(), reference.FamiliarString(named), nil)
	sendProgress(progress, jsonstream.Message{Stream: fmt.Sprintf("Loaded image: %s\n", reference.FamiliarString(named))})
	return nil
}

// keepUnusable stores an image whose layers cannot be unpacked, as Docker does, and returns the
// error. If another image, which may be in use, has the name, the new one is stored as a dangling image. It is not
// stored if the cause is the host, such as a full disk.
func (s *Store) keepUnusable(ctx context.Context, named reference.Named, target ocispec.Descriptor, cause error) error {
	cause = unpackError(ctx, cause)
	if !errdefs.IsInvalidArgument(cause) {
		return cause
	}
	if named != nil {
		if _, err := s.client.ImageService().Get(ctx, named.String()); errdefs.IsNotFound(err) {
			return errors.Join(cause, s.setName(ctx, named.String(), target))
		}
	}
	return errors.Join(cause, s.setNameless(ctx, target))
}

// Save writes images as a tar for Load and docker load. Without platforms, it includes all
// platforms that are present.
func (s *Store) Save(ctx context.Context, refs []string, w io.Writer, only ...ocispec.Platform) error {
	defer s.metrics.Observe(counters.Images, "save", time.Now())
	ctx = s.withNamespace(ctx)
	cs := s.client.ContentStore()
	opts := []archive.ExportOpt{archive.WithSkipMissing(cs)}
	var included platformSet
	for _, ref := range refs {
		images, err := s.imagesToSave(ctx, ref)
		if err != nil {
			return err
		}
		for _, f := range images {
			if err := included.add(ref, f, only); err != nil {
				return err
			}
			if isTagged(f.name) {
				opts = append(opts, archive.WithManifest(f.target, f.name.String()))
			} else {
				opts = append(opts, archive.WithManifest(f.target))
			}
			s.event(events.ActionSave, f.id.String(), ref, nil)
		}
	}
	return archive.Export(ctx, cs, w, append(opts, archive.WithPlatform(included))...)
}

// imagesToSave returns the images for an argument of save: one image or, for a repository without a tag,
// all of its tags.
func (s *Store) imagesToSave(ctx context.Context, ref string) ([]found, error) {
	f, err := s.index.find(ctx, ref)
	named, perr := reference.ParseNormalizedNamed(ref)
	if perr != nil || !reference.IsNameOnly(named) || err == nil && f.record == nil { // ref is an id, or has a tag or digest
		return []found{f}, err
	}
	tagged, terr := s.index.tagged(ctx, named)
	if terr != nil || len(tagged) == 0 {
		return []found{f}, errors.Join(err, terr)
	}
	return tagged, nil
}

// platformSet has the platforms to include in an archive. This host's platform comes first, because
// older clients load the first one.
type platformSet []ocispec.Platform

// add adds the platforms in only, which the image must have. If only is empty, it adds all that are present.
func (s *platformSet) add(ref string, f found, only []ocispec.Platform) error {
	for _, want := range only {
		p, err := f.forPlatform(ref, &want)
		if err != nil {
			return err
		}
		*s = append(*s, *p.desc.Platform)
	}
	for i := range f.parts {
		if p := &f.parts[i]; len(only) == 0 && p.present && p.desc.Platform != nil {
			*s = append(*s, *p.desc.Platform)
		}
	}
	return nil
}

// Match implements platforms.MatchComparer.
func (s platformSet) Match(p ocispec.Platform) bool {
	return slices.ContainsFunc(s, func(have ocispec.Platform) bool { return platforms.OnlyStrict(have).Match(p) })
}

// Less implements platforms.MatchComparer.
func (s platformSet) Less(a, b ocispec.Platform) bool { return platforms.Default().Less(a, b) }

func isTagged(n reference.Named) bool {
	_, tagged := n.(reference.NamedTagged)
	_, digested := n.(reference.Digested)
	return tagged && !digested
}

// Import creates an image with one layer from a tar of a file system. changes are Dockerfile
// instructions such as CMD, ENV and EXPOSE. It returns the image's id.
func (s *Store) Import(ctx context.Context, tar io.Reader, ref, message string, changes []string, platform *ocispec.Platform) (id string, err error) {
	defer s.metrics.Observe(counters.Images, "import", time.Now())
	ctx = s.withNamespace(ctx)
	name := ""
	if ref != "" {
		named, err := parseTarget(ref)
		if err != nil {
			return "", err
		}
		name = named.String()
	}
	now := time.Now().UTC()
	cfg := dockerspec.DockerOCIImage{}
	cfg.Platform = platforms.DefaultSpec()
	if platform != nil {
		cfg.Platform = *platform
	}
	cfg.Created = &now
	if cfg.Config, err = parseChanges(cfg.Config, changes); err != nil {
		return "", err
	}
	ctx, done, err := s.client.WithLease(ctx)
	if err != nil {
		return "", err
	}
	defer done(context.WithoutCancel(ctx))
	layer, err := s.blobs.writeLayer(ctx, tar)
	if err != nil {
		return "", err
	}
	cfg.RootFS = ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{layer.Digest}}
	cfg.History = []ocispec.History{{Created: &now, Comment: message}}
	m, err := s.createImage(ctx, name, cfg, []ocispec.Descriptor{layer})
	if err != nil {
		return "", err
	}
	s.event(events.ActionImport, m.id.String(), m.id.String(), nil)
	return m.id.String(), nil
}

// createImage creates an image from stored layers, unpacks it and names it.
func (s *Store) createImage(ctx context.Context, name string, cfg dockerspec.DockerOCIImage, layers []ocispec.Descriptor) (*meta, error) {
	target, err := s.blobs.writeImage(ctx, cfg, layers)
	if err != nil {
		return nil, err
	}
	m, err := s.index.meta(ctx, target)
	if err != nil {
		return nil, err
	}
	if err := s.unpack(ctx, images.Image{Name: name, Target: target}, m); err != nil {
		return nil, unpackError(ctx, err)
	}
	if name == "" {
		return m, s.setNameless(ctx, target)
	}
	return m, s.setName(ctx, name, target)
}

// unpackError returns err unchanged if the host or a cancellation has caused it. Otherwise the user's archive is at
// fault, and the error is errdefs.ErrInvalidArgument.
func unpackError(ctx context.Context, err error) error {
	for _, hostErr := range []error{unix.ENOSPC, unix.EDQUOT, unix.EIO, unix.EROFS, unix.EMFILE, unix.ENOMEM, context.Canceled, context.DeadlineExceeded} {
		if ctx.Err() != nil || errors.Is(err, hostErr) {
			return err
		}
	}
	return errs.Invalidf("the archive cannot be unpacked: %v", err)
}

func sendProgress(p Progress, m jsonstream.Message) {
	if p != nil {
		p(m)
	}
}
