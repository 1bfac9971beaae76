package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Timeouts of leaving.
const (
	goodbyeWait = 4 * time.Second  // for the leader to answer
	cleanWait   = 60 * time.Second // for tasks to stop
)

// Leave removes this host from its swarm, together with its tasks and all state. A manager needs
// force.
func (n *Node) Leave(ctx context.Context, force bool) error {
	return n.do(ctx, func(run context.Context) error { return n.leave(run, force) })
}

func (n *Node) leave(run context.Context, force bool) error {
	if damage := n.damage.Load(); damage != nil {
		return n.leaveDamaged(run, *damage, force)
	}
	if l := n.locked.Load(); l != nil {
		if !force {
			return errLeaveLocked
		}
		l.end()
		n.clear(run, l.agent)
		n.locked.Store(nil)
		return wipe(n.cfg.Dir)
	}
	m := n.cur.Load()
	if m == nil {
		return errNoSwarm
	}
	mgr := m.manager.Load()
	if damage := m.failure.Load(); damage != nil && !force {
		return *damage
	}
	if mgr != nil && !force {
		return mgr.leaveRefusal(run)
	}
	m.announceEnd(run, mgr, m.client.Leave)
	n.end(m)
	n.clear(run, m.agent)
	n.cur.Store(nil)
	return wipe(n.cfg.Dir)
}

// leaveDamaged removes a membership that cannot be opened.
func (n *Node) leaveDamaged(run context.Context, damage error, force bool) error {
	if !force {
		return damage
	}
	n.clear(run, n.cfg.NewAgent(""))
	if err := wipe(n.cfg.Dir); err != nil {
		return err
	}
	n.damage.Store(nil)
	n.cfg.Health.Clear(health.Damaged, ownMembership)
	return nil
}

// clear removes the swarm's tasks and networks from the host.
func (n *Node) clear(run context.Context, a Agent) {
	ctx, cancel := context.WithTimeout(run, cleanWait)
	defer cancel()
	if err := a.Leave(ctx); err != nil {
		n.cfg.Log.Warn("cannot remove all tasks and networks of the swarm", "err", err)
	}
}

// Halt announces to the swarm that this host shuts down. Load balancers then stop sending
// connections to its tasks before they end.
func (n *Node) Halt(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, goodbyeWait) // another change of the membership may be running
	defer cancel()
	_ = n.do(ctx, func(run context.Context) error {
		if m := n.cur.Load(); m != nil {
			m.announceEnd(run, m.manager.Load(), m.client.Halt)
		}
		return nil
	})
}

// announceEnd calls announce, which tells the leader that this node leaves or halts. The only manager of a swarm skips
// the call, and a leader steps down first. The leader marks the node down at once, and removes a manager that leaves from
// the Raft group. mgr is nil on a worker.
func (m *member) announceEnd(ctx context.Context, mgr *manager, announce func(context.Context) error) {
	if m.duplicateError() != nil {
		return // the identity belongs to another host
	}
	if mgr != nil {
		if len(mgr.raft.Members()) < 2 {
			return
		}
		if mgr.raft.IsLeader() {
			if err := mgr.raft.StepDown(); err != nil {
				m.cfg.Log.Warn("cannot transfer the leadership", "err", err)
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, goodbyeWait) // begins only now, after the election of a new leader
	defer cancel()
	if err := announce(ctx); err != nil {
		m.cfg.Log.Warn("cannot announce to the swarm that this node leaves", "err", err)
	}
}

var errStillManager = errs.Unavailablef("This node has been demoted, but is still a manager. Wait a moment and try again, without `--force`.")

// isDemoted reports whether this manager is about to become a worker. It also asks the leader, which learns that first.
func (mgr *manager) isDemoted(ctx context.Context) bool {
	// The demotion may end this manager while it asks, so look again if the leader has not confirmed it.
	return mgr.knowsOfDemotion() || mgr.leaderKnowsOfDemotion(ctx) || mgr.knowsOfDemotion()
}

func (mgr *manager) knowsOfDemotion() bool {
	st, session, _ := mgr.m.snapshot()
	n := mgr.store.View().Node(st.NodeID)
	// Either the session says so, or the local store does and has caught up with the log.
	return session.Role == api.NodeRoleWorker || n != nil && n.Spec.Role == api.NodeRoleWorker && mgr.raft.Complete() == nil
}

func (mgr *manager) leaderKnowsOfDemotion(ctx context.Context) bool {
	if leader, _ := mgr.raft.Leader(); leader == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, goodbyeWait)
	defer cancel()
	self, err := mgr.control.Nodes.Get(ctx, mgr.m.id.Peer().NodeID)
	return errors.Is(err, errs.ErrDemoted) || err == nil && self.Spec.Role == api.NodeRoleWorker
}

// leaveRefusal returns why a manager should not leave. For a member of the Raft group that is Docker's error.
func (mgr *manager) leaveRefusal(ctx context.Context) error {
	if mgr.m.removed.Load() {
		return errRemoved
	}
	if mgr.isDemoted(ctx) {
		return errStillManager
	}
	msg := "You are attempting to leave the swarm on a node that is participating as a manager. "
	if id, _ := mgr.raft.Leader(); id != "" {
		reachable, unreachable := 0, 0
		for _, m := range mgr.raft.Members() {
			if m.Reachable || !mgr.raft.IsLeader() {
				reachable++ // only the leader knows whether it is reachable
			} else {
				unreachable++
			}
		}
		switch {
		case reachable == 1 && unreachable == 0:
			return errs.Unavailablef("%s", msg+"Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message.")
		case reachable-2 <= unreachable: // the other reachable managers would be no majority
			msg += fmt.Sprintf("Removing this node leaves %d managers out of %d. Without a Raft quorum your swarm will be inaccessible. ", reachable-1, reachable+unreachable)
		}
	}
	return errs.Unavailablef("%s", msg+"The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message.")
}
