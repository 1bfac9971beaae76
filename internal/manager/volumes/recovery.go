package volumes

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// LostSwarm is a backup of a swarm's state in a target. It is for a host that is in no swarm, and writes nothing to the
// target.
type LostSwarm struct {
	request  skepapi.RecoveryRequest // Until is the limit for volumes
	runner   *restic.Runner
	target   cluster.BackupTarget
	repo     *restic.Repo
	repoID   string
	snapshot restic.Snapshot
	newest   restic.Snapshot // the last state of the same swarm
}

func isState(s restic.Snapshot) bool {
	return slices.Contains(s.Tag("kind"), string(cluster.BackupSwarm))
}

func swarmOf(s restic.Snapshot) string { return strings.Join(s.Tag("swarm"), ",") }

// FindSwarm opens a target and finds the state in it.
func FindSwarm(ctx context.Context, runner *restic.Runner, r skepapi.RecoveryRequest) (s *LostSwarm, err error) {
	if r.StateOnly && r.ReadOnly {
		return nil, errs.Invalidf("a drill cannot restore only the state: the nodes of the real swarm could connect to it")
	}
	s = &LostSwarm{request: r, runner: runner, target: cluster.BackupTarget{TargetAccess: r.TargetAccess, Passphrase: r.Passphrase}}
	if err := restic.CheckAccess(&s.target.TargetAccess); err != nil {
		return nil, err
	}
	if s.repo, s.repoID, err = openTarget(ctx, runner, &s.target, false); err != nil {
		return nil, err
	}
	all, err := s.repo.Snapshots(ctx)
	if err != nil {
		return nil, err
	}
	owner := backup.OwnerIn(all)
	all = slices.DeleteFunc(all, func(x restic.Snapshot) bool { return !isState(x) })
	newest := map[string]restic.Snapshot{} // by swarm
	for _, x := range all {
		if strings.HasPrefix(x.ID, r.Snapshot) && (r.Snapshot != "" || r.Until.IsZero() || !x.Time.After(r.Until)) {
			newest[swarmOf(x)], s.snapshot = x, x
		}
	}
	var choices []string
	for _, x := range newest {
		whose := ""
		if slices.Contains(x.Tag("writer"), owner.Token) {
			whose = ", of the target's owner, with the manager " + owner.Manager
		}
		choices = append(choices, fmt.Sprintf("%s (--snapshot %.8s%s)", x.Time.UTC().Format(cluster.BackupTime), x.ID, whose))
	}
	switch slices.Sort(choices); {
	case len(all) == 0:
		return nil, errs.NotFoundf("%s has no backup of a swarm's state", s.target.URL)
	case len(choices) == 0 && r.Snapshot != "":
		return nil, errs.NotFoundf("%s has no state with the snapshot %.64s", s.target.URL, r.Snapshot)
	case len(choices) == 0:
		return nil, errs.NotFoundf("%s has no state up to that time: its oldest is of %s", s.target.URL, all[0].Time.UTC().Format(cluster.BackupTime))
	case len(choices) > 1:
		return nil, errs.Conflictf("%s has the backups of %d swarms. Their newest are of %s", s.target.URL, len(choices), strings.Join(choices, ", "))
	}
	// A snapshot limits the volumes too, unless it only confirms a plan, or is the newest of its swarm and so only chooses that.
	s.newest = s.snapshot
	for _, x := range all {
		if swarmOf(x) == swarmOf(s.snapshot) && x.Time.After(s.newest.Time) {
			s.newest = x
		}
	}
	if r.Snapshot != "" && r.Until.IsZero() && r.Confirmed == nil && s.IsOlder() {
		s.request.Until = s.snapshot.Time.UTC()
	}
	return s, nil
}

// Write writes the state as `skep swarm restore` reads it.
func (s *LostSwarm) Write(ctx context.Context, w io.Writer) error {
	return s.repo.Dump(ctx, s.snapshot.ID, backup.StateFile, w)
}

// IsOlder reports whether the target has a newer state of the swarm.
func (s *LostSwarm) IsOlder() bool { return s.newest.ID != s.snapshot.ID }

// WriteNewest is Write for the newest state of the swarm.
func (s *LostSwarm) WriteNewest(ctx context.Context, w io.Writer) error {
	return s.repo.Dump(ctx, s.newest.ID, backup.StateFile, w)
}

