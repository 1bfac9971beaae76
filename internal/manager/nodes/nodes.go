// Package nodes answers the calls about reboots, and says what the loss of a node would cost. Package reboot carries
// reboots out.
package nodes

import (
	"context"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/skepapi"
)

// API implements the calls on one manager. An exported method asks the leader if necessary, and an unexported one does
// the work there.
type API struct {
	// Losses says what the loss of their node would cost of the kept volumes. It may be nil.
	Losses func(context.Context) ([]skepapi.Loss, error)

	calls *calls.Table
	self  string
	find  func(ctx context.Context, ref string) (swarm.Node, error)
}

type none struct{}

// New adds the calls to the table of the manager with the node id self. find returns a node by its name or id.
func New(t *calls.Table, self string, find func(context.Context, string) (swarm.Node, error)) *API {
	return calls.Add(t, func(t *calls.Table) *API {
		a := &API{calls: t, self: self, find: find}
		calls.Register(t, "risks", calls.ReadsObserved, a.risks)
		calls.Register(t, "reboots", calls.Reads, a.reboots)
		calls.Register(t, "reboot.request", calls.Writes, a.request)
		calls.Register(t, "reboot.cancel", calls.Writes, a.cancel)
		return a
	})
}
