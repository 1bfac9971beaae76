package httpapi

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/internal/manager/control"
)

// Jobs contains the jobs of the swarm and their runs.
type Jobs interface {
	// List returns the job with a name or id, or all jobs if ref is empty.
	List(ctx context.Context, ref string) ([]control.Job, error)
}

// jobHandlers serves what the Docker Engine API does not have about jobs.
type jobHandlers struct{ control func() (Jobs, error) }

func (h *jobHandlers) routes() []route {
	return []route{
		{"GET /skep/jobs", reads, listing, 0, h.list},
		{"GET /skep/jobs/{id}", reads, quick, 0, h.inspect},
	}
}

func (h *jobHandlers) list(w http.ResponseWriter, r *http.Request) error {
	if _, err := knownFilters(r, nil); err != nil { // this list has no filters, so any is refused
		return err
	}
	all, err := h.jobs(r)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, all)
}

func (h *jobHandlers) inspect(w http.ResponseWriter, r *http.Request) error {
	one, err := h.jobs(r)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, one[0])
}

func (h *jobHandlers) jobs(r *http.Request) ([]control.Job, error) {
	c, err := h.control()
	if err != nil {
		return nil, err
	}
	return c.List(r.Context(), r.PathValue("id"))
}
