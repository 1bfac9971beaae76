package membership

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
)

// A manager that was removed while it was down still has its log, and waits for an election. Only the answer of another
// manager tells it why it finds no leader.

var errRemoved = errs.Unavailablef("This node was removed from the swarm. Run `skep swarm leave --force` here, and join again if you " +
	"need the node. Do not use `--force-new-cluster`: the swarm goes on without it.")

// noteRemoval updates removed with the result of an attempt to begin a session. Success clears it, and the answer that
// this node was removed sets it. Other errors leave it as it is, since the attempts also go to this node's own manager
// part, which does not know of the removal.
func (m *member) noteRemoval(err error) {
	switch {
	case err == nil:
		m.removed.Store(false)
	case errdefs.IsPermissionDenied(err) &&
		strings.Contains(err.Error(), m.id.Peer().NodeID+" was removed from the swarm"): // all versions of skep send this text
		m.removed.Store(true)
	}
}

// Forward implements calls.Forwarder.
func (mgr *manager) Forward(ctx context.Context, name string, writes bool, body []byte) ([]byte, error) {
	out, err := mgr.server.Forward(ctx, name, writes, body)
	if errors.Is(err, dispatch.ErrNoLeader) {
		return nil, mgr.noLeaderError()
	}
	return out, err
}

// noLeaderError returns why this manager has no leader.
func (mgr *manager) noLeaderError() error {
	if mgr.m.removed.Load() {
		return errRemoved
	}
	return cmp.Or(mgr.writeError(), dispatch.ErrNoLeader)
}
