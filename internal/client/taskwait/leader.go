// Package taskwait has what commands need to wait for tasks: when to give up, and how to say why.
package taskwait

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// ErrNoLeader is the error of NodesWithLeader for a swarm without a leader.
var ErrNoLeader = errors.New("the swarm has no leader: the change continues when more than half of the managers are up")

// NodesWithLeader lists the nodes, and fails if none of them leads: then a change makes no progress.
func NodesWithLeader(ctx context.Context, api client.APIClient, opts client.NodeListOptions) (client.NodeListResult, error) {
	r, err := api.NodeList(ctx, opts)
	if err == nil && !slices.ContainsFunc(r.Items, func(n swarm.Node) bool { return n.ManagerStatus != nil && n.ManagerStatus.Leader }) {
		err = ErrNoLeader
	}
	return r, err
}

// MaxOutage is how long a client waits for managers without a leader.
const MaxOutage = time.Minute

// Temporary reports whether an error means that managers have no leader, or that the daemon does
// not answer.
func Temporary(err error) bool {
	return errdefs.IsUnavailable(err) || client.IsErrConnectionFailed(err)
}
