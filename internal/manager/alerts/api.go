// Package alerts answers the calls about alerts: what is wrong, mutes and receivers. Package notify sends the alerts.
package alerts

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/notify"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/alerts/timeline"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/skepapi"
)

// API implements the calls on one manager. An exported method asks the leader if necessary, and an unexported one does
// the work there. All are safe for concurrent use.
type API struct {
	calls  *calls.Table
	source problems.Source
	sender *notify.Sender
}

// New adds the calls to the table of a manager.
func New(t *calls.Table, source problems.Source, sender *notify.Sender) *API {
	return calls.Add(t, func(t *calls.Table) *API {
		a := &API{t, source, sender}
		calls.Register(t, "alerts", calls.ReadsObserved, a.alerts)
		calls.Register(t, "problems", calls.ReadsObserved, a.problems)
		calls.Register(t, "timeline", calls.Reads, a.timeline)
		calls.Register(t, "alert.mute", calls.Writes, a.mute)
		calls.Register(t, "alert.receivers", calls.Reads, a.receivers)
		calls.Register(t, "alert.receiver.put", calls.Writes, a.putReceiver)
		calls.Register(t, "alert.receiver.update", calls.Writes, a.updateReceiver)
		calls.Register(t, "alert.receiver.remove", calls.Writes, a.removeReceiver)
		calls.Register(t, "alert.receiver.test", calls.Writes, a.testReceiver)
		return a
	})
}

// none is an empty request or answer.
type none struct{}

// Alerts lists the present problems, the alerts of the last days and the mutes. It also answers without a leader.
func (a *API) Alerts(ctx context.Context) (skepapi.AlertList, error) {
	return calls.Ask(ctx, a.calls, "alerts", none{}, a.alerts)
}

func (a *API) alerts(context.Context, none) (skepapi.AlertList, error) {
	now, v := time.Now(), a.calls.Store.View()
	return notify.List(now, v, a.source.List(now, v), a.source.Gaps(v)), nil
}

// Problems lists what is wrong with the swarm, and then what is unknown. Without a leader, it lists that and what this
// manager knows.
func (a *API) Problems(ctx context.Context) ([]skepapi.ProblemStatus, error) {
	return calls.Ask(ctx, a.calls, "problems", none{}, a.problems)
}

func (a *API) problems(context.Context, none) ([]skepapi.ProblemStatus, error) {
	now, v := time.Now(), a.calls.Store.View()
	return append(a.source.List(now, v), a.source.Unknown(now, v)...), nil
}

// Timeline lists what has happened, the oldest first. It also answers without a leader.
func (a *API) Timeline(ctx context.Context, q skepapi.TimelineQuery) ([]cluster.Happening, error) {
	return calls.Ask(ctx, a.calls, "timeline", q, a.timeline)
}

func (a *API) timeline(_ context.Context, q skepapi.TimelineQuery) ([]cluster.Happening, error) {
	return timeline.List(a.calls.Store.View(), q), nil
}
