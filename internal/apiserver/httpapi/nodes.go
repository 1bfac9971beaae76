package httpapi

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/filters"
)

// Nodes contains the nodes of the swarm. A ref is an id, a name or a unique prefix of an id, as in all
// interfaces of the swarm.
type Nodes interface {
	List(ctx context.Context, filters Filters) ([]swarm.Node, error)
	Get(ctx context.Context, ref string) (swarm.Node, error)
	Update(ctx context.Context, ref string, version uint64, spec swarm.NodeSpec) error
	Remove(ctx context.Context, ref string, force bool) error
}

// nodeHandlers serves the nodes of the swarm.
type nodeHandlers struct{ control func() (Nodes, error) }

func (h *nodeHandlers) routes() []route {
	return []route{
		{"GET /nodes", reads, listing, 0, listObjects(h.control, Nodes.List, filters.Nodes)},
		{"GET /nodes/{id}", reads, quick, 0, inspectObject(h.control, Nodes.Get)},
		{"POST /nodes/{id}/update", writes, slow, spec, updateObject(h.control, "node", Nodes.Update)},
		{"DELETE /nodes/{id}", writes, slow, 0, h.remove},
	}
}

func (h *nodeHandlers) remove(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	return c.Remove(r.Context(), r.PathValue("id"), boolParam(r.URL.Query(), "force"))
}
