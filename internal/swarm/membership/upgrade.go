package membership

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/migrations"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// The subjects of health.UpgradeUnfinished on this node.
const (
	aboutState  = "the state"
	aboutLeader = "the leader"
)

// migrate converts the state of earlier releases before this manager leads.
func (mgr *manager) migrate(ctx context.Context, propose func(context.Context, ...store.Change) error) error {
	err := mgr.checkManagersUpgraded(ctx)
	if err == nil {
		err = migrations.Run(ctx, mgr.store, propose, mgr.m.cfg.Log)
	}

	if err != nil && !errors.Is(err, errs.ErrNotLeader) && ctx.Err() == nil {
		mgr.m.cfg.Health.Set(health.UpgradeUnfinished, aboutState, err.Error())
	} else {
		mgr.m.cfg.Health.Clear(health.UpgradeUnfinished, aboutState)
	}

	return err
}

// checkManagersUpgraded returns an error if the state is from before the previous release, and converting it would stop
// a manager that is not upgraded yet. Managers that are down do not count: they stop when they see the new format.
func (mgr *manager) checkManagersUpgraded(ctx context.Context) error {
	v := mgr.store.View()
	if v.Cluster() == nil || v.Format() >= cluster.PreviousFormat {
		return nil
	}

	var g errgroup.Group
	for _, peer := range mgr.raft.Members() {
		if peer.ID == mgr.m.id.Peer().NodeID {
			continue
		}

		name := peer.Addr
		if n := v.Node(peer.ID); n != nil {
			name = n.Hostname()
		}
		g.Go(func() error {
			upgraded, err := mgr.server.Upgraded(ctx, peer.Addr)
			return checkManagerUpgraded(name, v.Format(), upgraded, err == nil)
		})
	}

	return g.Wait()
}

// checkManagerUpgraded returns an error if a state in an old format must stay as it is because of another manager.
func checkManagerUpgraded(name string, format uint32, upgraded, answers bool) error {
	if answers && !upgraded {
		return fmt.Errorf("manager %s does not run skep %s yet", name, cluster.CurrentRelease)
	}

	// Release 0.1 does not check the format, and would damage its copy of a converted state.
	if !answers && format == store.InitialFormat {
		return fmt.Errorf("manager %s does not answer: start it with skep %s, or run 'skep swarm init --force-new-cluster' if it is lost",
			name, cluster.CurrentRelease)
	}

	return nil
}

// acceptsLeader reports whether this node applies the assignments of the leader of a session.
func (m *member) acceptsLeader(s dispatch.Session) bool {
	if s.Format >= cluster.CurrentFormat { // this release leads only with a converted state
		m.cfg.Health.Clear(health.UpgradeUnfinished, aboutState)
	}

	if s.Format < cluster.PreviousFormat {
		m.cfg.Health.Set(health.UpgradeUnfinished, aboutLeader,
			"the leader runs a skep older than "+cluster.PreviousRelease+", so this node keeps its containers and takes no work")
		return false
	}

	m.cfg.Health.Clear(health.UpgradeUnfinished, aboutLeader)

	return true
}
