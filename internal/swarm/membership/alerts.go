package membership

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/alerts"
	"github.com/skep-dev/skep/internal/manager/alerts/notify"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Alerts returns the calls about alerts. Its errors are those of Control.
func (n *Node) Alerts() (*alerts.API, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.alerts, nil
}

// alertLeaderless tells the receivers of alerts when this manager has no leader.
func (mgr *manager) alertLeaderless(ctx context.Context) error {
	m := mgr.m
	st, _, _ := m.snapshot()
	var onDisk *store.Store // it does not change without a leader
	return (&notify.Leaderless{
		HasLeader: func() (bool, int) {
			leader, _ := mgr.raft.Leader()
			// The swarm of a removed manager needs no help, and a leader elsewhere reports this manager itself.
			return leader != "" || m.removed.Load() || mgr.othersHaveLeader(ctx), len(mgr.raft.Members())
		},
		DiskError: mgr.raft.WriteError, Health: m.cfg.Health,
		View: func() (store.View, error) {
			if mgr.raft.Complete() == nil {
				onDisk = nil
				return mgr.store.View(), nil
			}
			if onDisk == nil { // the store has only the last snapshot, so read the log as well
				state, err := mgr.raft.OnDisk()
				if err == nil {
					onDisk, err = state.Thaw()
				}
				if err != nil {
					return store.View{}, err
				}
			}
			return onDisk.View(), nil
		},
		Alert: st.Leaderless, Save: func(a *cluster.Alert) { m.update(func(s *state) { s.Leaderless = a }) },
		NewID: ident.New, Sender: mgr.sender, Log: m.cfg.Log,
	}).Run(ctx)
}

// othersHaveLeader reports whether another manager leads or follows a leader.
func (mgr *manager) othersHaveLeader(ctx context.Context) bool {
	var found atomic.Bool
	var calls sync.WaitGroup
	for _, peer := range mgr.raft.Members() {
		calls.Go(func() {
			if peer.ID != mgr.m.id.Peer().NodeID && mgr.server.HasLeader(ctx, peer.Addr) {
				found.Store(true)
			}
		})
	}
	calls.Wait()
	return found.Load()
}
