// Package revisions carries out the changes of stacks. A client submits a revision, and the leader carries it out with
// that client's rights, checks it, and rolls it back if it fails. advance is the state machine, and package plan
// compares a revision with the swarm.
package revisions

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/statustext"
)

// Records is what revisions need to know of the values and settings of stacks. Package stacks implements it.
type Records interface {
	// Values returns the stored values of a stack.
	Values(store.View, *cluster.Stack) cluster.StackValues
	// HostNameObstacle returns why a client cannot give a stack a host name.
	HostNameObstacle(store.View, *cluster.Stack, *cluster.ClientRights) plan.Obstacle
	// TakeBack ends the removal of a stack, and returns the host names that it has lost meanwhile.
	TakeBack(*Ledger) []string
	// SearchDatabases has the nodes report the databases in the containers of a stack, and returns a warning for
	// each that has not.
	SearchDatabases(ctx context.Context, stack string, rights *cluster.ClientRights) []string
	// Keep completes a draft that moves such databases into volumes.
	Keep(*Draft) error
}

// Copies completes the revisions that take code or data from another stack. Package copies implements it.
type Copies interface {
	// Plan completes the draft of a promotion or a copy.
	Plan(context.Context, *Draft) error
	// SeedPreview adds a copy to a draft with these services, if it is the first of a preview that gets data.
	SeedPreview(context.Context, *Draft, *compose.Stack) error
	// SubmitTemporary submits the stack that cluster.DataCopy.Via names.
	SubmitTemporary(context.Context, *cluster.Revision) error
}

// Config has what the API needs besides the state.
type Config struct {
	Control  *control.API
	Gateways Gateways
	Permit   Permit
	Records  Records
	Copies   Copies
}

// API implements the calls on one manager. An exported method with a context asks the leader if necessary, and an
// unexported one does the work there. All are safe for concurrent use.
type API struct {
	Config
	calls    *calls.Table
	contents contentCache
}

// New registers the calls in the table of a manager.
func New(t *calls.Table, cfg Config) *API {
	a := &API{Config: cfg, calls: t}
	calls.Register(t, "stacks", calls.Reads, a.list)
	calls.Register(t, "stack.history", calls.ReadsObserved, a.history)
	calls.Register(t, "stack.revise", calls.Writes, a.submit)
	calls.Register(t, "stack.accept", calls.Writes, a.accept)
	calls.Register(t, "stack.cancel", calls.Writes, a.cancel)

	return a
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

	for _, s := range store.OwnServices(v, c.Stack, c.Rights) {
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
