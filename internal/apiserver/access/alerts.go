package access

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// showAlerts returns the alerts and mutes of a client's services and stacks, and a mute of the whole swarm.
func (r view) showAlerts(ctx context.Context, list cluster.AlertList) cluster.AlertList {
	if !r.id.Scoped() {
		return list
	}
	list.Alerts = filter(list.Alerts, func(a *cluster.AlertStatus) bool { return r.ownsSubject(ctx, a.ServiceID, a.Stack) })
	for i, a := range list.Alerts {
		if a.CauseKind != health.NodeDown.Alert() { // it may be a service of another client
			list.Alerts[i].Cause, list.Alerts[i].CauseKind = "", ""
		}
	}
	list.Mutes = filter(list.Mutes, func(m *cluster.Mute) bool { return m.Target == "" || r.ownsSubject(ctx, m.ServiceID, m.Stack) })
	return list
}

// showProblems returns the problems of a client's services and stacks, and those of nodes and the swarm that name no others.
func (r view) showProblems(ctx context.Context, all []cluster.ProblemStatus) []cluster.ProblemStatus {
	if !r.id.Scoped() {
		return all
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // info also answers without a leader
	defer cancel()
	shown := map[string]bool{}
	all = filter(all, func(p *cluster.ProblemStatus) bool {
		if rule := health.Kind(p.Condition).Rule(); p.ServiceID == "" && p.Stack == "" {
			shown[p.Key()] = rule.Kind != "" && !rule.Private
		} else {
			shown[p.Key()] = r.ownsSubject(ctx, p.ServiceID, p.Stack)
		}
		return shown[p.Key()]
	})
	for i, p := range all {
		if !shown[p.Cause] {
			all[i].Cause = ""
		}
	}
	return all
}

// ownsSubject reports whether a problem or a mute is the client's, by its stack or its service.
func (r view) ownsSubject(ctx context.Context, serviceID, stack string) bool {
	return stack != "" && r.id.Owns(map[string]string{cluster.LabelStack: stack}) || r.id.Owns(r.serviceLabels(ctx)[serviceID])
}
