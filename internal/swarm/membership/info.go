package membership

import (
	"cmp"
	"context"
	"slices"
	"strings"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
)

// Control returns the API of the swarm. On a node that is not a manager it returns
// errdefs.ErrUnavailable with Docker's text.
func (n *Node) Control() (*control.API, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.control, nil
}

// Grants returns the calls about access to the swarm. Its errors are those of Control.
func (n *Node) Grants() (*grants.API, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.grants, nil
}

// Gateways returns the calls about the gateway. Its errors are those of Control.
func (n *Node) Gateways() (*gateways.API, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.gateways.API, nil
}

// Data returns the calls about the data of volumes. Its errors are those of Control.
func (n *Node) Data() (*volumes.API, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.data, nil
}

// Info returns the Swarm section of GET /info. It never blocks.
func (n *Node) Info(ctx context.Context) api.Info {
	resuming, m := n.resuming(), n.cur.Load()
	if damage := n.damage.Load(); damage != nil {
		return api.Info{LocalNodeState: api.LocalNodeStateError, Error: (*damage).Error()}
	}
	if l := n.locked.Load(); l != nil {
		return api.Info{
			NodeAddr: l.state.Advertise.Addr().String(), LocalNodeState: api.LocalNodeStateLocked, Error: errLocked.Error(),
		}
	}
	switch {
	case m == nil && resuming: // not "inactive", or a client might create another swarm
		return api.Info{LocalNodeState: api.LocalNodeStatePending}
	case m == nil:
		return api.Info{LocalNodeState: api.LocalNodeStateInactive}
	}
	st, session, err := m.snapshot()
	if duplicate := m.duplicateError(); duplicate != nil {
		return api.Info{NodeID: st.NodeID, NodeAddr: st.Advertise.Addr().String(), LocalNodeState: api.LocalNodeStateError, Error: duplicate.Error()}
	}
	info := api.Info{
		NodeID: st.NodeID, NodeAddr: st.Advertise.Addr().String(), LocalNodeState: api.LocalNodeStateActive,
		RemoteManagers: peers(st.Managers),
	}
	switch {
	case isClosed(m.done):
		info.LocalNodeState = api.LocalNodeStateError
	case session.Leader == "" && st.Joined == "" && m.boot == nil: // no session yet, not in the Raft group, and not the founder
		info.LocalNodeState = api.LocalNodeStatePending
	}
	if err != nil {
		info.Error = err.Error()
	}
	if mgr := m.manager.Load(); mgr != nil {
		mgr.info(ctx, &info)
	}
	if err := n.unusableError(); err != nil {
		info.LocalNodeState, info.Error = api.LocalNodeStateError, err.Error()
	}
	return info
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// info adds what only managers know.
func (mgr *manager) info(ctx context.Context, info *api.Info) {
	info.ControlAvailable = true
	if id, _ := mgr.raft.Leader(); id == "" {
		if info.Error = mgr.noLeaderError().Error(); mgr.writeError() != nil {
			info.LocalNodeState = api.LocalNodeStateError
		}
		return
	}
	if err := cmp.Or(mgr.writeError(), mgr.raft.MissingEntries()); err != nil {
		info.Error = err.Error()
	}
	info.Nodes, info.Managers = mgr.control.Nodes.Counts()
	if s, err := mgr.control.Swarm.Local(ctx); err == nil {
		info.Cluster = &s.ClusterInfo
	}
	var all []dispatch.Manager
	for _, m := range mgr.raft.Members() {
		all = append(all, dispatch.Manager{NodeID: m.ID, Addr: m.Addr})
	}
	info.RemoteManagers = peers(all)
}

func peers(in []dispatch.Manager) []api.Peer {
	out := make([]api.Peer, 0, len(in))
	for _, m := range in {
		out = append(out, api.Peer{NodeID: m.NodeID, Addr: m.Addr})
	}
	slices.SortFunc(out, func(a, b api.Peer) int { return strings.Compare(a.Addr, b.Addr) })
	return out
}
