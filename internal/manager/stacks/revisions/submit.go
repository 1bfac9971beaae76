package revisions

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Limits of a submission. The logins are in bytes.
const maxServices, maxName, maxRisks, maxLogins = 2000, 255, 1000, 256 << 10

var errRestoring = errs.Conflictf("the data of the stack is being replaced")

type submission = cluster.StackCall[skepapi.Submission]

// Submit plans a revision and, unless it is a dry run, stores it for the loop. The caller must have checked that the
// client may create the config of its content.
func (a *API) Submit(ctx context.Context, c cluster.StackCall[skepapi.Submission]) (skepapi.Plan, error) {
	return calls.Ask(ctx, a.calls, "stack.revise", c, a.submit)
}

func (a *API) submit(ctx context.Context, c cluster.StackCall[skepapi.Submission]) (skepapi.Plan, error) {
	return a.SubmitWith(ctx, c, a.Copies.Plan)
}

// SubmitWith is Submit on the leader, with another function for the draft of a copy.
func (a *API) SubmitWith(ctx context.Context, c submission, fromSource Planner) (skepapi.Plan, error) {
	if err := checkSubmission(c.Stack, c.Body); err != nil {
		return skepapi.Plan{}, err
	}

	if c.Body.FailedBuild != "" {
		return a.addFailedBuild(ctx, c)
	}

	unsearched := a.Records.SearchDatabases(ctx, c.Stack, c.Rights)

	l := NewLedger(time.Now(), a.calls.Store.View(), c.Stack)
	if earlier := submitted(l.History, c.Body); earlier.Number != 0 {
		return skepapi.Plan{Stack: c.Stack, BackTo: earlier.BackTo, Revision: earlier.ShownTo(c.Rights)}, nil
	}

	d, err := a.newDraft(ctx, l, c, fromSource)
	if err != nil {
		return skepapi.Plan{}, err
	}

	if d.plan.Changes() {
		d.Notes = append(d.Notes, unsearched...)
	}

	answer := a.describe(ctx, d)
	refusal := a.check(ctx, d)
	if errdefs.IsInvalidArgument(refusal) { // what an invalid label seems to remove would stay
		answer.Risks = slices.DeleteFunc(answer.Risks, comesFromLabels)
	}

	switch {
	case c.Body.DryRun && refusal != nil && !errdefs.IsUnavailable(refusal):
		answer.Refusal = sanitize.WithoutRPC(refusal.Error())
		return answer, nil
	case refusal != nil, c.Body.DryRun:
		return answer, refusal
	}

	err = a.calls.Upsert(ctx, func(v store.View) ([]store.Change, error) {
		l := NewLedger(time.Now(), v, c.Stack)
		r, err := d.submit(l, answer, a.Records)
		if err != nil {
			return nil, err
		}

		answer.Revision = r.ShownTo(c.Rights)
		d.renewLogins(l)

		return l.Changes(), nil
	})

	return answer, err
}

func comesFromLabels(r cluster.Risk) bool {
	return slices.Contains([]cluster.RiskCode{
		cluster.HostNameRemoved, cluster.LoginRemoved, cluster.AllowListRemoved, cluster.BackupsRemoved,
	}, r.Code)
}

