package membership

import (
	"context"
	"slices"
	"sync"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// After a restore or a forced new cluster, a majority of the former managers can return and continue the old swarm.
// Neither swarm gives way while it has a leader, because only the operator knows which state is the good one.
// The manager that made the new swarm calls the former ones, and both sides set a condition.

const (
	announceTicks = 5 // between two calls to a former manager
	announceWait  = 5 * time.Second
	replacedTicks = 4 * announceTicks // how long a call keeps the condition of a former manager set
)

func hasManager(all []dispatch.Manager, nodeID string) bool {
	return slices.ContainsFunc(all, func(m dispatch.Manager) bool { return m.NodeID == nodeID })
}

// replaceManagers makes this node the only manager, and adds the others to the former ones.
func (s *state) replaceManagers() {
	s.Former = slices.Clone(s.Former)
	for _, m := range s.Managers {
		if m.NodeID != s.NodeID && !hasManager(s.Former, m.NodeID) {
			s.Former = append(s.Former, m)
		}
	}
	s.Managers = []dispatch.Manager{{NodeID: s.NodeID, Addr: s.Advertise.String()}}
}

// withoutFormer returns the managers of a session, without the former ones that this node's own state still lists
// until the first entry of its new swarm. If it stored them, it would follow their leader after a restart.
func (m *member) withoutFormer(s dispatch.Session) []dispatch.Manager {
	st, _, _ := m.snapshot()
	if s.Leader != st.NodeID {
		return s.Managers
	}
	mgr := m.manager.Load()
	return slices.DeleteFunc(slices.Clone(s.Managers), func(x dispatch.Manager) bool {
		return hasManager(st.Former, x.NodeID) && (mgr == nil || !mgr.inGroup(x.NodeID))
	})
}

// isFormer reports whether a node is a former manager that has not joined this Raft group. Its log may belong to
// the old swarm, and have a higher term.
func (mgr *manager) isFormer(nodeID string) bool {
	st, _, _ := mgr.m.snapshot()
	// st.Managers comes from the leader, so unlike the local Raft group it has those that joined while this manager was
	// away.
	return hasManager(st.Former, nodeID) && !hasManager(st.Managers, nodeID) && !mgr.inGroup(nodeID)
}

// mayManageOldSwarm reports whether a former manager may still have its old log: it has not returned as a ready worker
// or, if its node was removed, its certificate has not expired yet.
func mayManageOldSwarm(v store.View, nodeID string) bool {
	if n := v.Node(nodeID); n != nil {
		return n.Role != api.NodeRoleWorker || n.Status.State != api.NodeStateReady
	}
	return time.Now().Before(v.Cluster().RemovedNodes[nodeID])
}

// reportFormerManagers calls the former managers until none is left, and sets health.FormerManager for those that
// answer.
func (mgr *manager) reportFormerManagers(ctx context.Context) error {
	m := mgr.m
	defer m.cfg.Health.Replace(health.FormerManager, nil)
	for st, _, _ := m.snapshot(); len(st.Former) > 0; st, _, _ = m.snapshot() {
		if poll.Sleep(ctx, m.ticks(announceTicks)) != nil {
			return nil
		}
		leader, _ := mgr.raft.Leader()
		if leader == "" || mgr.raft.Complete() != nil {
			continue // this manager may not know yet that a former one has joined its group
		}
		v := mgr.store.View()
		if v.Cluster() == nil {
			continue
		}
		former := slices.DeleteFunc(slices.Clone(st.Former), func(f dispatch.Manager) bool {
			return hasManager(dispatch.Managers(v), f.NodeID) && mgr.inGroup(f.NodeID) || !mayManageOldSwarm(v, f.NodeID)
		})
		if len(former) < len(st.Former) {
			m.update(func(s *state) { s.Former = former })
		}
		m.cfg.Health.Replace(health.FormerManager, mgr.announceReplacement(ctx, former, st.Advertise.String()))
	}
	return nil
}

// announceReplacement calls former managers, and returns the ids of those that answer, by address.
func (mgr *manager) announceReplacement(ctx context.Context, former []dispatch.Manager, addr string) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, announceWait)
	defer cancel()
	answered := make([]bool, len(former))
	var calls sync.WaitGroup
	for i, f := range former {
		calls.Go(func() { answered[i] = mgr.isFormer(f.NodeID) && mgr.server.AnnounceReplacement(ctx, f, addr) })
	}
	calls.Wait()
	ids := map[string]string{}
	for i, f := range former {
		if answered[i] {
			ids[f.Addr] = f.NodeID
		}
	}
	return ids
}

// reportReplaced sets health.SwarmReplaced while a manager announces that it has replaced this swarm. If there are
// several, it names the first.
func (mgr *manager) reportReplaced(ctx context.Context) error {
	board := mgr.m.cfg.Health
	defer board.Replace(health.SwarmReplaced, nil)
	var current dispatch.Manager
	var expired <-chan time.Time // fires when current stops announcing; nil while no condition is set
	for {
		select {
		case by := <-mgr.replacedBy:
			if expired == nil || by == current {
				current, expired = by, time.After(mgr.m.ticks(replacedTicks))
				board.Set(health.SwarmReplaced, by.Addr, by.NodeID)
			}
		case <-expired:
			expired = nil
			board.Clear(health.SwarmReplaced, current.Addr)
		case <-ctx.Done():
			return nil
		}
	}
}
