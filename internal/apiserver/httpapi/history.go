package httpapi

import (
	"context"
	"net/http"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Usage returns what nodes, tasks and containers have used.
type Usage interface {
	Usage(ctx context.Context, q cluster.UsageQuery) (cluster.Usage, error)
}

// historyHandlers serves the use of resources in the last hour.
type historyHandlers struct{ usage Usage }

func (h *historyHandlers) routes() []route {
	return []route{{"GET /skep/usage", reads, slow, 0, h.get}} // may ask the leader
}

// get handles GET /skep/usage.
func (h *historyHandlers) get(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	q := cluster.UsageQuery{Services: query["service"], Tasks: query["task"], Nodes: query["node"], Containers: query["container"]}
	if len(q.Containers) > 0 && len(query) > 1 {
		return errs.Invalidf("container cannot be combined with other parameters")
	}
	for key, refs := range query {
		if !slices.Contains([]string{"service", "task", "node", "container"}, key) {
			return errs.Invalidf("unknown parameter %q", elideMiddle(key))
		}
		if slices.Contains(refs, "") || len(refs) > maxFilters {
			return errs.Invalidf("invalid parameter %s", key)
		}
	}
	usage, err := h.usage.Usage(r.Context(), q)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, usage)
}
