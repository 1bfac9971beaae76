package access

import (
	"context"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// showAlerts returns the alerts and mutes of a client's services and stacks, and a mute of the whole swarm.
func (r view) showAlerts(ctx context.Context, list skepapi.AlertList) skepapi.AlertList {
	list.Alerts = each(list.Alerts, func(a skepapi.AlertStatus) skepapi.AlertStatus {
		if r.id.HidesData() && a.Kind == health.Commit.Alert() { // the reason may quote the output of a build
			a.Reason = "see 'skep stack history --commits " + a.Stack + "'"
		}
		return a
	})
	if !r.id.Scoped() {
		return list
	}
	list.Alerts = filter(list.Alerts, func(a *skepapi.AlertStatus) bool { return r.ownsSubject(ctx, a.ServiceID, a.Stack) })
	for i, a := range list.Alerts {
		if a.CauseKind != health.NodeDown.Alert() { // it may be a service of another client
			list.Alerts[i].Cause, list.Alerts[i].CauseKind = "", ""
		}
	}
	list.Mutes = filter(list.Mutes, func(m *cluster.Mute) bool { return m.Target == "" || r.ownsSubject(ctx, m.ServiceID, m.Stack) })
	return list
}

// showProblems returns the problems of a client's services and stacks, and those of nodes and the swarm without the names of
// other objects.
func (r view) showProblems(ctx context.Context, all []skepapi.ProblemStatus) []skepapi.ProblemStatus {
	if !r.id.Role.Includes(logs) {
		all = each(all, func(p skepapi.ProblemStatus) skepapi.ProblemStatus {
			p.Check = ""
			return p
		})
	}
	if !r.id.Scoped() {
		return all
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // info also answers without a leader
	defer cancel()
	shown := []skepapi.ProblemStatus{}
	keys, listed := map[string]string{}, map[string]bool{} // keys leads from the key of a problem to that of what is shown
	for _, p := range all {
		key := p.Key()
		switch rule := health.Kind(p.Condition).Rule(); {
		case p.ServiceID != "" || p.Stack != "":
			if !r.ownsSubject(ctx, p.ServiceID, p.Stack) {
				continue
			}
		case rule.Kind == "" || rule.Private:
			continue
		case !rule.Public:
			if p = onlyTitle(p, rule); listed[p.Condition+" "+p.Key()] {
				keys[key] = p.Key()
				continue
			}
		}
		keys[key], listed[p.Condition+" "+p.Key()], shown = p.Key(), true, append(shown, p)
	}
	for i := range shown {
		shown[i].Cause = keys[shown[i].Cause]
	}
	return shown
}

// showTimeline returns what has happened to a client's services and stacks, and the boots and changes of the leader.
// Problems of nodes and of the swarm are shown or hidden as in showProblems.
func (r view) showTimeline(ctx context.Context, all []cluster.Happening) []cluster.Happening {
	if !r.id.Scoped() {
		return all
	}
	shown := []cluster.Happening{}
	for _, h := range all {
		switch rule := health.Kind(h.Condition).Rule(); {
		case h.ServiceID != "" || h.Stack != "":
			if !r.ownsSubject(ctx, h.ServiceID, h.Stack) {
				continue
			}
		case h.Kind == cluster.HappenedBoot, h.Kind == cluster.HappenedLeader:
		case rule.Kind == "" || rule.Private: // an event without a known rule counts as private
			continue
		case !rule.Public:
			h.Detail = forAdmins
		}
		shown = append(shown, h)
	}
	return shown
}

// forAdmins replaces a reason that may name the objects of any stack.
const forAdmins = "the details are shown only to clients of the whole swarm"

// onlyTitle returns the problem of a node or the swarm without the texts that may name a network, port or service.
func onlyTitle(p skepapi.ProblemStatus, rule health.Rule) skepapi.ProblemStatus {
	if !strings.Contains(rule.Title, "NAME") && p.NodeID == "" { // the name may be that of a network
		p.Name = ""
	}
	p.About, p.Reason, p.Advice, p.Warning = "", forAdmins, "Tell an admin.", p.Title
	return p
}

// ownsSubject reports whether a problem or a mute is the client's, by its stack or its service.
func (r view) ownsSubject(ctx context.Context, serviceID, stack string) bool {
	return stack != "" && r.id.Owns(map[string]string{cluster.LabelStack: stack}) || r.id.Owns(r.serviceLabels(ctx)[serviceID])
}
