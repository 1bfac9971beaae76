package share

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// SealedDigest returns the digest with which the leader may admit an image to a sealed stack.
func (s *Service) SealedDigest(ctx context.Context, r nodeapi.ImageRights, ref string, auth *registry.AuthConfig) (string, error) {
	if listed, found := s.findListed(ctx, r, ref, auth); found {
		return listed.Descriptor.Digest.String(), nil
	}
	digest, err := image.Sealed{Store: s.Images, Rights: r}.Prove(ctx, ref, auth)
	return digest.String(), err
}

// InspectSealed is Digest for a sealed stack. Nodes are asked only about the images that it may run.
func (s *Service) InspectSealed(ctx context.Context, r nodeapi.ImageRights, ref string, auth *registry.AuthConfig) (registry.DistributionInspect, error) {
	if listed, found := s.findListed(ctx, r, ref, auth); found {
		return listed, nil
	}
	var held nodeapi.HeldImage
	if strings.Contains(ref, "@") && r.Allows(ref) {
		answer, _ := s.ask(ctx, nodeapi.ImageQuery{Op: nodeapi.ImageFind, Ref: imageref.Full(ref)}) // without one, the registry decides
		if held = answer.Image; held.Local {
			return inspectOf(held), nil
		}
	}
	var remote registry.DistributionInspect
	digest, err := image.Sealed{Store: s.Images, Rights: r}.Prove(ctx, ref, auth)
	if err == nil {
		name, _, _ := strings.Cut(ref, "@")
		remote, err = s.Images.Digest(image.ForSealed(ctx, r), name+"@"+digest.String(), auth)
	}
	if err != nil && held.Digest != "" {
		return inspectOf(held), nil
	}
	return remote, err
}

// findListed returns what a tag that an admin has listed means for any service, unless ref has another digest.
func (s *Service) findListed(ctx context.Context, r nodeapi.ImageRights, ref string, auth *registry.AuthConfig) (_ registry.DistributionInspect, found bool) {
	tag, digest, pinned := strings.Cut(ref, "@")
	if !slices.Contains(r.Listed, imageref.Key(tag)) {
		return registry.DistributionInspect{}, false
	}
	d, err := s.Digest(image.ForSealedTask(ctx, r), tag, auth)
	return d, err == nil && (!pinned || d.Descriptor.Digest.String() == digest)
}
