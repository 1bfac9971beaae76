package image

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/image"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
)

// part is one manifest of an image: the image for one platform, or attestations of another
// manifest.
type part struct {
	desc     ocispec.Descriptor
	present  bool // the manifest and its configuration are in the store
	complete bool // all layers are present too
	manifest ocispec.Manifest
	config   dockerspec.DockerOCIImage
	blobs    map[digest.Digest]int64 // the sizes of its blobs in the store, including the manifest
}

// BuildKit marks manifests of attestations with these annotations.
const (
	refType   = "vnd.docker.reference.type"
	refDigest = "vnd.docker.reference.digest"
)

// An index may be malicious and list a large manifest many times.
const (
	maxParts   = 1000
	maxIndexed = 4 * maxManifest // bytes of all manifests and configurations of an image, and of all statements
)

func (p *part) isAttestation() bool { return p.desc.Annotations[refType] == "attestation-manifest" }

func (p *part) chainID() digest.Digest { return identity.ChainID(p.config.RootFS.DiffIDs) }

// parts reads the manifests of a target, as far as they are present.
func (b blobs) parts(ctx context.Context, target ocispec.Descriptor) ([]part, error) {
	if !images.IsIndexType(target.MediaType) {
		target.Annotations = nil
		p, err := b.part(ctx, target)
		return []part{p}, err
	}
	all, err := b.manifests(ctx, target)
	if err != nil {
		return nil, err
	}
	var parts []part
	var read int64
	for _, d := range all {
		p, err := b.part(ctx, d)
		if err != nil {
			return nil, err
		}
		if read += p.blobs[d.Digest] + p.blobs[p.manifest.Config.Digest]; read > maxIndexed || len(parts) >= maxParts {
			return nil, errs.Invalidf("image index %s has more or longer manifests than an image may", target.Digest)
		}
		parts = append(parts, p)
	}
	return parts, nil
}

// part reads one manifest and its configuration, and finds out which of its blobs are present.
func (b blobs) part(ctx context.Context, desc ocispec.Descriptor) (part, error) {
	p := part{desc: desc, blobs: map[digest.Digest]int64{}}
	hasManifest, err := b.readIfPresent(ctx, &p, desc, &p.manifest)
	if !hasManifest || err != nil || !images.IsManifestType(desc.MediaType) {
		return p, err
	}
	if p.isAttestation() {
		p.present = true
	} else if p.present, err = b.readIfPresent(ctx, &p, p.manifest.Config, &p.config); err != nil {
		return p, err
	}
	p.complete = p.present
	for _, l := range p.manifest.Layers {
		info, err := b.client.ContentStore().Info(ctx, l.Digest)
		switch {
		case err == nil:
			p.blobs[l.Digest] = info.Size
		case errdefs.IsNotFound(err):
			p.complete = false
		default:
			return p, err
		}
	}
	// A descriptor without a platform, as that of an image without an index, gets the one of the configuration.
	if p.present && p.desc.Platform == nil && !p.isAttestation() {
		platform := platforms.Normalize(p.config.Platform)
		p.desc.Platform = &platform
	}
	return p, nil
}

