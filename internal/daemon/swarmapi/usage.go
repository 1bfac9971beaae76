package swarmapi

import (
	"cmp"
	"context"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
	"github.com/skep-dev/skep/internal/telemetry/history"
)

// usage returns the resource usage of this host, its containers and, on a manager, the swarm.
type usage struct {
	here *history.Recorder
	node *membership.Node
	host string // id of the host, which identifies it outside of a swarm
}

// Usage implements httpapi.Usage.
func (u usage) Usage(ctx context.Context, q skepapi.UsageQuery) (skepapi.Usage, error) {
	id := cmp.Or(u.node.NodeID(), u.host)
	if len(q.Containers) > 0 {
		return u.here.Usage(id, q)
	}
	c, err := awaitManager(u.node)
	if err != nil { // not a manager: it can answer only about itself
		onlyThisHost := q.All() || len(q.Services)+len(q.Tasks) == 0 && len(q.Nodes) == 1 && q.Nodes[0] == id
		if !onlyThisHost {
			return skepapi.Usage{}, err
		}
		return u.here.Usage(id, q)
	}
	out, err := c.Usage.Get(ctx, q)
	if err != nil || !q.All() {
		return out, err
	}
	here, err := u.here.Usage(id, q) // the leader knows nodes and tasks, but not the containers of this host
	out.Containers = here.Containers
	return out, err
}