// checkSubmission returns an error if a submission is malformed or too large.
func checkSubmission(stack string, s skepapi.Submission) error {
	logins := 0
	for image, auth := range s.RegistryAuth {
		logins += len(image) + len(auth)
	}

	hasFiles := s.Cause == cluster.ByHand || s.Cause == cluster.ByValues
	hasSource := s.Cause == cluster.ByPromotion || s.Cause == cluster.ByCopy
	tooLarge := len(s.Services) > maxServices || len(s.Accepted) > maxRisks || logins > maxLogins
	tooLarge = tooLarge || len(s.Unchecked) > maxServices
	switch {
	// A revision's name may be longer than a stack's, so only its start is checked, with an x for the rest.
	case !cluster.ValidStackName(fmt.Sprintf("%.60sx", cluster.RevisionName(stack, 1))):
		return errs.Invalidf("invalid stack name: %.255q", stack)
	case s.FailedBuild != "":
		return checkFailedBuild(s)
	case !hasFiles && !hasSource && s.Cause != cluster.ByRollback && s.Cause != cluster.ByRestart:
		return errs.Invalidf("a client cannot submit a revision with the cause %.32q", s.Cause)
	case s.Cause == cluster.ByHand && s.Content == nil && !s.DryRun, s.Content == nil && s.Edit != nil, !hasFiles && (s.Content != nil || s.Edit != nil):
		return errs.Invalidf("a deploy needs a content, and a rollback and a restart have none")
	case tooLarge, len(s.Key) > maxName, len(s.Limit) > maxName:
		return errs.Invalidf("a revision can have %d services, %d risks and %d KiB of logins", maxServices, maxRisks, maxLogins>>10)
	case s.Keep && (s.Cause != cluster.ByRestart || s.RunJobs), !s.Keep && s.KeepFrom != "":
		return errs.Invalidf("only a restart without jobs has the options Keep and KeepFrom")
	case hasSource != (s.From != ""), s.Cause != cluster.ByPromotion && s.FromRevision != 0, s.Cause != cluster.ByCopy && !s.Time.IsZero():
		return errs.Invalidf("a promotion and a copy need From, only a promotion has FromRevision, and only a copy has Time")
	case hasSource && !cluster.ValidStackName(s.From):
		return errs.Invalidf("invalid stack name: %.255q", s.From)
	case hasSource && (s.RunJobs || s.Limit != "" || len(s.Services)+len(s.RegistryAuth) > 0):
		return errs.Invalidf("a promotion and a copy do not have the options RunJobs, Limit, Services and RegistryAuth")
	case s.Edit != nil && !revision.HasContainer(&s.Edit.Spec):
		return errs.Invalidf("the edit of a deploy needs a valid container")
	case s.BackTo < 0, s.Cause != cluster.ByRollback && (s.Data || s.BackTo != 0), hasFiles && s.RunJobs:
		return errs.Invalidf("only a rollback has the options BackTo and Data, and a deploy always runs its jobs")
	}

	return nil
}

// submitted returns the open revision that a repeated submission has made, or a zero one.
func submitted(h cluster.History, s skepapi.Submission) *cluster.Revision {
	return h.Find(func(r *cluster.Revision) bool {
		return s.Key != "" && r.Order != nil && r.Order.Key == s.Key && r.Order.Client.Name == s.Client.Name
	})
}

// submit stores the revision of a draft, and holds or begins it. If nothing has to change, it returns the live one.
func (d *Draft) submit(l *Ledger, answer skepapi.Plan, records Records) (*cluster.Revision, error) {
	if err := d.checkTurn(l); err != nil {
		return nil, err
	}
	if answer.Settled && d.build == "" && l.History.Trouble().Number == 0 {
		l.Stack.Running, l.Stack.Undone = d.Revision.Order.Values, nil // no service uses those that differ
		return l.History.Live(), nil
	}

	if err := d.storeAdditions(l); err != nil {
		return nil, err
	}
	r, err := d.addTo(l)
	if err != nil {
		return nil, err
	}

	for _, note := range d.Notes {
		warn(r, note)
	}
	for _, image := range d.Body.Unchecked {
		warn(r, revision.Unchecked(image))
	}
	l.Write(notePromotion(l, r)...)

	r.Blocked = slices.DeleteFunc(cluster.OpenRisks(answer.Risks, r.Accepted), func(risk cluster.Risk) bool {
		holds := l.holds(r, risk)
		if !holds {
			warn(r, risk.String())
		}
		return !holds
	})

	if d.Body.Keep && len(r.Blocked) > 0 { // the setting must not be stored before the restart is certain
		return nil, errs.Conflictf("nothing was changed, because of these risks:%s", revision.RiskLines(r.Blocked))
	}

	// A restart and a change of values leave the code as it is, so the code that waits still comes next.
	keepsCode := (r.Cause == cluster.ByRestart || r.Order.OnlyValues) && len(r.Blocked) == 0
	if keepsCode {
		l.shareValues(r)
	} else {
		l.supersedeHeld(r)
	}

	if len(r.Blocked) > 0 {
		r.Enter(cluster.Blocked, l.Now)
	} else {
		l.begin(r, records)
	}

	switch {
	case d.build != "":
	case r.Cause == cluster.ByRollback && d.Rights.HasStack(r.Stack):
		l.cancelCommits("the stack was rolled back by hand")
	case keepsCode:
		l.postpone(awaitsTurn)
	default:
		l.postpone(cluster.Phase.Unbuilt)
	}

	return r, nil
}

