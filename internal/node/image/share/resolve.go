package share

import (
	"context"
	"strings"

	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Digest returns the image that a service of this manager would run: one that was built or loaded on a manager, or else
// the registry's. Clients pin what it returns.
func (s *Service) Digest(ctx context.Context, ref string, auth *registry.AuthConfig) (registry.DistributionInspect, error) {
	local := s.findLocal(ctx, ref)
	if local.Digest != "" && !registryFirst(local.Ref) {
		return inspectOf(local), nil
	}
	remote, err := s.Images.Digest(ctx, ref, auth)
	if err != nil && local.Digest != "" {
		return inspectOf(local), nil
	}
	return remote, err
}

// Rebuilt replaces the digest in NAME:TAG@DIGEST by the one that the tag has now, if both images were built or loaded
// in the swarm. Otherwise it returns ref.
func (s *Service) Rebuilt(ctx context.Context, ref string) string {
	name, old, pinned := strings.Cut(ref, "@")
	if named, err := reference.ParseNormalizedNamed(name); !pinned || err != nil || reference.IsNameOnly(named) {
		return ref
	}
	current := s.findLocal(ctx, name)
	if current.Digest == "" || current.Digest == old || s.findLocal(ctx, ref).Digest == "" {
		return ref
	}
	return name + "@" + current.Digest
}

// findLocal returns an image of the swarm that no registry is known to have, or zero.
func (s *Service) findLocal(ctx context.Context, ref string) nodeapi.HeldImage {
	if ref = imageref.Full(ref); ref == "" || imageref.IsShipped(ref) {
		return nodeapi.HeldImage{}
	}
	answer, err := s.ask(ctx, nodeapi.ImageQuery{Op: nodeapi.ImageFind, Ref: ref})
	if err != nil || !answer.Image.Local {
		return nodeapi.HeldImage{}
	}
	return answer.Image
}

// registryFirst reports whether a full reference is a tag in another registry than docker.io. That registry then
// decides what the tag means, although a manager may have built something under the name.
func registryFirst(ref string) bool {
	return !strings.Contains(ref, "@") && !strings.HasPrefix(ref, "docker.io/")
}

func inspectOf(h nodeapi.HeldImage) registry.DistributionInspect {
	out := registry.DistributionInspect{
		Descriptor: ocispec.Descriptor{MediaType: h.MediaType, Digest: digest.Digest(h.Digest), Size: h.Size},
	}
	for _, name := range h.Platforms {
		if p, err := platforms.Parse(name); err == nil {
			out.Platforms = append(out.Platforms, p)
		}
	}
	return out
}
