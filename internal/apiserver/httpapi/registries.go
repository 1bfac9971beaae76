package httpapi

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Registries is the part of the image store that calls registries.
type Registries interface {
	Digest(ctx context.Context, ref string, auth *registry.AuthConfig) (registry.DistributionInspect, error)
	Login(ctx context.Context, auth registry.AuthConfig) (registry.AuthResponse, error)
	Search(ctx context.Context, term string, limit int, auth *registry.AuthConfig) ([]registry.SearchResult, error)
}

// SwarmImages has the images that nodes share. *share.Service implements it.
type SwarmImages interface {
	// Digest is Registries.Digest, but also finds these images.
	Digest(ctx context.Context, ref string, auth *registry.AuthConfig) (registry.DistributionInspect, error)
	// InspectSealed is Digest for a sealed stack.
	InspectSealed(ctx context.Context, r nodeapi.ImageRights, ref string, auth *registry.AuthConfig) (registry.DistributionInspect, error)
	// Rebuilt returns a pinned reference with the digest that its tag has now.
	Rebuilt(ctx context.Context, ref string) string
	HasFiles(ctx context.Context, f imageref.Files) (bool, error)
	AddFiles(ctx context.Context, f imageref.Files, layer io.Reader, limited bool) error
}

// registryHandlers serves requests that a registry answers.
type registryHandlers struct {
	registries Registries
	swarm      SwarmImages // may be nil
	isManager  func() bool
	stacks     func() (Stacks, error)
}

func (h *registryHandlers) routes() []route {
	return []route{
		{"GET /images/search", reads, slow, 0, h.search},
		{"GET /distribution/{name...}/json", reads, quick, 0, h.inspect},
		{"POST /auth", writes, slow, spec, h.login}, // a registry of skep's stores a new password
	}
}

func (h *registryHandlers) inspect(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := withLookupLimit(r.Context(), maxLookup)
	defer cancel()
	var d registry.DistributionInspect
	sealed, err := h.sealedRights(r)
	switch {
	case err != nil:
	case sealed != nil:
		d, err = h.inspectSealed(ctx, r, *sealed)
	case h.swarm != nil && h.isManager():
		d, err = h.swarm.Digest(ctx, r.PathValue("name"), authHeader(r))
	default:
		d, err = h.registries.Digest(ctx, r.PathValue("name"), authHeader(r))
	}
	if err != nil {
		// The limit for name servers has ended the request, not the client.
		if r.Context().Err() == nil && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return err
	}
	return writeJSON(w, r, http.StatusOK, d)
}

// login checks credentials with their registry.
func (h *registryHandlers) login(w http.ResponseWriter, r *http.Request) error {
	var auth registry.AuthConfig
	if err := readJSON(r, &auth); err != nil {
		return err
	}
	ctx := withoutNodeRights(r)
	if sealed, err := h.sealedRights(r); err != nil {
		return err
	} else if sealed != nil {
		ctx = image.ForSealed(ctx, *sealed)
	}
	resp, err := h.registries.Login(ctx, auth)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, resp)
}

func (h *registryHandlers) search(w http.ResponseWriter, r *http.Request) error {
	filters, err := knownFilters(r, filters.Search)
	if err != nil {
		return err
	}
	var limit int
	if n, err := intParam(r.URL.Query(), "limit"); err != nil {
		return err
	} else if n != nil {
		limit = *n
	}
	automated, err := boolFilter(filters, "is-automated", false)
	if err != nil {
		return err
	}
	official, err := boolFilter(filters, "is-official", false)
	if err != nil {
		return err
	}
	var stars int
	for v := range filters["stars"] {
		n, err := strconv.Atoi(v)
		if err != nil {
			return errs.Invalidf("invalid filter 'stars=%s': %v", v, err)
		}
		stars = max(stars, n)
	}
	list, err := h.registries.Search(r.Context(), r.URL.Query().Get("term"), limit, authHeader(r))
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(f registry.SearchResult) bool {
		_, hasFilter := filters["is-official"]
		return automated || hasFilter && f.IsOfficial != official || f.StarCount < stars // no image is automated any more
	})
	return writeJSON(w, r, http.StatusOK, orEmpty(list))
}
