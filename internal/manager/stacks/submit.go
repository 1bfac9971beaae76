package stacks

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const maxRisks, maxLogins = 50, 256 << 10 // in a submission; the logins in bytes

// Submit stores a revision and begins its deploy. The caller must have checked that the client may create its config.
func (a *API) Submit(ctx context.Context, c cluster.StackCall[cluster.Submission]) (cluster.Deploy, error) {
	return calls.Ask(ctx, a.calls, "stack.submit", c, a.submit)
}

func (a *API) submit(ctx context.Context, c cluster.StackCall[cluster.Submission]) (d cluster.Deploy, err error) {
	r, err := parseSubmission(c.Stack, c.Body)
	if err != nil {
		return d, err
	}
	err = editRecord(ctx, a.calls, func(v store.View) ([]store.Change, error) {
		x := newRecord(time.Now(), v, c.Stack, revisions(v)[c.Stack])
		switch {
		case x.Removing:
			return nil, errRemoving(&x.Stack)
		case len(x.revisions) > 0 && !owns(c.Rights, x.newest().Spec.Labels):
			return nil, errs.Deniedf("the newest revision of the stack %s is outside of your part of the swarm", x.Name)
		}
		err := x.submit(r, c.Body, c.Rights, a.counts)
		d = x.Last()
		return x.changes(), err
	})
	return d, err
}

// parseSubmission returns the revision of a submission, or an error if the submission is malformed or too large.
func parseSubmission(stack string, s cluster.Submission) (deploy.Revision, error) {
	r, err := deploy.ParseRevision(swarm.Config{Spec: s.Revision})
	size := 0
	for image, auth := range s.RegistryAuth {
		size += len(image) + len(auth)
	}
	switch {
	case err != nil || r.Stack.Name != stack || s.Revision.Name != cluster.RevisionName(stack, r.Number),
		// A revision's name may be longer than validName allows, so only its start is checked, with an x for the rest.
		!validName.MatchString(fmt.Sprintf("%.60sx", s.Revision.Name)):
		return r, errs.Invalidf("the request has no revision of the stack %.255s", stack)
	case len(r.Stack.Services) > maxServices, size > maxLogins, len(s.Limit) > maxName:
		return r, errs.Invalidf("a deploy can have %d services, and %d KiB of logins", maxServices, maxLogins>>10)
	case s.Edit != nil && (s.Edit.Spec.TaskTemplate.ContainerSpec == nil || s.BackTo != 0 ||
		slices.Contains(s.Edit.Spec.TaskTemplate.ContainerSpec.Secrets, nil) || slices.Contains(s.Edit.Spec.TaskTemplate.ContainerSpec.Configs, nil)):
		return r, errs.Invalidf("the edit of a deploy needs a valid container, and cannot be a rollback")
	case s.BackTo < 0, s.BackTo == 0 && (s.Data || s.RunJobs):
		return r, errs.Invalidf("the options Data and RunJobs need a revision in BackTo")
	}
	return r, labels.Check(labels.Config, s.Revision.Labels, nil)
}

var errRestoring = errs.Conflictf("the stack is being rolled back with its data")

// submit begins the deploy of a revision in place of a pending one. It stores the revision unless the newest one has the
// same stack. rights is nil for all rights.
func (x *record) submit(r deploy.Revision, s cluster.Submission, rights *cluster.ClientRights, counts Counts) (err error) {
	isNew := len(x.revisions) == 0 || !storesStack(x.newest(), r.Stack)
	order := &cluster.DeployOrder{DeployOptions: s.DeployOptions, Started: x.now, New: isNew}
	open := &cluster.OpenDeploy{Services: (&deploy.Plan{Stack: r.Stack}).ServiceNames(), Rights: rights, Client: s.Client, Order: order}
	run := x.runOf(s.Client)
	inPending := func(name string) bool { return slices.Contains(x.Open.Services, name) }
	switch pending := x.order(); {
	case run == nil && s.Client.Name == cluster.JobClient(x.Name):
		return errs.Invalidf("the run has been cancelled or superseded")
	case pending == nil:
	case !order.New && run == nil && sameJSON(pending.DeployOptions, s.DeployOptions) && sameJSON(x.Open.Client, s.Client):
		return nil // the client repeats the pending submission, such as after a lost answer
	case x.restoring():
		return errRestoring
	case s.Edit != nil, !s.Prune && !slices.ContainsFunc(open.Services, inPending): // this deploy would not complete the pending one
		return errs.Conflictf("revision %d is still being deployed; 'skep stack cancel %s' gives that up", x.Last().Revision, x.Name)
	}
	var restores []cluster.DeployRestore
	if s.Data {
		if restores, err = deploy.RestoresFor(x.Deploys, s.BackTo); err != nil {
			return err
		}
	}
	if run != nil {
		open.Run, order.Older = run.ID, x.precedes(run.Commit)
	} else if s.BackTo != 0 && rights.HasStack(x.Name) {
		x.cancelRuns("the stack was rolled back by hand")
	}
	if r.Back = r.Back || order.Older; order.New {
		if err := x.addRevision(r, ident.New()); err != nil {
			return err
		}
	}
	rollBackOnFailure := s.BackTo == 0 && s.Edit == nil && (run != nil || deploy.Watched(r.Stack))
	x.begin(open, rollBackOnFailure, counts)
	d := x.deploy()
	if s.Data {
		d.Progress.Restores = restores
	}
	if run != nil {
		d.Commit, run.Revision = run.Commit, d.Revision
	}
	x.addRisks(s.Risks)
	return nil
}

