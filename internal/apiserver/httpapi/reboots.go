package httpapi

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/internal/skepapi"
)

// Reboots reboots nodes, and says what the loss of one would cost. *nodes.API implements it.
type Reboots interface {
	Risks(ctx context.Context) ([]skepapi.Risk, error)
	Reboots(ctx context.Context) ([]skepapi.RebootStatus, error)
	Reboot(ctx context.Context, req skepapi.RebootRequest) (skepapi.RebootPlan, error)
	CancelReboots(ctx context.Context) ([]skepapi.RebootStatus, error)
}

func rebootRoutes(control func() (Reboots, error)) []route {
	request := func(w http.ResponseWriter, r *http.Request) error {
		var req skepapi.RebootRequest
		if err := readJSON(r, &req); err != nil {
			return err
		}
		return callHandler(control, func(c Reboots, ctx context.Context) (skepapi.RebootPlan, error) { return c.Reboot(ctx, req) })(w, r)
	}
	return []route{
		{"GET /skep/risks", reads, listing, 0, callHandler(control, Reboots.Risks)},
		{"GET /skep/reboots", reads, quick, 0, callHandler(control, Reboots.Reboots)},
		{"POST /skep/reboots", writes, slow, tiny, request},
		{"POST /skep/reboots/cancel", writes, slow, 0, callHandler(control, Reboots.CancelReboots)},
	}
}
