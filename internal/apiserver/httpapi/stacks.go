package httpapi

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/internal/cluster"
)

// Stacks keeps the records of stacks. *stacks.API implements it.
type Stacks interface {
	List(ctx context.Context, rights *cluster.ClientRights) ([]cluster.StackStatus, error)
	Report(ctx context.Context, config string, r cluster.DeployReport, rights *cluster.ClientRights) (cluster.Deploy, error)
	Seals(ctx context.Context) ([]cluster.SealStatus, error)
	Seal(ctx context.Context, stack string, r cluster.SealRequest) (cluster.SealStatus, error)
	Unseal(ctx context.Context, stack string) (cluster.SealStatus, error)
	ImageRights(ctx context.Context, stack string) (cluster.ImageRights, error)
	Built(ctx context.Context, stack, digest string) error
}

// stackHandlers serves stacks and their deploys.
type stackHandlers struct{ control func() (Stacks, error) }

func (h *stackHandlers) routes() []route {
	return []route{
		{"GET /skep/stacks", reads, listing, 0, h.list},
		{"POST /skep/revisions/{id}/deploy", writes, slow, spec, h.report},
		{"GET /skep/seals", reads, listing, 0, callHandler(h.control, Stacks.Seals)},
		{"POST /skep/stacks/{name}/seal", writes, slow, spec, h.seal},
		{"DELETE /skep/stacks/{name}/seal", writes, slow, 0, h.unseal},
	}
}

func (h *stackHandlers) list(w http.ResponseWriter, r *http.Request) error {
	return callHandler(h.control, func(c Stacks, ctx context.Context) ([]cluster.StackStatus, error) {
		return c.List(ctx, rightsOf(r).Rights())
	})(w, r)
}

func (h *stackHandlers) report(w http.ResponseWriter, r *http.Request) error {
	var report cluster.DeployReport
	if err := readJSON(r, &report); err != nil {
		return err
	}
	return callHandler(h.control, func(c Stacks, ctx context.Context) (cluster.Deploy, error) {
		return c.Report(ctx, r.PathValue("id"), report, rightsOf(r).Rights())
	})(w, r)
}

func (h *stackHandlers) seal(w http.ResponseWriter, r *http.Request) error {
	var req cluster.SealRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	return callHandler(h.control, func(c Stacks, ctx context.Context) (cluster.SealStatus, error) {
		return c.Seal(ctx, r.PathValue("name"), req)
	})(w, r)
}

func (h *stackHandlers) unseal(w http.ResponseWriter, r *http.Request) error {
	return callHandler(h.control, func(c Stacks, ctx context.Context) (cluster.SealStatus, error) {
		return c.Unseal(ctx, r.PathValue("name"))
	})(w, r)
}
