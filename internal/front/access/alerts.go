package access

import (
	"context"

	"github.com/skep-dev/skep/internal/cluster"
)

// showAlerts returns the alerts and mutes of a client's services and stacks, and a mute of the whole swarm.
func (r view) showAlerts(ctx context.Context, list cluster.AlertList) cluster.AlertList {
	if !r.id.Scoped() {
		return list
	}
	// An alert or a mute is the client's by its service or, if it names one, by its stack.
	owns := func(serviceID, stack string) bool {
		return r.id.Owns(r.serviceLabels(ctx)[serviceID]) || stack != "" && r.id.Owns(map[string]string{cluster.LabelStack: stack})
	}
	list.Alerts = filter(list.Alerts, func(a *cluster.AlertStatus) bool { return owns(a.ServiceID, a.Stack) })
	list.Mutes = filter(list.Mutes, func(m *cluster.Mute) bool { return m.Target == "" || owns(m.ServiceID, m.Stack) })
	return list
}