// storesStack reports whether the revision in a config equals stack.
func storesStack(c *cluster.Config, stack *compose.Stack) bool {
	r, err := parse(c)
	return err == nil && deploy.EqualStacks(r.Stack, stack)
}

func parse(c *cluster.Config) (deploy.Revision, error) {
	return deploy.ParseRevision(swarm.Config{ID: c.ID, Spec: *c.Spec})
}

// addRevision stores a revision under the next number, as a config with the given id.
func (x *record) addRevision(r deploy.Revision, id string) error {
	if r.Number, r.Served = 1, x.servedCommits(); len(x.revisions) > 0 {
		r.Number += numberOf(x.newest())
	}
	spec, err := deploy.RevisionSpec(&r)
	if err != nil {
		return errs.Invalidf("%v", err)
	} else if store.Configs.Named(x.v, spec.Name) != nil {
		return errs.Invalidf("another config has the name %s", spec.Name)
	}
	cluster.SetRevisionOutcome(spec.Labels, cluster.OutcomeUnfinished)
	c := &cluster.Config{ID: id, Spec: &spec}
	x.revisions, x.others = append(slices.Clip(x.revisions), c), append(x.others, store.Configs.Create(c))
	return nil
}

// begin opens a deploy of the newest revision, whose failure is rolled back if undo is set. If it supersedes a pending
// deploy with the same rights, that rollback covers the changes of both.
func (x *record) begin(open *cluster.OpenDeploy, undo bool, counts Counts) {
	last, commit := x.Open, x.commitOfNewest()
	x.supersede()
	if g := store.Grants.Named(x.v, cluster.GrantOf(open.Client.Name)); g != nil {
		open.Grant, open.GrantRights = g.ID, g.ClientRights
	}
	if undo = undo && (open.Order != nil || len(open.Changed) > 0 || last != nil && last.Before != nil); undo {
		open.Before = map[string]cluster.FormerService{}
	}
	sameRevision := x.Last().ConfigID == x.newest().ID
	if last != nil && sameJSON(last.Rights, open.Rights) && (sameRevision || undo && last.Before != nil) && len(last.Changed) <= maxServices {
		if open.Changed = union(open.Changed, last.Changed); undo {
			maps.Copy(open.Before, last.Before)
		}
	}
	for _, c := range x.revisions {
		if hasServed(c) {
			open.Fallback = numberOf(c)
		}
	}
	if open.Fallback == numberOf(x.newest()) {
		open.Fallback = 0
	}
	x.start(open)
	if x.deploy().Commit = commit; !undo {
		return
	}
	r, _ := parse(x.newest())
	// Without a watch, a rollback needs only the registry credentials of the former services.
	watched := r.Stack == nil || deploy.Watched(r.Stack)
	for _, s := range x.v.Services() {
		if _, saved := open.Before[s.Spec.Name]; !saved && x.service(s.Spec.Name) != nil && (watched || s.RegistryAuth != "") {
			open.Before[s.Spec.Name] = cluster.FormerService{
				Spec: s.Spec, RegistryAuth: s.RegistryAuth, Baseline: counts(s.ID, x.now.Add(-skepapi.RequestHistory), x.now),
			}
		}
	}
}

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// Cancel ends the runs of a stack that have changed nothing yet or, if there is none, fails its pending deploy.
func (a *API) Cancel(ctx context.Context, c cluster.StackCall[struct{}]) (struct{}, error) {
	return calls.Ask(ctx, a.calls, "stack.cancel", c, a.cancel)
}

func (a *API) cancel(ctx context.Context, c cluster.StackCall[struct{}]) (struct{}, error) {
	return struct{}{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		x := newRecord(time.Now(), v, c.Stack, revisions(v)[c.Stack])
		pending := x.Last().Outcome.Pending()
		cancelledRuns := x.cancelRuns("a user has cancelled it")
		ownDeploy := !cancelledRuns && pending && x.Open.Client.Name == c.Client
		switch denied := checkClient(c.Rights, &x.Stack, "cancel the deploys of others"); {
		case !cancelledRuns && !pending, !ownDeploy && !c.Rights.HasStack(x.Name):
			return nil, errs.Conflictf("no build or deploy of the stack %.255s is under way", x.Name)
		case !ownDeploy && denied != nil:
			return nil, denied
		case cancelledRuns:
		case x.restoring():
			return nil, errRestoring
		default:
			x.Open.Blocked, x.Open.Order = "a user has cancelled the deploy", nil
			if at := slices.IndexFunc(x.Runs, func(r cluster.GitRun) bool { return r.ID == x.Open.Run }); at >= 0 {
				x.Runs[at].Cancelled = true
			}
		}
		return x.changes(), nil
	})
}
