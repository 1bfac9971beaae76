package membership

import (
	"context"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// Reporter tells the leader which data a node has.
type Reporter struct{ Node *Node }

// Volumes reports the node's named volumes. Outside of a swarm it does nothing.
func (r Reporter) Volumes(ctx context.Context, report nodeapi.VolumeReport) error {
	m := r.Node.cur.Load()
	if m == nil {
		return nil
	}

	return m.client.ReportVolumes(ctx, report)
}

// Databases reports the databases in the layers of the node's containers, and returns the leader's orders.
func (r Reporter) Databases(ctx context.Context, report nodeapi.DatabaseReport) ([]nodeapi.DatabaseOrder, error) {
	m := r.Node.cur.Load()
	if m == nil {
		return nil, errNoSwarm
	}

	return m.client.ReportDatabases(ctx, report)
}