// holds reports whether a risk stops a revision until a user accepts it. Every risk stops a commit, and a preview has
// nothing to lose.
func (l *Ledger) holds(r *cluster.Revision, risk cluster.Risk) bool {
	return l.Stack.Preview == nil && (r.Build != nil || risk.Stops(r.Cause))
}

// checkTurn returns an error if a draft cannot take the place of the revision that is under way.
func (d *Draft) checkTurn(l *Ledger) error {
	current := l.History.Current()
	if l.Stack.Ending() {
		return l.Stack.ErrRemoving()
	}
	if !current.Phase.UnderWay() {
		return nil
	}
	if restoring(current) {
		return errRestoring
	}

	// Only a whole revision of the same project completes what the other one has begun.
	other := d.Have.Content(current.ConfigID)
	shares := func(s compose.Service) bool { return other.Service(s.Spec.Name) != nil }
	onlyValues := d.Revision.Order.OnlyValues && !current.Order.OnlyValues
	whole := d.Revision.Cause != cluster.ByRestart && d.Body.Edit == nil && !onlyValues
	if whole && (d.Body.Prune || other == nil || slices.ContainsFunc(d.plan.Stack.Services, shares)) {
		return nil
	}

	return errs.Conflictf("revision %d is still being deployed; 'skep stack cancel %s' gives that up", current.Number, l.Stack.Name)
}

// addTo adds the revision of a draft, or completes that of its commit, and stores its content if that is new. The
// caller must give the revision its phase.
func (d *Draft) addTo(l *Ledger) (*cluster.Revision, error) {
	var r *cluster.Revision
	if d.build == "" {
		r = l.Add(*clone(&d.Revision), "")
	} else {
		built := l.History.Find(func(r *cluster.Revision) bool { return r.Phase == cluster.Building && r.Build.ID == d.build })
		if built.Number == 0 {
			return nil, errSuperseded
		}

		r = l.Edit(built.Number)
		next := clone(&d.Revision)
		r.ConfigID, r.Labels, r.Trusted, r.Older, r.Changes, r.Order = next.ConfigID, next.Labels, next.Trusted, next.Older, next.Changes, next.Order
		r.Values, r.Copy = next.Values, next.Copy
	}

	if r.ConfigID != "" || d.Content == nil {
		return r, nil
	}

	content := *d.Content
	content.Number = r.Number
	spec, err := content.Spec()
	if err != nil {
		return nil, err
	}
	if store.Configs.Named(l.View, spec.Name) != nil {
		return nil, errs.Invalidf("another config has the name %s", spec.Name)
	}

	r.ConfigID = ident.New()
	l.Write(store.Configs.Create(&cluster.Config{ID: r.ConfigID, Spec: &spec}))
	l.dropContents(contentConfigs(l.View, r.Stack))

	return r, nil
}

// renewLogins gives the services that a draft does not change its credentials for their images, which replaces no task.
func (d *Draft) renewLogins(l *Ledger) {
	none, _ := authconfig.Encode(registry.AuthConfig{}) // it has only strings

	for _, step := range d.plan.Steps {
		s := l.View.Service(step.ID)
		if step.Verb != skepapi.Keep || step.Service == nil || s == nil {
			continue
		}

		image := step.Service.Spec.TaskTemplate.ContainerSpec.Image
		auth := d.Body.RegistryAuth[image]
		if auth != "" && auth != none && auth != s.RegistryAuth && confine.SameRegistry(s.Spec.TaskTemplate.ContainerSpec.Image, image) {
			next := *s
			next.RegistryAuth = auth
			l.Write(store.Services.Update(&next))
		}
	}
}
