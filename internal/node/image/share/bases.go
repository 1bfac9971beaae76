package share

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// FetchBase gets a base image that was built or loaded on another manager, so that a deploy does not depend on which manager
// builds. It does nothing for other images, for a name that this host has itself, and on workers.
func (s *Service) FetchBase(ctx context.Context, ref string) error {
	ref = imageref.Full(ref)
	if ref == "" || registryFirst(ref) {
		return nil
	}
	if own, err := s.held(ctx, ref); len(own) > 0 || err != nil {
		return err
	}
	if s.findLocal(ctx, ref).Digest == "" {
		return nil
	}

	f := fetch{Service: s, ref: ref}
	return s.MakeRoom(ctx, func() error { return f.fromPeers(image.ForSwarm(ctx), f.source(ctx, nil)) })
}

// IsSwarmImage reports whether a name stands for an image that skep ships, or that was built or loaded on a manager. As
// in Digest, a name that begins with a registry is decided by that.
func (s *Service) IsSwarmImage(ctx context.Context, ref string) bool {
	full := imageref.Full(ref)

	return imageref.IsShipped(full) || !registryFirst(full) && s.findLocal(ctx, full).Digest != ""
}

// SealedBases gets the base images of a sealed stack.
type SealedBases struct {
	Service *Service
	Rights  nodeapi.ImageRights
}

// Base is image.Sealed.Base, after FetchBase for an image that the seal lists.
func (b SealedBases) Base(ctx context.Context, ref string, platform ocispec.Platform, auth *registry.AuthConfig, pull bool) (digest.Digest, []byte, error) {
	listed := slices.Contains(b.Rights.Listed, imageref.Key(ref))
	if pull && listed && b.Service.IsSwarmImage(ctx, ref) {
		pull = false
	}

	if !pull && listed {
		if err := b.Service.FetchBase(ctx, ref); err != nil {
			return "", nil, err
		}
	}

	return image.Sealed{Store: b.Service.Images, Rights: b.Rights}.Base(ctx, ref, platform, auth, pull)
}
