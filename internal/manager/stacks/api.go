// Package stacks keeps the records of stacks: their values, settings, seals and removals. Package revisions deploys
// them, package copies takes code and data from one to another, and package seal has the rules of sealed stacks.
package stacks

import (
	"context"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/stacks/copies"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Config has what the API needs besides the state.
type Config struct {
	Control  *control.API
	Gateways revisions.Gateways
	Permit   revisions.Permit
	// AskNode returns a node's answer to a request. If it is nil, a new seal does not check the connections of tasks,
	// and a revision knows only the databases that nodes have reported by themselves.
	AskNode func(ctx context.Context, nodeID, kind string, req any) ([]byte, error)
	// ReadBackup returns the state in a backup of the swarm.
	ReadBackup func(context.Context, *cluster.Backup) (store.View, error)
	// CopyFiles returns the reference by which another stack mounts the uploaded files of ref.
	CopyFiles func(ctx context.Context, ref, stack string) (string, error)
}

// API implements the calls on one manager. An exported method asks the leader if necessary, and an unexported one does
// the work there. All are safe for concurrent use.
type API struct {
	Config
	revisionCalls
	Revisions *revisions.API
	Copies    *copies.API

	calls      *calls.Table
	maintainer maintainer
	databases  layerDatabases
}

// revisionCalls are the calls of package revisions that clients make.
type revisionCalls interface {
	List(context.Context, *cluster.ClientRights) ([]skepapi.StackStatus, error)
	History(context.Context, cluster.StackCall[int]) (skepapi.History, error)
	Submit(context.Context, cluster.StackCall[skepapi.Submission]) (skepapi.Plan, error)
	Accept(context.Context, cluster.StackCall[struct{}]) (*cluster.Revision, error)
	Cancel(context.Context, cluster.StackCall[struct{}]) (struct{}, error)
}

// New adds the calls about stacks, their revisions and their copies to the table of a manager.
func New(t *calls.Table, cfg Config) *API {
	api := calls.Add(t, func(t *calls.Table) *API {
		a := &API{Config: cfg, calls: t, maintainer: maintainer{calls: t, askNode: cfg.AskNode}}
		a.databases = layerDatabases{calls: t, askNode: cfg.AskNode}
		a.Copies = copies.New(t, cfg.CopyFiles)
		a.Revisions = revisions.New(t, revisions.Config{
			Control: cfg.Control, Gateways: cfg.Gateways, Permit: cfg.Permit,
			Records: records{a.databases}, Copies: a.Copies,
		})
		a.Copies.Revisions, a.revisionCalls = a.Revisions, a.Revisions

		calls.Register(t, "stack.databases", calls.Writes, a.databases.report)
		calls.Register(t, "seals", calls.ReadsObserved, a.seals)
		calls.Register(t, "stack.seal", calls.Writes, a.seal)
		calls.Register(t, "stack.unseal", calls.Writes, a.unseal)
		calls.Register(t, "stack.images", calls.Reads, a.imageRights)
		calls.Register(t, "stack.built", calls.Writes, a.built)
		calls.Register(t, "stack.values", calls.Reads, a.values)
		calls.Register(t, "stack.set", calls.Writes, a.setValues)
		calls.Register(t, "stack.expiry", calls.Writes, a.setExpiry)
		calls.Register(t, "stack.remove", calls.Writes, a.remove)
		calls.Register(t, "stack.removals", calls.Reads, a.removals)
		calls.Register(t, "stack.purge", calls.Writes, a.purge)
		calls.Register(t, "stack.restore.values", calls.Writes, a.restoreValues)
		calls.Register(t, "stack.maintenance", calls.Reads, a.maintainer.status)
		calls.Register(t, "stack.maintenance.begin", calls.Writes, a.maintainer.begin)
		calls.Register(t, "stack.maintenance.end", calls.Writes, a.maintainer.end)
		calls.Register(t, "stack.settings", calls.Reads, a.settings)
		calls.Register(t, "stack.settings.set", calls.Writes, a.setSettings)
		return a
	})
	cfg.Control.Services.KeepSettings = api.keepSettings

	return api
}

// CheckRestore is that of package copies.
func (a *API) CheckRestore(ctx context.Context, c cluster.StackCall[struct{}]) (cluster.RestoreCheck, error) {
	return a.Copies.CheckRestore(ctx, c)
}

// records implements revisions.Records.
type records struct{ databases layerDatabases }

func (records) Values(v store.View, s *cluster.Stack) cluster.StackValues {
	return inputOf(v, s).StackValues
}

func (records) HostNameObstacle(v store.View, s *cluster.Stack, rights *cluster.ClientRights) plan.Obstacle {
	return hostNameObstacle(v, s, rights)
}

func (records) TakeBack(l *revisions.Ledger) []string { return removal{l}.takeBack() }

func (r records) SearchDatabases(ctx context.Context, stack string, rights *cluster.ClientRights) []string {
	return r.databases.refresh(ctx, stack, rights)
}

func (records) Keep(d *revisions.Draft) error { return (&keeper{Draft: d}).plan() }