// Prepare turns the state in st into that of a swarm which waits for its recovery, and returns what that brings back.
// No one else may write to st.
func (s *LostSwarm) Prepare(ctx context.Context, st *store.Store) (plan skepapi.RecoveryPlan, err error) {
	apply := func(changes ...store.Change) {
		if err == nil && len(changes) > 0 {
			if err = st.Apply(st.View().Index()+1, store.Entry{At: time.Now(), Changes: changes}); err != nil {
				err = errs.Invalidf("the backup cannot be restored: %v", err)
			}
		}
	}
	state := st.View()
	r, changes, err := s.begin(state)
	if apply(changes...); err != nil {
		return plan, err
	}
	marks := map[string]cluster.OwnerMark{} // by target
	for _, t := range store.BackupTargets.List(st.View()) {
		for _, path := range repositories(st.View(), t) {
			snapshots, listErr := s.list(ctx, t, path)
			if listErr != nil { // one damaged repository must not keep the others from being restored
				r.Warnings = append(r.Warnings, fmt.Sprintf("%s/%s cannot be read, so its backups are listed as of the state: %s",
					t.Name, path, datacall.Clip(listErr.Error())))
				if path == cluster.SwarmRepository {
					break
				}
				continue
			}
			if path == cluster.SwarmRepository {
				marks[t.Name] = backup.OwnerIn(snapshots)
			}
			todo, _ := backup.Sync(time.Now(), st.View(), t, path, backup.List(st.View(), t.Name, path, snapshots))
			apply(slices.Concat(todo...)...)
		}
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return plan, err
	}
	v := st.View()
	backup.Choose(v, &r, s.snapshot.Time, s.request.Confirmed)
	r.Lost = append(r.Lost, backup.LostImages(state, v)...)
	if s.request.Confirmed != nil && len(r.Restores) != len(s.request.Confirmed) {
		return plan, errs.Conflictf("the backups in the target have changed since they were listed: run the command again")
	}
	if apply(s.succeed(v, &r, marks)...); err != nil {
		return plan, err
	}
	plan = backup.PlanRecovery(st.View())
	plan.Snapshot, plan.Made = s.snapshot.ID, s.snapshot.Time
	return plan, nil
}

// PrepareState is Prepare for RecoveryRequest.StateOnly. It only gives the target the access of the request.
func (s *LostSwarm) PrepareState(st *store.Store) (plan skepapi.RecoveryPlan, err error) {
	v := st.View()
	t, err := s.updatedTarget(v)
	if err != nil {
		return plan, err
	}
	if err := st.Apply(v.Index()+1, store.Entry{At: time.Now(), Changes: []store.Change{store.BackupTargets.Update(t)}}); err != nil {
		return plan, errs.Invalidf("the backup cannot be restored: %v", err)
	}
	plan = backup.DescribeState(st.View())
	plan.Recovery = cluster.Recovery{Target: t.Name, Until: s.request.Until, Nodes: formerNodes(v)}
	plan.Snapshot, plan.Made, plan.StateOnly = s.snapshot.ID, s.snapshot.Time, true
	return plan, nil
}

// updatedTarget returns the state's record of the target, with the access and the passphrase of the request.
func (s *LostSwarm) updatedTarget(v store.View) (*cluster.BackupTarget, error) {
	targets := store.BackupTargets.List(v)
	i := slices.IndexFunc(targets, func(t *cluster.BackupTarget) bool { return isTarget(t, &s.target, s.repoID) })
	if i < 0 {
		return nil, errs.Invalidf("the state in %s does not know this target", s.target.URL)
	}
	t := *targets[i]
	if t.Passphrase != s.target.Passphrase { // it was changed after this state, or the change is unfinished
		t.Retired = nil
	}
	t.TargetAccess, t.Passphrase, t.Secret = s.target.TargetAccess, s.target.Passphrase, s.target.Secret
	return &t, nil
}

// formerNodes returns the nodes of a state, sorted by host name.
func formerNodes(v store.View) (nodes []cluster.FormerNode) {
	for _, n := range v.Nodes() {
		nodes = append(nodes, cluster.FormerNode{ID: n.ID, Hostname: n.Hostname(), Manager: n.Manager != nil, Labels: n.Spec.Labels})
	}
	slices.SortFunc(nodes, func(a, b cluster.FormerNode) int { return cmp.Compare(a.Hostname, b.Hostname) })
	return nodes
}

