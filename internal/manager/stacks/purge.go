package stacks

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// maxKeptVolumes limits skepapi.PurgeRequest.KeptVolumes, and maxName each of their names.
const maxKeptVolumes, maxName = 1000, 255

// maxError limits the text of an error in the state.
const maxError = 1000

// Purge has the leader back up the values of a stack, and then remove all of it but its backups. Package gitdeploy carries
// out the removal, as for a stack that has expired.
func (a *API) Purge(ctx context.Context, c cluster.StackCall[skepapi.PurgeRequest]) (skepapi.PurgePlan, error) {
	return calls.Ask(ctx, a.calls, "stack.purge", c, a.purge)
}

func (a *API) purge(ctx context.Context, c cluster.StackCall[skepapi.PurgeRequest]) (plan skepapi.PurgePlan, err error) {
	tooLong := func(name string) bool { return len(name) > maxName }
	if len(c.Body.KeptVolumes) > maxKeptVolumes || slices.ContainsFunc(c.Body.KeptVolumes, tooLong) {
		return plan, errs.Invalidf("a purge can keep %d volumes, whose names have at most %d bytes", maxKeptVolumes, maxName)
	}
	if c.Body.DryRun {
		return planPurge(a.calls.Store.View(), c)
	}

	err = a.calls.Upsert(ctx, func(v store.View) ([]store.Change, error) {
		if plan, err = planPurge(v, c); err != nil {
			return nil, err
		}
		if plan.LosesValues && !c.Body.NoBackup {
			return nil, errs.Conflictf("nothing was removed, because no backup target can take the values of %s: "+
				"add one with 'skep backup target add', or give them up with --no-backup", c.Stack)
		}

		l := revisions.NewLedger(time.Now(), v, c.Stack)
		if l.Stack.Purge.Active() { // the client only waits for the next attempt
			if l.Stack.RemovalErr == "" {
				return nil, nil
			}
			l.Stack.RemovalErr = ""
			return l.Changes(), nil
		}

		purge := cluster.StackPurge{Since: l.Now, KeptVolumes: c.Body.KeptVolumes}
		if plan.Target != "" {
			plan.Backup = ident.New()
			purge.Backup = plan.Backup
			l.Write(store.Backups.Create(&cluster.Backup{
				ID: plan.Backup, Kind: cluster.BackupSwarm, Target: plan.Target, Repository: cluster.SwarmRepository,
				State: cluster.BackupPending, Requested: l.Now, Purged: c.Stack,
			}))
		}
		l.Stack.Purge = &purge

		return l.Changes(), nil
	})

	return plan, err
}

// planPurge returns what a purge removes, or why it cannot begin.
func planPurge(v store.View, c cluster.StackCall[skepapi.PurgeRequest]) (plan skepapi.PurgePlan, _ error) {
	s, err := RecordOf(v, c.Stack)
	switch {
	case err != nil:
		return plan, err
	case c.Rights != nil:
		return plan, errs.Deniedf("only an admin can purge a stack, since that removes its seal and its source")
	case v.Cluster().Drill || v.Recovery() != nil:
		return plan, errs.Conflictf("the swarm is a drill or is being restored, and purges no stack")
	case s.Preview != nil:
		return plan, errs.Conflictf("the stack %s is a preview of %s, and goes with its branch", s.Name, s.Preview.Of)
	case s.Removing && !s.Purge.Active():
		return plan, s.ErrRemoving()
	case store.Stacks.Get(v, s.Name) == nil && !store.HasObjects(v, s.Name):
		return plan, errs.NotFoundf("nothing found in stack: %s", s.Name)
	}
	if err := checkUnshared(v, s.Name); err != nil {
		return plan, err
	}

	plan.StackInventory = inventoryOf(v, s.Name, nil)
	for _, g := range store.Grants.List(v) {
		if slices.Contains(g.Stacks, s.Name) {
			plan.Clients = append(plan.Clients, g.Name)
		}
	}

	if s.Purge.Active() {
		plan.Backup = s.Purge.Backup
		return plan, nil
	}
	if !c.Body.NoBackup && !s.IsClosed() { // the values of an isolated copy are those of its source
		plan.Target = writableTarget(v)
	}
	plan.LosesValues = plan.Target == "" && s.HasValues() && !s.IsClosed()

	return plan, nil
}

// writableTarget returns the name of the default backup target, or of another one if that is read-only, or "".
func writableTarget(v store.View) string {
	for _, t := range append([]*cluster.BackupTarget{v.Target("")}, store.BackupTargets.List(v)...) {
		if t != nil && !t.ReadOnly {
			return t.Name
		}
	}

	return ""
}

// checkUnshared returns an error if a service outside of a stack uses one of its objects. The removal would stop there.
func checkUnshared(v store.View, stack string) error {
	names := store.ObjectNames(v, stack)

	for _, s := range v.Services() {
		if s.HookOf != nil || s.Spec.Labels[cluster.LabelStack] == stack {
			continue
		}

		var used string
		for _, n := range s.Spec.TaskTemplate.Networks {
			used = cmp.Or(used, names[n.Target])
		}
		container := cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
		for _, ref := range container.Secrets {
			used = cmp.Or(used, names[ref.SecretID])
		}
		for _, ref := range container.Configs {
			used = cmp.Or(used, names[ref.ConfigID])
		}

		if used != "" {
			return errs.Conflictf("the stack %s cannot be purged, because service %s uses its %s", stack, s.Spec.Name, used)
		}
	}

	return nil
}

// advancePurge begins the removal of a purge once its backup is stored, and gives the purge up if that has failed.
func (l removal) advancePurge() {
	s := l.Stack
	if !s.Purge.Active() || s.Removing {
		return
	}

	failure := ""
	switch b := store.Backups.Get(l.View, s.Purge.Backup); {
	case l.View.Cluster().RestoredAt.After(s.Purge.Since):
		// That backup has the request, and may have been restored to undo it.
		failure = "the swarm was restored from a backup"
	case s.Purge.Backup == "", b != nil && b.Stored(): // the state is also stored if an image cannot be
	case b == nil:
		failure = "the backup of its values was cancelled"
	case b.Over():
		failure = "the backup of its values has failed: " + sanitize.Shorten(sanitize.Line(b.Err), maxError)
	default:
		return
	}

	if failure != "" {
		s.Purge = &cluster.StackPurge{Since: s.Purge.Since, Err: failure}
		return
	}

	l.halt()
	s.Removing = true
	s.Follow = nil // this ends its previews
}
