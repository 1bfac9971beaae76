package revisions

import (
	"cmp"
	"context"
	"fmt"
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

// Draft is a submission with its plan, before it is stored.
type Draft struct {
	cluster.StackCall[skepapi.Submission]
	Additions

	// Ledger is the stack as it was at the submission. Its changes count for the plan, and are not written.
	Ledger *Ledger
	View   store.View
	Have   *plan.State

	// Revision has no number and no phase. Its ConfigID is empty if Content is new, or nil.
	Revision cluster.Revision
	Content  *revision.Content

	plan *plan.Plan
	// revertsValues means that a rollback returns to cluster.Stack.Replaced.
	revertsValues bool
	build         string // the Build.ID of the commit whose job submits it, or ""
	// payloads has the secrets and configs from another stack, which no client has created.
	payloads skepapi.Proposal
}

// Additions are what Records and Copies add to a draft besides its revision.
type Additions struct {
	Notes []string
	Risks []cluster.Risk
	// From, Copied, Kept and Closed are those of skepapi.Plan.
	From         cluster.RevisionRef
	Copied, Kept []string
	Closed       bool
	// LimitedBy is the author because of whom a promotion runs with fewer rights than its client has, or "".
	LimitedBy string
	// Store adds the writes that come with the revision, or returns an error if the stack has changed since the plan.
	// It may be nil.
	Store func(*Ledger) error
}

// Planner completes the draft of a promotion or a copy.
type Planner func(context.Context, *Draft) error

// FromGit reports whether the job of a commit submits the draft.
func (d *Draft) FromGit() bool { return d.build != "" }

// newDraft plans a submission.
func (a *API) newDraft(ctx context.Context, l *Ledger, c submission, fromSource Planner) (*Draft, error) {
	s := c.Body
	d := &Draft{StackCall: c, Ledger: l, View: l.View, Have: a.StateOf(l, c.Rights)}
	a.addVisits(d.Have)
	d.Revision = cluster.Revision{
		Stack: c.Stack, Cause: s.Cause, Who: c.Who, Accepted: s.Accepted,
		Order: &cluster.Order{Key: s.Key, Client: s.Client, Rights: c.Rights, OrderOptions: s.OrderOptions, Limit: s.Limit},
	}
	if g := store.Grants.Named(l.View, cluster.GrantOf(s.Client.Name)); g != nil {
		d.Revision.Order.Grant, d.Revision.Order.Credentials = g.ID, g.Credentials()
	}

	live := store.Configs.Get(l.View, d.Have.LiveID)
	if live != nil && !c.Rights.Owns(live.Spec.Labels) && s.Cause != cluster.ByRestart {
		return nil, errs.Deniedf("the newest revision of the stack %s is outside of your part of the swarm", c.Stack)
	}

	var err error
	switch {
	case s.From != "":
		err = fromSource(ctx, d)
	case s.Keep:
		err = a.Records.Keep(d)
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
		err = d.bind(a.Records.Values(l.View, l.Stack))
	}
	if err != nil {
		return nil, err
	}

	d.plan = planOf(&d.Revision, d.Content, d.Have)
	ofAnother := d.Content != nil && (d.Content.Author != "" || s.Cause == cluster.ByPromotion)
	if s.OwnRights && ofAnother {
		d.plan.Distrust()
	}
	if err := a.Copies.SeedPreview(ctx, d, d.plan.Stack); err != nil {
		return nil, err
	}

	if s.Cause == cluster.ByHand && s.Content == nil && s.DryRun { // it asks for what has changed since the last deploy
		d.plan.KeepOldVersions()
	}

	d.Revision.Older, d.Revision.Changes = d.plan.Older, clean(d.plan.Summary())
	if d.Content != nil {
		d.Revision.Labels = revision.WithoutAuthor(d.Content.Labels)
		delete(d.Revision.Labels, labels.StackRevision)
	}
	if live != nil && d.Content != nil {
		d.Revision.Values = changedValues(d.Content.Stack, l.Stack.Running, d.Revision.Order.Values)
	}

	return d, nil
}

// Reuse makes the draft run the stored content of another revision.
func (d *Draft) Reuse(r *cluster.Revision) {
	d.Content = d.Have.Content(r.ConfigID)
	d.Revision.ConfigID, d.Revision.Commit = r.ConfigID, r.Commit
	d.Revision.Trusted = r.Trusted
}

func (d *Draft) restart(live *cluster.Revision) (err error) {
	d.Reuse(live)
	d.Revision.Older = d.Have.History.RolledBack()
	d.Revision.Order.Only, err = plan.Restarted(d.Have, d.Stack, d.Body.Services)

	return err
}

func (d *Draft) rollBack() error {
	if !d.Rights.HasStack(d.Stack) && len(d.Have.Contents) == 0 { // it must not learn of the history
		return errs.NotFoundf("nothing found in stack: %s", d.Stack)
	}

	number, before := d.Body.BackTo, d.Have.BeforeValues().Number
	meansValues := before != 0 && (number == 0 || number == before)
	if meansValues && d.Rights.HasStack(d.Stack) {
		number, d.revertsValues = before, true
	}

	target, err := d.Have.RollbackTarget(d.Stack, number, d.Body.OrderOptions)
	if err != nil {
		return err
	}

	d.Reuse(target)
	r := &d.Revision
	r.BackTo, r.Trusted, r.Order.Prune = target.Number, r.Trusted || d.Body.OwnRights && d.Rights == nil, true
	if d.Content.Author != "" && !d.Body.OwnRights && !target.Trusted {
		r.Order.Limit = target.ConfigID
	}
	if !d.Body.Data {
		return nil
	}

	migration, err := plan.RestorePointsOf(d.Have.History, target.Number)
	if err == nil {
		err = d.Have.ChooseRestores(migration, backupsOf(d.View, d.Rights))
	}
	for _, b := range d.Have.Restores {
		if b.Local() && d.View.Node(b.NodeID).Down() {
			return errs.Conflictf("the restore point of %s is on the disk of node %s, which is down or removed: bring it back, or roll back without --data",
				b.Service, b.Node)
		}
		r.Restores = append(r.Restores, cluster.Restore{Backup: b.ID})
	}

	return err
}

// applyValues plans the live content with the stored values.
func (d *Draft) applyValues(live *cluster.Revision) error {
	d.Reuse(live)
	switch {
	case !d.Rights.HasStack(d.Stack):
		return errs.Deniedf("the stack %s is outside of your part of the swarm", d.Stack)
	case d.Content == nil:
		return errs.NotFoundf("stack %s has no revision: it gets its values with its next 'skep stack deploy'", d.Stack)
	}

	order := d.Revision.Order
	order.OnlyValues, order.Prune = true, false
	d.Revision.Older = d.Have.History.RolledBack()
	if d.Content.Author != "" && !live.Trusted {
		order.Limit = live.ConfigID
	}
	for _, s := range d.Content.Stack.Services {
		if d.Have.Service(s.Spec.Name) != nil {
			order.Only = append(order.Only, s.Spec.Name)
		}
	}

	return nil
}

// repeatLive plans a deploy of the live content, which shows what has been changed by hand.
func (d *Draft) repeatLive(live *cluster.Revision) error {
	d.Reuse(live)
	d.Revision.Order.Prune = true

	// An undo writes no job, also that of a change of values. Such a job has not been changed by hand.
	if d.Body.DryRun {
		d.Revision.Older = d.Have.History.Find(func(r *cluster.Revision) bool {
			return r.Applied && r.Cause != cluster.ByRestart
		}).Older
	}

	switch {
	case d.Content != nil:
		return nil
	case d.Have.Empty():
		return errs.NotFoundf("nothing found in stack: %s", d.Stack)
	}

	return errs.NotFoundf("stack %s has no revisions: they begin with its next 'skep stack deploy'", d.Stack)
}

func (d *Draft) deploy(l *Ledger) error {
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

	d.Content = &content
	live := l.History.Live()
	if stored := d.Have.Content(live.ConfigID); stored != nil && revision.EqualStacks(stored.Stack, content.Stack) {
		d.Revision.ConfigID, d.Revision.Commit = live.ConfigID, live.Commit
		d.Revision.Trusted = content.Author == ""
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
	d.build, d.Revision.Older = built.Build.ID, l.Precedes(built.Commit.ID)
	if d.returnsToNewerData(built.Commit.ID) {
		d.Revision.Older = true
		d.Notes = append(d.Notes, fmt.Sprintf("commit %.7s runs on data that another version has migrated since, "+
			"before the stack was removed", built.Commit.ID))
	}

	return nil
}

// describe returns the answer for a draft.
func (a *API) describe(ctx context.Context, d *Draft) skepapi.Plan {
	p := d.plan
	proposal := p.Proposal(d.Body.Templates, payloadIDs(d.View))
	answer := skepapi.Plan{
		Stack: d.Stack, BackTo: p.BackTo, Risks: slices.Concat(d.Risks, p.Risks()), Overwritten: p.Overwritten(d.Have),
		Warnings: slices.Concat(d.Notes, p.Exceptions), From: d.From, Copied: d.Copied, Kept: d.Kept, Closed: d.Closed,
		MissingVolumes: a.Control.Proposals.MissingVolumes(proposal), Settled: a.settled(ctx, d),
	}

	for _, s := range p.Steps {
		answer.Steps = append(answer.Steps, s.Shown())
	}
	if p.Data {
		answer.Losses = d.Have.Losses()
	} else {
		// Without a target, the stack would have got local restore points if it had not been removed.
		returns := d.Have.Record.IsRemoved() && d.View.Target("") == nil
		answer.Risks = append(answer.Risks, p.Unprotected(func(service string) bool {
			return returns || slices.ContainsFunc(store.Backups.List(d.View), func(b *cluster.Backup) bool {
				return b.Service == service && b.Stored()
			})
		})...)
	}
	if d.Body.WithWrites {
		answer.Writes = &proposal
	}

	return answer
}

// settled reports whether a draft is the live revision, which serves with all its tasks and sites.
func (a *API) settled(ctx context.Context, d *Draft) bool {
	live := d.Have.History.Live()
	changesData := d.plan.Data || d.Revision.Copy != nil
	changes := d.plan.Changes() || changesData || d.Revision.ConfigID != live.ConfigID
	if changes || !live.Phase.Serves() || d.Have.History.Current().Phase.UnderWay() {
		return false
	}

	return !slices.ContainsFunc(d.plan.Stack.Services, func(want compose.Service) bool {
		s := d.Have.Service(want.Spec.Name)
		if s == nil || slices.Contains(d.plan.Skipped, want.Spec.Name) {
			return false
		}

		status := readiness.Of(*s, control.ShowTasks(d.View, s.ID, true))
		crashes := status.Probation > 0 && status.Failures > 0

		return !status.Serves() || crashes || !a.answers(ctx, d, s.ID)
	})
}

// answers reports whether a service has no site, or one that works. A dry run makes no request for that.
func (a *API) answers(ctx context.Context, d *Draft, serviceID string) bool {
	switch {
	case d.View.Routes()[serviceID] == nil:
		return true
	case a.Gateways.SiteFailure(d.View, d.View.Service(serviceID), "" /* alerted */, d.Ledger.Now) != "":
		return false
	case d.Body.DryRun:
		return a.Gateways.LastGrade(d.View, serviceID) >= gateways.Missing
	}

	return gateways.Answers(ctx, a.Gateways, serviceID)
}

// check returns the error with which the swarm would refuse a step of a draft. It changes nothing.
func (a *API) check(ctx context.Context, d *Draft) error {
	if err := cmp.Or(d.plan.CheckPossible(), d.permitTaken(ctx, a)); err != nil {
		return err
	}

	// The client of a dry run has yet to create the secrets and configs of its files.
	if !d.Body.DryRun || d.Body.Content == nil {
		if err := d.plan.CheckPayloads(); err != nil {
			return err
		}
	}

	proposal := d.plan.Proposal(d.Body.Templates, payloadIDs(d.View))
	if len(proposal.Removed)+len(proposal.Networks)+len(proposal.Secrets)+len(proposal.Configs)+len(proposal.Services) == 0 {
		return nil
	}
	switch err := a.Permit(ctx, d.Revision.Order.Client, &proposal); {
	case err != nil && d.LimitedBy != "":
		return errs.Deniedf("the revision was written by %s, and is promoted with rights for %s only unless you add --own-rights: %s",
			d.LimitedBy, d.Stack, confine.WithoutHint(err))
	case err != nil:
		return err
	}

	if d.Closed { // its seal comes with the revision
		return a.Control.Proposals.CheckAfter(store.PutStack(d.View, d.Have.Record), proposal)
	}

	return a.Control.Proposals.Check(ctx, proposal)
}