// begin returns the recovery of a state without its backups, and the writes that store it, give the target the access of
// the request, and drop the work that was under way.
func (s *LostSwarm) begin(v store.View) (r cluster.Recovery, changes []store.Change, err error) {
	target, err := s.updatedTarget(v)
	if err != nil {
		return r, nil, err
	}
	r = cluster.Recovery{Target: target.Name, Until: s.request.Until, Nodes: formerNodes(v)}
	for _, t := range store.Transfers.List(v) {
		changes = append(changes, store.Transfers.Delete(t))
	}
	for _, b := range store.Backups.List(v) {
		if !b.Over() {
			changes = append(changes, store.Backups.Delete(b))
		}
	}
	c := *v.Cluster()
	c.Recovery = new(r)
	return r, append(changes, store.BackupTargets.Update(target), store.PutCluster(&c)), nil
}

// repositories returns those that a target may have, that of the state first.
func repositories(v store.View, t *cluster.BackupTarget) []string {
	return append([]string{cluster.SwarmRepository}, without(backup.PossibleRepositories(v, t), cluster.SwarmRepository)...)
}

// list returns the snapshots of a repository. Only that of the state must exist.
func (s *LostSwarm) list(ctx context.Context, t *cluster.BackupTarget, path string) ([]restic.Snapshot, error) {
	snapshots, err := s.runner.Open(t.Repository(path)).Snapshots(ctx)
	if path != cluster.SwarmRepository && restic.Code(err) == restic.CodeNoRepository {
		return nil, nil
	}
	return snapshots, err
}

// succeed returns the writes that store a recovery, and make the swarm the owner of the state's targets or a drill. marks
// are those that were found, by target.
func (s *LostSwarm) succeed(v store.View, r *cluster.Recovery, marks map[string]cluster.OwnerMark) (changes []store.Change) {
	c, now := *v.Cluster(), time.Now()
	c.BecomeCopy(now)
	c.Recovery, c.Drill = r, s.request.ReadOnly
	for _, old := range store.BackupTargets.List(v) {
		t := *old
		switch {
		case t.ReadOnly:
			continue
		case c.Drill:
			t.ReadOnly, t.Displaced, t.Owner = true, true, cmp.Or(marks[t.Name], t.Owner)
		default:
			backup.Claim(&c, &t, marks[t.Name], now)
			t.TakenOver = now.UTC()
		}
		changes = append(changes, store.BackupTargets.Update(&t))
	}
	if c.Drill {
		changes = append(changes, backup.DropRuns(v)...)
	}
	if !r.Until.IsZero() {
		changes = append(changes, pauseFollowing(v, r, now)...)
	}
	return append(changes, store.PutCluster(&c))
}

// pauseFollowing returns the writes that keep stacks from deploying their branches, and adds a warning for each to r.
// The newest commit may be the reason for going back in time.
func pauseFollowing(v store.View, r *cluster.Recovery, now time.Time) (changes []store.Change) {
	for _, old := range store.Stacks.List(v) {
		if old.Follow == nil {
			continue
		}
		s := *old
		s.Follow = new(*old.Follow)
		s.Follow.Paused = true

		for _, commit := range store.History(v, s.Name) {
			if commit.Phase.Unbuilt() {
				cancelled := *commit
				cancelled.Fail(cluster.Failure{Code: cluster.FailedCancelled, Detail: "the swarm was restored to an earlier time"}, now)
				changes = append(changes, store.Revisions.Update(&cancelled))
			}
		}

		changes = append(changes, store.Stacks.Update(&s))
		r.Warnings = append(r.Warnings, fmt.Sprintf("deploys from git are paused for stack %s, since its newest commit "+
			"could undo the restore. To deploy commits again, run 'skep stack resume %[1]s'", s.Name))
	}
	return changes
}

// Recovery returns what the restore of the swarm brings back. It returns errdefs.ErrNotFound if there is none.
func (a *API) Recovery(ctx context.Context) (skepapi.RecoveryPlan, error) {
	return calls.Ask(ctx, a.calls, "recovery", none{}, a.recovery)
}

var errNoRecovery = errs.NotFoundf("this swarm is not being restored")

func (a *API) recovery(context.Context, none) (skepapi.RecoveryPlan, error) {
	v := a.calls.Store.View()
	if v.Recovery() == nil {
		return skepapi.RecoveryPlan{}, errNoRecovery
	}
	return backup.PlanRecovery(v), nil
}

// StartRecovery restores images and volumes on the nodes that have joined.
func (a *API) StartRecovery(ctx context.Context) error {
	_, err := calls.Ask(ctx, a.calls, "recovery.start", none{}, a.startRecovery)
	return err
}

func (a *API) startRecovery(ctx context.Context, _ none) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		if v.Recovery() == nil {
			return nil, errNoRecovery
		}
		c, r := *v.Cluster(), *v.Recovery()
		r.Started, r.Err, c.Recovery = true, "", &r
		return []store.Change{store.PutCluster(&c)}, nil
	})
}
