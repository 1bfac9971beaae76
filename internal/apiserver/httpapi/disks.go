package httpapi

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Disks asks all nodes about their disks.
type Disks interface {
	Disks(ctx context.Context, q nodeapi.DiskQuery) ([]skepapi.NodeDisk, error)
}

// diskHandlers serves the disks of the swarm's nodes.
type diskHandlers struct{ disks Disks }

func (h *diskHandlers) routes() []route {
	return []route{{"GET /skep/disks", reads, slow, 0, h.list}} // calls all nodes
}

func (h *diskHandlers) list(w http.ResponseWriter, r *http.Request) error {
	all, err := h.disks.Disks(r.Context(), nodeapi.DiskQuery{Details: boolParam(r.URL.Query(), "details")})
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, all)
}
