package stacks

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const maxServices, maxName = 2000, 255 // in a report

type reportCall struct {
	cluster.DeployReport
	Config string
	Rights *cluster.ClientRights
}

// Report records a step of the deploy of a revision, given the id or name of its config. rights is nil unless the client
// is limited. If a later deploy has begun, it changes nothing.
func (a *API) Report(ctx context.Context, config string, r cluster.DeployReport, rights *cluster.ClientRights) (cluster.Deploy, error) {
	return calls.Ask(ctx, a.calls, "stack.report", reportCall{r, config, rights}, a.report)
}

func (a *API) report(ctx context.Context, r reportCall) (d cluster.Deploy, err error) {
	names := slices.Concat(r.Services, r.Changed)
	if len(names) > maxServices || slices.ContainsFunc(names, func(name string) bool { return len(name) > maxName }) {
		return d, errs.Invalidf("a deploy can name %d services, with %d bytes each", maxServices, maxName)
	}
	err = editRecord(ctx, a.calls, func(v store.View) ([]store.Change, error) {
		c := cmp.Or(store.Configs.Get(v, r.Config), store.Configs.Named(v, r.Config))
		if c == nil {
			return nil, errs.NotFoundf("config %.255s not found", r.Config)
		}
		name := c.Spec.Labels[cluster.LabelStack]
		x := newRecord(time.Now(), v, name, revisions(v)[name])
		switch {
		case !slices.Contains(x.revisions, c):
			return nil, errs.Invalidf("the config %s is not a revision of a stack", c.Spec.Name)
		case x.Removing:
			return nil, errRemoving(&x.Stack)
		case v.Format() < store.FormatSeventh:
			return nil, errs.NotImplementedf("judging deploys needs skep 1.2 or later on every manager")
		}
		err := x.report(r, c, a.counts)
		d = deployOf(&x.Stack, c)
		return x.changes(), err
	})
	return d, err
}

// report applies a step of the deploy of the revision c.
func (x *record) report(r reportCall, c *cluster.Config, counts Counts) error {
	open := x.Open != nil && x.Last().ConfigID == c.ID
	switch r.Step {
	case cluster.DeployBegin:
		if c == x.newest() {
			x.begin(r, counts)
		}
	case cluster.DeployRenew, cluster.DeployApplied, cluster.DeployBlocked:
		if !open || x.Open.Renewed.IsZero() {
			return nil
		}
		x.set(cluster.OutcomeDeploying, "") // a client that was thought lost may be back
		if x.Open.Renewed = x.now; r.Step == cluster.DeployApplied {
			x.Open.Renewed = time.Time{}
		} else if r.Step == cluster.DeployBlocked {
			x.Open.Blocked = clean(cmp.Or(r.Reason, "a dependency does not start"))
			x.mark(labels.OutcomeFailed) // the client does not wait for the loop
		}
	default:
		return errs.Invalidf("unknown step %.32q", r.Step)
	}
	return nil
}

// begin opens a deploy of the newest revision. If the last one was not decided, this one returns to the same state.
func (x *record) begin(r reportCall, counts Counts) {
	last, open := x.Open, &cluster.OpenDeploy{Services: r.Services, Changed: r.Changed, Rights: r.Rights, Renewed: x.now}
	again, n := x.Last().ConfigID == x.newest().ID, len(x.revisions)
	x.supersede()
	if last != nil && sameJSON(last.Rights, r.Rights) && (again || r.Watch && last.Before != nil) && len(last.Changed) <= maxServices {
		open.Changed = slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.Changed, last.Changed))))
		open.Before, open.Fallback = maps.Clone(last.Before), last.Fallback
	}
	if open.Before == nil && r.Watch && len(open.Changed) > 0 {
		open.Before = map[string]cluster.FormerService{}
		if !again && n > 1 && x.revisions[n-2].Spec.Labels[labels.StackOutcome] == "" {
			open.Fallback = numberOf(x.revisions[n-2])
		}
	}
	x.start(x.newest(), open)
	for _, name := range slices.Concat(r.Services, r.Changed) {
		if _, saved := open.Before[name]; saved || open.Before == nil {
			continue
		}
		open.Before[name] = cluster.FormerService{}
		if s := x.service(name); s != nil {
			open.Before[name] = cluster.FormerService{
				Spec: s.Spec, RegistryAuth: s.RegistryAuth, Baseline: counts(s.ID, x.now.Add(-cluster.RequestHistory), x.now),
			}
		}
	}
}
