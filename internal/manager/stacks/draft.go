package stacks

import (
	"cmp"
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

var errSuperseded = errs.Invalidf("the commit has been cancelled or superseded")

// draft is a submission with its plan, before it is stored.
type draft struct {
	cluster.StackCall[skepapi.Submission]

	v    store.View
	have *plan.State
	plan *plan.Plan

	// revision has no number and no phase. Its ConfigID is empty if content is new, or nil.
	revision cluster.Revision
	content  *revision.Content
	// revertsValues means that a rollback returns to cluster.Stack.Replaced.
	revertsValues bool
	keeps         []keeping
	build         string // the Build.ID of the commit whose job submits it, or ""

	taken     takeover
	temporary temporary
	// limitedBy is the author because of whom a promotion runs with fewer rights than its client has, or "".
	limitedBy string
}

// newDraft plans a submission.
func (a *API) newDraft(ctx context.Context, l *Ledger, c cluster.StackCall[skepapi.Submission], t temporary) (*draft, error) {
	s := c.Body
	d := &draft{StackCall: c, v: l.v, have: a.stateOf(l, c.Rights), temporary: t}
	d.revision = cluster.Revision{
		Stack: c.Stack, Cause: s.Cause, Who: c.Who, Accepted: s.Accepted,
		Order: &cluster.Order{Key: s.Key, Client: s.Client, Rights: c.Rights, OrderOptions: s.OrderOptions, Limit: s.Limit},
	}
	if g := store.Grants.Named(l.v, cluster.GrantOf(s.Client.Name)); g != nil {
		d.revision.Order.Grant, d.revision.Order.Credentials = g.ID, g.Credentials()
	}

	live := store.Configs.Get(l.v, d.have.LiveID)
	if live != nil && !owns(c.Rights, live.Spec.Labels) && s.Cause != cluster.ByRestart {
		return nil, errs.Deniedf("the newest revision of the stack %s is outside of your part of the swarm", c.Stack)
	}

	var err error
	switch {
	case s.From != "":
		err = d.takeFromSource(ctx, a, l)
	case s.Keep:
		err = d.keep(l.History.Live())
	case s.Cause == cluster.ByRestart:
		err = d.restart(l.History.Live())
	case s.Cause == cluster.ByRollback:
		err = d.rollBack()
	case s.Cause == cluster.ByValues && s.Content == nil:
		err = d.applyValues(l.History.Live())
	case s.Content == nil:
		err = d.repeatLive(l.History.Live())
	default:
		err = d.deploy(l)
	}
	if err == nil {
		err = d.bind(l)
	}
	if err != nil {
		return nil, err
	}

	d.plan = planOf(&d.revision, d.content, d.have)
	if s.OwnRights && d.content != nil && (d.content.Author != "" || s.Cause == cluster.ByPromotion) {
		d.plan.Distrust()
	}
	if err := d.seedPreview(ctx, a, l); err != nil {
		return nil, err
	}

	if s.Cause == cluster.ByHand && s.Content == nil && s.DryRun { // it asks for what has changed since the last deploy
		d.plan.KeepOldVersions()
	}

	d.revision.Older, d.revision.Changes = d.plan.Older, clean(d.plan.Summary())
	if d.content != nil {
		d.revision.Labels = revision.WithoutAuthor(d.content.Labels)
		delete(d.revision.Labels, labels.StackRevision)
	}
	if live != nil && d.content != nil {
		d.revision.Values = changedValues(d.content.Stack, l.Stack.Running, d.revision.Order.Values)
	}

	return d, nil
}

// runs makes the draft run the stored content of another revision.
func (d *draft) runs(r *cluster.Revision) {
	d.content = d.have.Content(r.ConfigID)
	d.revision.ConfigID, d.revision.Commit, d.revision.Trusted = r.ConfigID, r.Commit, r.Trusted
}

func (d *draft) restart(live *cluster.Revision) (err error) {
	d.runs(live)
	d.revision.Older = d.have.History.RolledBack()
	d.revision.Order.Only, err = plan.Restarted(d.have, d.Stack, d.Body.Services)

	return err
}

func (d *draft) rollBack() error {
	if !d.Rights.HasStack(d.Stack) && len(d.have.Contents) == 0 { // it must not learn of the history
		return errs.NotFoundf("nothing found in stack: %s", d.Stack)
	}

	number := d.Body.BackTo
	if before := d.have.BeforeValues().Number; before != 0 && (number == 0 || number == before) && d.Rights.HasStack(d.Stack) {
		number, d.revertsValues = before, true
	}

	target, err := d.have.RollbackTarget(d.Stack, number, d.Body.OrderOptions)
	if err != nil {
		return err
	}

	d.runs(target)
	r := &d.revision
	r.BackTo, r.Trusted, r.Order.Prune = target.Number, r.Trusted || d.Body.OwnRights && d.Rights == nil, true
	if d.content.Author != "" && !d.Body.OwnRights && !target.Trusted {
		r.Order.Limit = target.ConfigID
	}
	if !d.Body.Data {
		return nil
	}

	migration, err := plan.RestorePointsOf(d.have.History, target.Number)
	if err == nil {
		err = d.have.ChooseRestores(migration, backupsOf(d.v, d.Rights))
	}
	for _, b := range d.have.Restores {
		if b.Local() && d.v.Node(b.NodeID).Down() {
			return errs.Conflictf("the restore point of %s is on the disk of node %s, which is down or removed: bring it back, or roll back without --data",
				b.Service, b.Node)
		}
		r.Restores = append(r.Restores, cluster.Restore{Backup: b.ID})
	}

	return err
}

// applyValues plans the live content with the stored values.
func (d *draft) applyValues(live *cluster.Revision) error {
	d.runs(live)
	switch {
	case !d.Rights.HasStack(d.Stack):
		return errs.Deniedf("the stack %s is outside of your part of the swarm", d.Stack)
	case d.content == nil:
		return errs.NotFoundf("stack %s has no revision: it gets its values with its next 'skep stack deploy'", d.Stack)
	}

	order := d.revision.Order
	order.OnlyValues, order.Prune, d.revision.Older = true, false, d.have.History.RolledBack()
	if d.content.Author != "" && !live.Trusted {
		order.Limit = live.ConfigID
	}
	for _, s := range d.content.Stack.Services {
		if d.have.Service(s.Spec.Name) != nil {
			order.Only = append(order.Only, s.Spec.Name)
		}
	}

	return nil
}

// repeatLive plans a deploy of the live content, which shows what has been changed by hand.
func (d *draft) repeatLive(live *cluster.Revision) error {
	d.runs(live)
	d.revision.Order.Prune = true

	// An undo writes no job, also that of a change of values. Such a job has not been changed by hand.
	if d.Body.DryRun {
		d.revision.Older = d.have.History.Find(func(r *cluster.Revision) bool { return r.Applied && r.Cause != cluster.ByRestart }).Older
	}

	switch {
	case d.content != nil:
		return nil
	case d.have.Empty():
		return errs.NotFoundf("nothing found in stack: %s", d.Stack)
	}

	return errs.NotFoundf("stack %s has no revisions: they begin with its next 'skep stack deploy'", d.Stack)
}

func (d *draft) deploy(l *Ledger) error {
	spec := d.Body.Content
	content, err := revision.Parse(swarm.Config{Spec: *spec})
	if err != nil || content.Stack.Name != d.Stack || spec.Name != cluster.RevisionName(d.Stack, content.Number) {
		return errs.Invalidf("the request has no revision of the stack %.255s", d.Stack)
	}
	if len(content.Stack.Services) > maxServices {
		return errs.Invalidf("a revision can have %d services", maxServices)
	}
	if err := labels.Check(labels.Config, spec.Labels, nil); err != nil {
		return err
	}

	if !d.Rights.HasStack(d.Stack) { // it may not read the stack's values
		content.Stack = revision.WithoutReferences(content.Stack)
	}

	d.content = &content
	live := l.History.Live()
	if stored := d.have.Content(live.ConfigID); stored != nil && revision.EqualStacks(stored.Stack, content.Stack) {
		d.revision.ConfigID, d.revision.Commit, d.revision.Trusted = live.ConfigID, live.Commit, content.Author == ""
	}

	// Only the leader relates a revision to a commit. A client that could name one would choose what a job deploys next.
	if d.Body.Client.Name != cluster.JobClient(d.Stack) {
		return nil
	}

	built := l.History.Find(func(r *cluster.Revision) bool { return r.Phase == cluster.Building })
	switch {
	case built.Number == 0 && d.Body.DryRun: // the survey of a draft
		return nil
	case built.Number == 0:
		return errSuperseded
	}
	d.build, d.revision.Older = built.Build.ID, l.precedes(built.Commit.ID)

	return nil
}

// describe returns the answer for a draft.
func (a *API) describe(d *draft) skepapi.Plan {
	p := d.plan
	proposal := p.Proposal(d.Body.Templates, payloadIDs(d.v))
	answer := skepapi.Plan{
		Stack: d.Stack, BackTo: p.BackTo, Risks: slices.Concat(d.taken.risks, p.Risks()), Overwritten: p.Overwritten(d.have),
		Warnings: slices.Concat(d.taken.notes, p.Exceptions), From: d.taken.from, Copied: d.taken.copied, Closed: d.taken.closed != nil,
		MissingVolumes: a.Control.Proposals.MissingVolumes(proposal), Settled: a.settled(d),
	}

	for _, s := range p.Steps {
		answer.Steps = append(answer.Steps, s.Shown())
	}
	for _, k := range d.keeps {
		answer.Kept = append(answer.Kept, k.String())
	}
	if p.Data {
		answer.Losses = d.have.Losses()
	} else {
		// Without a target, the stack would have got local restore points if it had not been removed.
		returns := d.have.Record.IsRemoved() && d.v.Target("") == nil
		answer.Risks = append(answer.Risks, p.Unprotected(func(service string) bool {
			return returns || slices.ContainsFunc(store.Backups.List(d.v), func(b *cluster.Backup) bool { return b.Service == service && b.Stored() })
		})...)
	}
	if d.Body.WithWrites {
		answer.Writes = &proposal
	}

	return answer
}

// settled reports whether a draft is the live revision, which serves with all its tasks and sites.
func (a *API) settled(d *draft) bool {
	live := d.have.History.Live()
	changesData := d.plan.Data || d.revision.Copy != nil
	if d.plan.Changes() || changesData || d.revision.ConfigID != live.ConfigID || !live.Phase.Serves() || d.have.History.Current().Phase.UnderWay() {
		return false
	}

	return !slices.ContainsFunc(d.plan.Stack.Services, func(want compose.Service) bool {
		s := d.have.Service(want.Spec.Name)
		if s == nil || slices.Contains(d.plan.Skipped, want.Spec.Name) {
			return false
		}

		status := readiness.Of(*s, control.ShowTasks(d.v, s.ID, true))
		answers := d.v.Routes()[s.ID] == nil || a.Gateways.LastGrade(d.v, s.ID) >= gateways.Missing

		return !status.Serves() || status.Probation > 0 && status.Failures > 0 || !answers
	})
}

// check returns the error with which the swarm would refuse a step of a draft. It changes nothing.
func (a *API) check(ctx context.Context, d *draft) error {
	if err := cmp.Or(d.plan.CheckPossible(), d.permitTaken(ctx, a)); err != nil {
		return err
	}

	// The client of a dry run has yet to create the secrets and configs of its files.
	if !d.Body.DryRun || d.Body.Content == nil {
		if err := d.plan.CheckPayloads(); err != nil {
			return err
		}
	}

	proposal := d.plan.Proposal(d.Body.Templates, payloadIDs(d.v))
	if len(proposal.Removed)+len(proposal.Networks)+len(proposal.Secrets)+len(proposal.Configs)+len(proposal.Services) == 0 {
		return nil
	}
	switch err := a.Permit(ctx, d.revision.Order.Client, &proposal); {
	case err != nil && d.limitedBy != "":
		return errs.Deniedf("the revision was written by %s, and is promoted with rights for %s only unless you add --own-rights: %s",
			d.limitedBy, d.Stack, confine.WithoutHint(err))
	case err != nil:
		return err
	}

	if d.taken.closed != nil { // its seal comes with the revision
		return a.Control.Proposals.CheckAfter(putRecord(d.v, d.have.Record), proposal)
	}

	return a.Control.Proposals.Check(ctx, proposal)
}
