package httpapi

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// sealedRights returns the rights with which a request reaches registries: those of the sealed stack in its query, or of
// all stacks of a sealed client. They are nil for other requests.
func (h *registryHandlers) sealedRights(r *http.Request) (*nodeapi.ImageRights, error) {
	names := access.ImagesOf(rightsOf(r)).SealedStacks()
	if stack := r.URL.Query().Get("stack"); stack != "" {
		if err := access.ImagesOf(rightsOf(r)).Permit(stack); err != nil {
			return nil, err
		}
		names = []string{stack}
	}
	if len(names) == 0 {
		return nil, nil
	}
	stacks, err := h.stacks()
	if err != nil {
		return nil, err
	}
	var all nodeapi.ImageRights
	for _, name := range names {
		one, err := stacks.ImageRights(r.Context(), name)
		if err != nil {
			return nil, err
		}
		one.Admitted, one.Listed = slices.Concat(all.Admitted, one.Admitted), slices.Concat(all.Listed, one.Listed)
		one.Registries = slices.Concat(all.Registries, one.Registries)
		all = one
	}
	return &all, nil
}

// inspectSealed returns the image that a sealed stack would get for a reference. If the query names the stack, the answer
// for a tag that it may run as nodes find it can be empty.
func (h *registryHandlers) inspectSealed(ctx context.Context, r *http.Request, rights nodeapi.ImageRights) (registry.DistributionInspect, error) {
	ref := r.PathValue("name")
	if cluster.IsFiles(ref) { // a rollback asks whether its files still exist
		stack, _, _ := strings.Cut(strings.TrimPrefix(ref, cluster.FilesRepository+":"), "@")
		if err := access.ImagesOf(rightsOf(r)).Permit(stack); err != nil {
			return registry.DistributionInspect{}, err
		}
		d, err := h.swarm.Digest(ctx, cluster.FilesRepository+"@"+imageref.Key(ref), nil)
		return registry.DistributionInspect{Descriptor: ocispec.Descriptor{Digest: d.Descriptor.Digest}}, err
	}
	d, err := h.swarm.InspectSealed(ctx, rights, ref, authHeader(r))
	if err != nil && r.URL.Query().Has("stack") && !strings.Contains(ref, "@") && rights.Allows(ref) {
		return registry.DistributionInspect{}, nil
	}
	return d, err
}
