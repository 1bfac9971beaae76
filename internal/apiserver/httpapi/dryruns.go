package httpapi

import (
	"cmp"
	"context"
	"net/http"

	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/skepapi"
)

// dryRunHandlers tells clients whether requests would be refused. These are routes of their own, since an older daemon
// would ignore a parameter and make the change.
type dryRunHandlers struct {
	grants func() (Grants, error)
	data   func() (Data, error)
	alerts func() (Alerts, error)
	stacks func() (Stacks, error)
	git    func() (GitDeploys, error)
}

func (h *dryRunHandlers) routes() []route {
	return []route{
		{"POST /skep/dry-run", reads, slow, 2 * spec, h.ofSwarm},
		{"POST /skep/stacks/{name}/dry-run", reads, slow, huge, h.ofStack},
	}
}

func (h *dryRunHandlers) ofSwarm(w http.ResponseWriter, r *http.Request) error {
	d, err := jsonBody[skepapi.DryRun](r)
	if err != nil {
		return err
	}

	grants, errGrants := h.grants()
	data, errData := h.data()
	alerts, errAlerts := h.alerts()
	if err := cmp.Or(errGrants, errData, errAlerts); err != nil {
		return err
	}

	run := dryRun{ctx: control.WithDryRun(r.Context())}
	run.try(d.NewClient != nil, func(ctx context.Context) (any, error) { return grants.CreateGrant(ctx, *d.NewClient) })
	run.try(d.Rights != nil, func(ctx context.Context) (any, error) { return grants.UpdateGrant(ctx, d.Client, *d.Rights) })
	run.try(d.Password != "", func(ctx context.Context) (any, error) { return nil, grants.SetPassword(ctx, d.Client, d.Password) })
	run.try(d.Target != nil, func(ctx context.Context) (any, error) { return data.PutTarget(ctx, *d.Target) })
	run.try(d.Receiver != nil, func(ctx context.Context) (any, error) { return alerts.PutReceiver(ctx, *d.Receiver) })

	return noContent(w, run.err)
}

func (h *dryRunHandlers) ofStack(w http.ResponseWriter, r *http.Request) error {
	d, err := jsonBody[skepapi.StackDryRun](r)
	if err != nil {
		return err
	}

	stacks, errStacks := h.stacks()
	git, errGit := h.git()
	if err := cmp.Or(errStacks, errGit); err != nil {
		return err
	}

	run := dryRun{ctx: control.WithDryRun(r.Context())}
	run.try(d.Seal != nil, func(ctx context.Context) (any, error) { return stacks.Seal(ctx, r.PathValue("name"), *d.Seal) })
	run.try(d.Values != nil, func(ctx context.Context) (any, error) { return stacks.SetValues(ctx, callOf(r, *d.Values)) })
	run.try(d.Settings != nil, func(ctx context.Context) (any, error) { return stacks.SetSettings(ctx, callOf(r, *d.Settings)) })
	run.try(d.Draft != nil, func(ctx context.Context) (any, error) { return git.Draft(ctx, callOf(r, *d.Draft)) })
	run.try(d.Follow != nil, func(ctx context.Context) (any, error) { return git.Follow(ctx, callOf(r, *d.Follow)) })

	return noContent(w, run.err)
}

// dryRun is a series of calls that ends at the first error.
type dryRun struct {
	ctx context.Context // from control.WithDryRun
	err error
}

// try makes a call if the client has asked for it. It drops the answer, whose secrets would be of no use.
func (d *dryRun) try(requested bool, call func(context.Context) (any, error)) {
	if requested && d.err == nil {
		_, d.err = call(d.ctx)
	}
}
