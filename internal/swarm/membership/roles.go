package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// roles is the control loop for demotions. A manager leaves the Raft group before it gets the
// certificate of a worker. Promotions need no loop: the node renews its certificate and joins the
// group.
type roles struct {
	store *store.Store
	raft  raftGroup
	log   *slog.Logger
}

// raftGroup is the part of raftlog.Log that demotions need.
type raftGroup interface {
	Members() []raftlog.Member
	RemoveServer(ctx context.Context, id string) error
	Propose(ctx context.Context, changes ...store.Change) error
}

// rolesRetry is the delay before a demotion is retried that would have cost the quorum, or that met a join.
const rolesRetry = 2 * time.Second

// Run blocks until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (r *roles) Run(ctx context.Context) error {
	changed, stop := r.store.Watch(store.KindNode)
	defer stop()
	for failed := false; ; {
		var again <-chan time.Time
		err := r.pass(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, errs.ErrNotLeader):
			return err
		case err != nil:
			if !failed {
				r.log.Warn("cannot demote a manager yet, will retry", "err", err)
			}
			again = time.After(rolesRetry)
		}
		failed = err != nil
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
			return nil
		}
	}
}

// pass removes demoted managers from the Raft group, as far as the quorum allows, and updates
// their nodes. A node that was promoted again meanwhile joins anew.
func (r *roles) pass(ctx context.Context) error {
	v := r.store.View()
	if v.Cluster() == nil {
		return nil // the swarm is being created
	}
	var errs error
	for _, m := range r.raft.Members() {
		if n := v.Node(m.ID); n == nil || n.Spec.Role != api.NodeRoleManager {
			errs = errors.Join(errs, r.raft.RemoveServer(ctx, m.ID))
		}
	}
	members := r.raft.Members()
	for _, n := range v.Nodes() {
		if n.Manager == nil {
			continue
		}
		if slices.ContainsFunc(members, func(m raftlog.Member) bool { return m.ID == n.ID }) {
			if n.Spec.Role != api.NodeRoleManager && errs == nil {
				// A join that began before the demotion has added it again. Its end changes no node, and would not wake this loop.
				errs = fmt.Errorf("node %s is still joining the managers", n.ID)
			}
			continue
		}
		next := *n
		next.Manager = nil
		if err := r.raft.Propose(ctx, store.Nodes.Update(&next)); err != nil {
			errs = errors.Join(errs, err)
			continue
		}
		r.log.Info("manager demoted", "node", n.ID)
	}
	return errs
}
