package servicelogs

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// incomplete returns Docker's error for nodes whose logs are missing, or nil if there are none.
func (r *reading) incomplete(ctx context.Context, missing map[string]bool) error {
	if len(missing) == 0 {
		return nil
	}

	known := map[string]string{}
	for _, h := range r.Control.Removals() {
		known[h.NodeID] = "node " + h.Name + " was removed, and its logs with it"
	}
	nodes, _ := r.Control.Nodes(ctx, nil) // after an error, nodes are named by their ids
	for _, n := range nodes {
		if n.Description.Hostname != "" {
			known[n.ID] = "node " + n.Description.Hostname + " is not available"
		}
	}

	var reasons []string
	for id := range missing {
		if known[id] == "" {
			known[id] = "node " + id + " is not available"
		}
		reasons = append(reasons, known[id])
	}
	slices.Sort(reasons)

	const text = "warning: incomplete log stream. some logs could not be retrieved for the following reasons: %s"
	return errs.Unavailablef(text, strings.Join(reasons, ", "))
}

// lostNodes returns when each node that is down or removed was last there, by its id.
func lostNodes(nodes []swarm.Node, removals []cluster.Happening) map[string]time.Time {
	lost := map[string]time.Time{}
	for _, h := range removals {
		lost[h.NodeID] = h.Time
	}
	for _, n := range nodes {
		if n.Status.State != swarm.NodeStateReady {
			lost[n.ID] = n.UpdatedAt
		}
	}

	return lost
}

// mayHaveLines reports whether the answer to a request would mislead without the logs of a lost node. hadTask means
// that the history of the service has a task there, and empty that the other nodes have no line.
//
// A request for all lines is answered with those that still exist, unless none does. The history is short, so a period
// without any line may be that of any node.
func (o Options) mayHaveLines(lostAt time.Time, hadTask, empty bool) bool {
	if o.Tail == 0 || o.Since.After(lostAt) {
		return false
	}
	if o.Since.IsZero() && o.Until.IsZero() {
		return hadTask && empty
	}

	return hadTask || empty
}
