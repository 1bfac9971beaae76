package stacks

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const maxServices, maxName = 2000, 255 // in a report

type reportCall struct {
	cluster.DeployReport
	Config string
	Rights *cluster.ClientRights
	Client cluster.Submitter `json:",omitzero"`
}

// Report records a step of a client that writes a revision itself, as it must if the daemon has authorization plugins.
// config is the id or name of the revision's config, and rights is nil unless the client is limited. If a later deploy has
// begun, Report changes nothing.
func (a *API) Report(ctx context.Context, config string, r cluster.DeployReport, rights *cluster.ClientRights,
	by cluster.Submitter) (cluster.Deploy, error) {
	return calls.Ask(ctx, a.calls, "stack.report", reportCall{r, config, rights, by}, a.report)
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
		}
		err := x.report(r, c, a.counts)
		d = deployOf(&x.Stack, c)
		return x.changes(), err
	})
	return d, err
}

// report applies a step of the deploy of the revision c.
func (x *record) report(r reportCall, c *cluster.Config, counts Counts) error {
	open := x.Open != nil && x.order() == nil && x.Last().ConfigID == c.ID
	switch r.Step {
	case cluster.DeployBegin:
		if x.restoring() {
			return errRestoring
		}
		if c == x.newest() {
			x.begin(&cluster.OpenDeploy{Services: r.Services, Changed: r.Changed, Rights: r.Rights, Client: r.Client}, r.Watch, counts)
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
			x.labelRevision(cluster.OutcomeFailed) // the client does not wait for the loop
		}
	default:
		return errs.Invalidf("unknown step %.32q", r.Step)
	}
	return nil
}
