// Package stacks keeps the records of stacks and their revisions. A client submits a revision, and the leader carries it
// out with that client's rights, checks it, and undoes it if it fails. advance is the state machine, and package plan
// compares a revision with the swarm. An admin can seal a stack; package seal has the rules.
package stacks

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/statustext"
)

// Config has what the API needs besides the state.
type Config struct {
	Control  *control.API
	Gateways Gateways
	Permit   Permit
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
	calls      *calls.Table
	contents   contentCache
	maintainer maintainer
	databases  layerDatabases
}

// New adds the calls to the table of a manager.
func New(t *calls.Table, cfg Config) *API {
	api := calls.Add(t, func(t *calls.Table) *API {
		a := &API{Config: cfg, calls: t, maintainer: maintainer{calls: t, askNode: cfg.AskNode}}
		a.databases = layerDatabases{calls: t, askNode: cfg.AskNode}
		calls.Register(t, "stack.databases", calls.Writes, a.databases.report)
		calls.Register(t, "stacks", calls.Reads, a.list)
		calls.Register(t, "stack.history", calls.ReadsObserved, a.history)
		calls.Register(t, "stack.revise", calls.Writes, a.submit)
		calls.Register(t, "stack.accept", calls.Writes, a.accept)
		calls.Register(t, "stack.cancel", calls.Writes, a.cancel)
		calls.Register(t, "stack.check", calls.Writes, a.checkRestore)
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

// List lists the stacks that have revisions. rights is nil unless the client is limited. It also answers without a leader.
func (a *API) List(ctx context.Context, rights *cluster.ClientRights) ([]skepapi.StackStatus, error) {
	return calls.Ask(ctx, a.calls, "stacks", rights, a.list)
}

func (a *API) list(_ context.Context, rights *cluster.ClientRights) ([]skepapi.StackStatus, error) {
	v, all := a.calls.Store.View(), []skepapi.StackStatus{}

	for _, s := range store.Stacks.List(v) {
		h := visible(store.History(v, s.Name), rights, "")
		if newest := h.Find(func(r *cluster.Revision) bool { return r.ConfigID != "" }); newest.Number != 0 {
			status := skepapi.StackStatus{
				Name: s.Name, Newest: *newest.ShownTo(rights), Expires: s.Expires, Maintenance: skepapi.MaintenanceOf(s),
				Live: h.Live().Number, LastGood: h.Find(func(r *cluster.Revision) bool { return r.Phase.Serves() }).Number,
				Closed: s.IsClosed(), Temporary: s.Temporary != nil,
			}
			if rights.HasStack(s.Name) {
				status.RestoreCheck = s.RestoreCheck.ShownTo(rights)
			}
			all = append(all, status)
		}
	}
	slices.SortFunc(all, func(a, b skepapi.StackStatus) int { return cmp.Compare(a.Name, b.Name) })

	return all, nil
}

// History returns the revisions of a stack from the number in the call's body on. If that is not 0, it adds the state of
// the services. It also answers without a leader.
func (a *API) History(ctx context.Context, c cluster.StackCall[int]) (skepapi.History, error) {
	return calls.Ask(ctx, a.calls, "stack.history", c, a.history)
}

func (a *API) history(_ context.Context, c cluster.StackCall[int]) (skepapi.History, error) {
	v := a.calls.Store.View()
	h := visible(store.History(v, c.Stack), c.Rights, c.Client)
	out := skepapi.History{
		LiveConfig: h.Live().ConfigID, LivePhase: h.Live().Phase, Newest: h.Newest().Number, NoLeader: !a.Control.Raft.IsLeader(),
	}

	for _, r := range h {
		if r.Number >= c.Body {
			out.Revisions = append(out.Revisions, r.ShownTo(c.Rights))
		}
	}
	if c.Body == 0 {
		return out, nil
	}

	if c.Rights.HasStack(c.Stack) {
		out.Maintenance = skepapi.MaintenanceOf(store.Stacks.Get(v, c.Stack))
	}

	for _, s := range ownServices(v, c.Stack, c.Rights) {
		st := readiness.Of(control.ShowService(v, s), control.ShowTasks(v, s.ID, true))
		if st.RolledBack { // the revisions say whether that is news
			st.Why = ""
		}

		st.Why, _, _ = strings.Cut(st.Why, statustext.LastCheck)
		st.Why, _, _ = strings.Cut(st.Why, "\n") // what a hook has printed follows
		out.Services = append(out.Services, st.Progress(s.Spec.Name))
	}
	slices.SortFunc(out.Services, func(a, b skepapi.ServiceProgress) int { return cmp.Compare(a.Name, b.Name) })

	return out, nil
}

// visible returns the revisions that a client owns, or has asked for. client may be empty.
func visible(h cluster.History, rights *cluster.ClientRights, client string) cluster.History {
	return slices.DeleteFunc(h, func(r *cluster.Revision) bool { return !r.OwnedBy(rights) && (client == "" || r.Who != client) })
}