// readIfPresent reads a document of p into v. It returns false if the document is missing.
func (b blobs) readIfPresent(ctx context.Context, p *part, desc ocispec.Descriptor, v any) (present bool, err error) {
	raw, err := content.ReadBlob(ctx, b.limited(), desc)
	if errdefs.IsNotFound(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := json.Unmarshal(raw, v); err != nil {
		return false, errs.Invalidf("%s: %v", desc.Digest, err)
	}
	p.blobs[desc.Digest] = int64(len(raw))
	return true, nil
}

// pick returns the present manifest that matches a platform best, or nil. It prefers one with all its layers.
func pick(parts []part, matcher platforms.MatchComparer) *part {
	var best *part
	for i := range parts {
		p := &parts[i]
		if !p.present || p.isAttestation() || !matcher.Match(*p.desc.Platform) {
			continue
		}
		// Completeness decides first, then the matcher's order of platforms.
		if best == nil || p.complete && !best.complete || p.complete == best.complete && matcher.Less(*p.desc.Platform, *best.desc.Platform) {
			best = p
		}
	}
	return best
}

// forPlatform returns the manifest for a platform. Nil stands for this host's.
func (f found) forPlatform(ref string, platform *ocispec.Platform) (*part, error) {
	if platform == nil {
		return f.part, nil
	}
	if p := pick(f.parts, platforms.OnlyStrict(*platform)); p != nil {
		return p, nil
	}
	return nil, notProvided(ref, *platform)
}

func notProvided(ref string, platform ocispec.Platform) error {
	return errs.NotFoundf("image with reference %s was found but does not provide the specified platform (%s)", ref, platforms.FormatAll(platform))
}

// summaries returns the manifests of an image for the API. users has the containers by the ids of
// their images.
func (s *Store) summaries(ctx context.Context, m *meta, users map[string][]string) []image.ManifestSummary {
	list := make([]image.ManifestSummary, 0, len(m.parts))
	for i := range m.parts {
		p := &m.parts[i]
		sum := image.ManifestSummary{ID: p.desc.Digest.String(), Descriptor: p.desc, Available: p.complete, Kind: image.ManifestKindUnknown}
		for _, n := range p.blobs {
			sum.Size.Content += n
		}
		sum.Size.Total = sum.Size.Content
		switch {
		case p.isAttestation():
			sum.Kind = image.ManifestKindAttestation
			sum.AttestationData = &image.AttestationProperties{For: digest.Digest(p.desc.Annotations[refDigest])}
		case p.desc.Platform != nil:
			sum.Kind = image.ManifestKindImage
			data := &image.ImageProperties{Platform: *p.desc.Platform, Containers: append([]string{}, users[p.desc.Digest.String()]...)}
			for _, n := range s.sizes.unpackedSizes(ctx, p) {
				data.Size.Unpacked += n
			}
			sum.Size.Total += data.Size.Unpacked
			sum.ImageData = data
		}
		list = append(list, sum)
	}
	return list
}

// chains returns the names of the snapshots of a manifest's layers, lowest first.
func chains(p *part) []digest.Digest {
	return identity.ChainIDs(slices.Clone(p.config.RootFS.DiffIDs))
}

// RemovePlatforms removes the content of an image for some platforms. The image keeps its names and
// other platforms.
func (s *Store) RemovePlatforms(ctx context.Context, ref string, which []ocispec.Platform, force bool) ([]image.DeleteResponse, error) {
	ctx = s.withNamespace(ctx)
	if err := s.nameLock.LockContext(ctx); err != nil {
		return nil, err
	}
	defer s.nameLock.Unlock()
	f, err := s.index.findWithAllNames(ctx, ref)
	if err != nil {
		return nil, err
	}
	if err := refuseLocal("removing", f.protectedTag(ctx, "")); err != nil {
		return nil, err
	}
	var toRemove []*part
	present := 0
	for i := range f.parts {
		if f.parts[i].present && !f.parts[i].isAttestation() {
			present++
		}
	}
	for _, platform := range which {
		p, err := f.forPlatform(ref, &platform)
		if err != nil {
			return nil, err
		}
		if slices.Contains(toRemove, p) {
			continue
		}
		if err := s.checkNotInUse(p.desc.Digest, force); err != nil {
			return nil, err
		}
		toRemove = append(toRemove, p)
	}
	if len(toRemove) == present {
		return nil, errs.Conflictf("conflict: unable to delete the only platforms that are here of %s: remove the image", ref)
	}
	defer s.index.invalidate(f.id)
	var lines []image.DeleteResponse
	for _, p := range toRemove {
		// The garbage collector also removes the content to which only this manifest refers.
		if err := ignoreNotFound(s.client.ContentStore().Delete(ctx, p.desc.Digest)); err != nil {
			return lines, err
		}
		lines = append(lines, image.DeleteResponse{Deleted: p.desc.Digest.String()})
	}
	return lines, nil
}
