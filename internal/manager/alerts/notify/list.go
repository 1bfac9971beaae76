package notify

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// List returns the present problems and the stored alerts.
func List(now time.Time, v store.View, all []skepapi.ProblemStatus, gaps health.Gaps) skepapi.AlertList {
	list := skepapi.AlertList{Alerts: []skepapi.AlertStatus{}, Mutes: []cluster.Mute{}}
	present := map[string]cluster.Problem{}
	for _, p := range all {
		if p.Severity != skepapi.SeverityNote {
			present[p.Key()] = p.Problem
		}
	}
	for _, a := range store.Alerts.List(v) {
		s := skepapi.AlertStatus{ID: a.ID, Problem: a.Problem, Ended: a.Ended, State: skepapi.AlertRecovering}
		if p, is := present[a.Key()]; !a.Open() {
			s.State = skepapi.AlertResolved
		} else if is {
			s.State, s.Reason = skepapi.AlertFiring, p.Reason
			delete(present, a.Key())
		} else if problems.Hidden(v, gaps, &a.Problem) {
			s.State = skepapi.AlertFiring
		}
		if cause := store.Alerts.Get(v, a.Cause); cause != nil {
			if s.Cause, s.CauseKind = cause.Name, cause.Kind; s.State == skepapi.AlertFiring && Muted(v, &cause.Problem, now) {
				s.State = skepapi.AlertMuted
			}
		}
		list.Alerts = append(list.Alerts, s)
	}
	for _, p := range present {
		s := skepapi.AlertStatus{Problem: p, State: skepapi.AlertPending}
		if p.Kind == health.NoLeader.Alert() { // see Leaderless
			s.State = skepapi.AlertFiring
		}
		list.Alerts = append(list.Alerts, s)
	}
	for i, s := range list.Alerts {
		if (s.State == skepapi.AlertFiring || s.State == skepapi.AlertPending) && Muted(v, &s.Problem, now) {
			list.Alerts[i].State = skepapi.AlertMuted
		}
	}
	// Alerts that have not ended come first, the oldest first; then the ended ones, the latest first.
	slices.SortFunc(list.Alerts, func(a, b skepapi.AlertStatus) int {
		if a.Ended.IsZero() != b.Ended.IsZero() {
			return a.Ended.Compare(b.Ended)
		}
		return cmp.Or(b.Ended.Compare(a.Ended), a.Since.Compare(b.Since), cmp.Compare(a.Title, b.Title))
	})
	for _, m := range store.Mutes.List(v) {
		if now.Before(m.Until) {
			list.Mutes = append(list.Mutes, *m)
		}
	}
	for _, r := range store.Receivers.List(v) {
		if r.Type != cluster.ReceiverHeartbeat {
			list.Receivers++
		}
	}
	return list
}
