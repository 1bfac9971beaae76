package data

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/backup"
	"github.com/skep-dev/skep/internal/manager/calls"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// LostSwarm is a backup of a swarm's state in a target. It is for a host that is in no swarm.
type LostSwarm struct {
	target   cluster.BackupTarget
	repo     *restic.Repo
	snapshot restic.Snapshot
}

// FindSwarm opens a target and finds the state in it.
func FindSwarm(ctx context.Context, runner *restic.Runner, r cluster.RecoveryRequest) (s *LostSwarm, err error) {
	s = &LostSwarm{target: cluster.BackupTarget{TargetAccess: r.TargetAccess, Passphrase: r.Passphrase, ReadOnly: r.ReadOnly}}
	if err := restic.CheckAccess(&s.target.TargetAccess); err != nil {
		return nil, err
	}
	if s.repo, err = openTarget(ctx, runner, &s.target, false); err != nil {
		return nil, err
	}
	all, err := s.repo.Snapshots(ctx)
	if err != nil {
		return nil, err
	}
	newest := map[string]restic.Snapshot{} // by swarm
	for _, x := range all {
		if slices.Contains(x.Tag("kind"), string(cluster.BackupSwarm)) && strings.HasPrefix(x.ID, r.Snapshot) {
			newest[strings.Join(x.Tag("swarm"), ",")], s.snapshot = x, x
		}
	}
	var choices []string
	for _, x := range newest {
		choices = append(choices, fmt.Sprintf("%s (--snapshot %.8s)", x.Time.UTC().Format(cluster.BackupTime), x.ID))
	}
	switch slices.Sort(choices); {
	case len(choices) == 0 && r.Snapshot != "":
		return nil, errs.NotFoundf("%s has no state with the snapshot %.64s", s.target.URL, r.Snapshot)
	case len(choices) == 0:
		return nil, errs.NotFoundf("%s has no backup of a swarm's state", s.target.URL)
	case len(choices) > 1:
		return nil, errs.Conflictf("%s has the backups of %d swarms. Their newest are of %s", s.target.URL, len(choices), strings.Join(choices, ", "))
	}
	return s, nil
}

// Write writes the state as `skep swarm restore` reads it.
func (s *LostSwarm) Write(ctx context.Context, w io.Writer) error {
	return s.repo.Dump(ctx, s.snapshot.ID, backup.StateFile, w)
}

// Begin returns what will be brought back of the state in v, and the writes that make the swarm wait for it. c is the
// cluster object that the caller is going to write.
func (s *LostSwarm) Begin(v store.View, c *cluster.Cluster) (cluster.RecoveryPlan, []store.Change, error) {
	plan, changes := backup.PlanRecovery(v), backup.Interrupted(v, time.Now())
	plan.Snapshot, plan.Made = s.snapshot.ID, s.snapshot.Time
	for _, old := range store.BackupTargets.List(v) {
		t := *old
		if bytes.Equal(t.Secret, s.target.Secret) {
			plan.Target, t.TargetAccess = t.Name, s.target.TargetAccess
		}
		t.ReadOnly = t.ReadOnly || s.target.ReadOnly
		changes = append(changes, store.BackupTargets.Update(&t))
	}
	if plan.Target == "" {
		return plan, nil, errs.Invalidf("the state in %s does not know this target", s.target.URL)
	}
	for _, t := range store.Transfers.List(v) {
		changes = append(changes, store.Transfers.Delete(t))
	}
	c.Recovery = new(plan.Recovery)
	return plan, changes, nil
}

// Recovery returns what the restore of the swarm brings back. It returns errdefs.ErrNotFound if there is none.
func (a *API) Recovery(ctx context.Context) (cluster.RecoveryPlan, error) {
	return calls.Ask(ctx, a.calls, "recovery", none{}, a.recovery)
}

var errNoRecovery = errs.NotFoundf("this swarm is not being restored")

func (a *API) recovery(context.Context, none) (cluster.RecoveryPlan, error) {
	v := a.calls.Store.View()
	if v.Recovery() == nil {
		return cluster.RecoveryPlan{}, errNoRecovery
	}
	return backup.PlanRecovery(v), nil
}

// StartRecovery restores images and volumes on the nodes that have joined.
func (a *API) StartRecovery(ctx context.Context) error {
	_, err := calls.Ask(ctx, a.calls, "recovery.start", none{}, a.startRecovery)
	return err
}

func (a *API) startRecovery(ctx context.Context, _ none) (none, error) {
	return none{}, a.edit(ctx, func(v store.View) ([]store.Change, error) {
		if v.Recovery() == nil {
			return nil, errNoRecovery
		}
		c, r := *v.Cluster(), *v.Recovery()
		r.Started, r.Err, c.Recovery = true, "", &r
		return []store.Change{store.PutCluster(&c)}, nil
	})
}
