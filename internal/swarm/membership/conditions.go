package membership

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// noLeaderTicks is how long a node must be without a session before that is a condition. An election or a restart
// of the only manager takes less time.
const noLeaderTicks = 5

const thisNode = "this node"

// ticks returns the duration of n ticks of Raft.
func (m *member) ticks(n time.Duration) time.Duration {
	return n * cmp.Or(m.cfg.Tick, raftlog.DefaultTick)
}

// reportNoLeader sets health.NoLeader while this node has no session. Only a leader serves sessions, so this covers
// managers and workers. A manager that knows of its removal has health.Removed instead.
func (m *member) reportNoLeader(ctx context.Context) error {
	defer m.cfg.Health.Clear(health.NoLeader, thisNode)
	defer m.cfg.Health.Clear(health.Removed, thisNode)
	lastErr := errors.New("no manager has answered yet")
	overdue := time.After(m.ticks(noLeaderTicks))
	for {
		select {
		case err := <-m.sessionErr:
			switch {
			case err == nil:
				overdue = nil
				m.cfg.Health.Clear(health.NoLeader, thisNode)
				m.cfg.Health.Clear(health.Removed, thisNode)
			case m.removed.Load():
				overdue = nil
				m.cfg.Health.Clear(health.NoLeader, thisNode)
				m.cfg.Health.Set(health.Removed, thisNode, "")
			case lastErr == nil: // the session has just ended
				overdue = time.After(m.ticks(noLeaderTicks))
			}
			lastErr = err
		case <-overdue:
			m.cfg.Health.Set(health.NoLeader, thisNode, lastErr.Error())
		case <-ctx.Done():
			return nil
		}
	}
}

// reportUnreachable sets health.ManagerUnreachable for other managers.
func (mgr *manager) reportUnreachable(ctx context.Context) error {
	board := mgr.m.cfg.Health
	defer board.Replace(health.ManagerUnreachable, nil)
	var reasons map[string]string // by node id
	for {
		select {
		case <-wakeup.After(mgr.m.ticks(1)):
		case <-ctx.Done():
			return nil
		}
		if reasons = mgr.unreachable(reasons); mgr.m.removed.Load() { // the other managers refuse a removed one
			reasons = nil
		}
		v, byName := mgr.store.View(), map[string]string{}
		for id, reason := range reasons {
			name := id
			if n := v.Node(id); n != nil && n.Description != nil {
				name = cmp.Or(n.Description.Hostname, id)
			}
			byName[name] = reason
		}
		board.Replace(health.ManagerUnreachable, byName)
	}
}

// unreachable returns why managers are unreachable, by node id. before is its last result: a manager keeps its reason
// from there until it is known to be back, so that an outage is logged once.
func (mgr *manager) unreachable(before map[string]string) map[string]string {
	self := mgr.m.id.Peer().NodeID
	leader, _ := mgr.raft.Leader()
	// A follower whose store has caught up goes by the node states that the leader writes. Any other manager goes by the
	// results of its own Raft calls.
	follows := leader != "" && leader != self && mgr.raft.Complete() == nil
	v, reasons := mgr.store.View(), map[string]string{}
	for _, peer := range mgr.raft.Members() {
		reason := before[peer.ID]
		known, err := mgr.raft.Reaches(peer.ID)
		switch n := v.Node(peer.ID); {
		case peer.ID == self, peer.Leader:
			continue
		case follows && n != nil && n.Down(): // a follower makes no calls, and relies on the leader
			reason = cmp.Or(reason, n.Status.Message, "it is down")
		case follows, known && err == nil:
			continue
		case known:
			reason = cmp.Or(reason, err.Error())
		}
		if reason != "" {
			reasons[peer.ID] = reason
		}
	}
	return reasons
}
