// Package alertcalls answers the calls about alerts: what is wrong, mutes and receivers. Package alert sends the alerts.
package alertcalls

import (
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/alert"
	"github.com/skep-dev/skep/internal/manager/calls"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// API implements the calls on one manager. An exported method asks the leader if necessary, and an unexported one does
// the work there. All are safe for concurrent use.
type API struct {
	calls  *calls.Table
	health *health.Board
	sender *alert.Sender
}

// New adds the calls to the table of a manager.
func New(t *calls.Table, board *health.Board, sender *alert.Sender) *API {
	return calls.Add(t, func(t *calls.Table) *API {
		a := &API{t, board, sender}
		calls.Register(t, "alerts", calls.ReadsObserved, a.alerts)
		calls.Register(t, "alert.mute", calls.Writes, a.mute)
		calls.Register(t, "alert.receivers", calls.Reads, a.receivers)
		calls.Register(t, "alert.receiver.put", calls.Writes, a.putReceiver)
		calls.Register(t, "alert.receiver.remove", calls.Writes, a.removeReceiver)
		calls.Register(t, "alert.receiver.test", calls.Writes, a.testReceiver)
		return a
	})
}

// none is an empty request or answer.
type none struct{}

// edit is like calls.Table.Edit, but fails if the format of the state is too old for alerts.
func (a *API) edit(ctx context.Context, f func(store.View) ([]store.Change, error)) error {
	return a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		if v.Format() < store.FormatFifth {
			return nil, errs.Unavailablef("alerts need a newer skep on every manager")
		}
		return f(v)
	})
}

// Alerts lists the present problems, the alerts of the last days and the mutes. It also answers without a leader.
func (a *API) Alerts(ctx context.Context) (cluster.AlertList, error) {
	return calls.Ask(ctx, a.calls, "alerts", none{}, a.alerts)
}

func (a *API) alerts(context.Context, none) (cluster.AlertList, error) {
	conditions := a.health.List()
	list := alert.List(time.Now(), a.calls.Store.View(), conditions)
	if i := slices.IndexFunc(conditions, func(c health.Condition) bool { return c.Kind == health.NoLeader }); i >= 0 {
		problem := alert.NoLeader(a.sender.Manager, conditions[i].Since, conditions)
		list.Alerts = slices.Insert(list.Alerts, 0, cluster.AlertStatus{Problem: problem, State: cluster.AlertFiring})
	}
	return list, nil
}
