package deploy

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

// leaderEvery is how often a deployment that waits looks for a leader.
const leaderEvery = 5 * time.Second

// checkLeader updates w.Leaderless. It leaves other errors to the next refresh.
func (w *Watcher) checkLeader(ctx context.Context) {
	switch {
	case w.leaderChecked.IsZero(): // the first call: the deployment has just changed the swarm, so there was a leader
	case time.Since(w.leaderChecked) < leaderEvery:
		return
	default:
		_, err := NodesWithLeader(ctx, w.API, client.NodeListOptions{})
		w.Leaderless = errors.Is(err, ErrNoLeader)
	}
	w.leaderChecked = time.Now()
}

// MaxOutage is how long a client waits for managers without a leader.
const MaxOutage = time.Minute

// Temporary reports whether an error means that managers have no leader, or that the daemon does
// not answer.
func Temporary(err error) bool {
	return errdefs.IsUnavailable(err) || client.IsErrConnectionFailed(err)
}
