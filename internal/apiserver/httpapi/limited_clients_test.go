package httpapi

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/engine"
)

func (h *hostOfTwo) Logs(_ context.Context, _ string, _ engine.LogsOptions, head func(bool), _ func(engine.LogEntry) error) error {
	head(false)
	return nil
}

func (h *hostOfTwo) Stats(context.Context, string) (container.StatsResponse, error) {
	return container.StatsResponse{}, nil
}

// TestProgramsWorkWithLimitedRights sends the requests of programs that are commonly given limited access
// to the API.
func TestProgramsWorkWithLimitedRights(t *testing.T) {
	const base = "/_ping /version /info /events /containers/json?all=1 /containers/own-container/json "
	programs := map[string]struct {
		role  cluster.Role
		paths string
	}{
		"Traefik":    {read, base + "/services /services/own-service /tasks /networks?filters={\"scope\":[\"swarm\"]} /nodes /nodes/m1"},
		"Prometheus": {read, base + "/services /tasks /nodes /networks"},
		"diun":       {read, base + "/images/own-image/json /services"},
		"homepage":   {read, base + "/containers/own-container/stats?stream=0&one-shot=1 /services/own-service /tasks"},
		"Dozzle":     {logs, base + "/containers/own-container/logs?stdout=1 /containers/own-container/stats?stream=0&one-shot=1 /nodes /services /tasks"},
		"Portainer":  {logs, base + "/images/json /volumes /networks /networks/own-network /services /services/own-service/logs?stdout=1 /tasks /nodes /swarm /secrets /configs /plugins"},
	}
	synctest.Test(t, func(t *testing.T) {
		s, _ := twoStacks(t)
		h := s.Handler()
		for name, p := range programs {
			for _, stacks := range [][]string{nil, {own}} {
				id := &access.Identity{Name: name, ClientRights: cluster.ClientRights{Role: p.role, Stacks: stacks}}
				for path := range strings.FieldsSeq(p.paths) {
					if code, body := answer(t, h, httptest.NewRequest("GET", "/v1.41"+path, nil), id); code != 200 || stacks != nil && strings.Contains(body, foreign) {
						t.Errorf("%s for %q: GET %s: %d %.300s", name, stacks, path, code, body)
					}
				}
			}
		}
	})
}
