package gateways

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/statustext"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Changed signals reports that may change the Conditions. There must be only one reader.
func (a *API) Changed() <-chan struct{} { return a.changed }

func (a *API) signal() {
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

// Conditions returns what is wrong with the gateways and their sites: the details by kind and subject. Only the leader
// knows what gateways report.
func (a *API) Conditions(v store.View) map[health.Kind]map[string]string {
	now, leads := time.Now(), a.raft.IsLeader()
	found := map[health.Kind]map[string]string{health.Gateway: {}, health.Routes: {}, health.Site: {}, health.TaskHangs: {}}
	found[health.Entry] = a.entryStatus(v).Problems
	if !leads {
		a.requests.forgetSites() // they would be outdated in its next term
		a.visits.forget()
	}
	isolated := a.isolatedGateways(v, now)
	for _, n := range a.gatewayNodes(v, isolated, now) {
		if n.State == skepapi.GatewayFailed {
			found[health.Gateway][n.ID] = cmp.Or(n.Message, "its task has ended")
		}
	}
	alerted := map[string]string{}
	for _, alert := range store.Alerts.List(v) {
		if leads && alert.Open() && alert.Kind == health.Site.Alert() && !alert.Since.Before(v.Cluster().RestoredAt) {
			alerted[alert.ServiceID] = alert.Reason
		}
	}
	for id, routing := range v.Routes() {
		s := v.Service(id)
		failures := slices.Concat(loginProblems(v, s.Spec, s.Options()), a.backendProblems(v, s, isolated))
		if lacksTasks(v, s, routing) && !awaitsTask(v, s) {
			failures = append(failures, noTask(s))
		}
		for kind, detail := range map[health.Kind]string{
			health.Routes: cmp.Or(failures...), health.Site: a.SiteFailure(v, s, alerted[id], now),
			health.TaskHangs: a.hungTask(v, s, now),
		} {
			if detail != "" {
				found[kind][s.Spec.Name] = detail
			}
		}
	}
	return found
}

// awaitsTask reports whether a task of a service is yet to start. If it does not, that is health.Replicas.
func awaitsTask(v store.View, s *cluster.Service) bool {
	tasks := v.TasksOf(s.ID)
	return len(tasks) == 0 && (s.Spec.Mode.Global == nil || s.Hook != nil) ||
		slices.ContainsFunc(tasks, func(t *cluster.Task) bool {
			fitsNowhere := t.NodeID == "" && t.Status.Err != "" && t.Status.Reason() != statustext.TaskWaits
			return t.Desired <= cluster.StateRunning && t.Status.State < cluster.StateRunning && !fitsNowhere
		})
}

// gatewayNodes returns the state of the gateway on each node.
func (a *API) gatewayNodes(v store.View, isolated map[string]bool, now time.Time) (all []skepapi.GatewayNode) {
	g, failed := v.Gateway(), a.ring.failedChecks(v, now)
	for _, n := range v.Nodes() {
		out := gatewayOn(v, g, n)
		switch c, fails := failed[n.ID]; {
		case servingGateway(v, g, n) == nil:
		case fails:
			out.State, out.Message = skepapi.GatewayFailed, c.describe()
		case isolated[n.ID]:
			out.State, out.Message = skepapi.GatewayFailed, "it cannot reach tasks in the ingress network: run `skep network doctor`"
		}
		all = append(all, out)
	}
	return all
}

// isolatedGateways returns the ids of the nodes that alone cannot reach a service, although it has a task on the same node
// or on several, and answers through other gateways. Tasks that hang also stop accepting connections.
func (a *API) isolatedGateways(v store.View, now time.Time) map[string]bool {
	isolated := map[string]bool{}
	for id := range v.Routes() {
		byNode, hosts := a.outages.of(id, now), map[string]bool{}
		if len(byNode) != 1 || !(sample{RequestCounts: a.Counts(id, now.Add(-reportTime), now)}).hasGood() {
			continue
		}
		for _, t := range v.TasksOf(id) {
			if t.Active() && t.Status.Serving {
				hosts[t.NodeID] = true
			}
		}
		for node, all := range byNode {
			if slices.ContainsFunc(all, feed.Outage.Unreachable) && (hosts[node] || len(hosts) > 1) && len(peersOf(v, node)) > 0 {
				isolated[node] = true
			}
		}
	}
	return isolated
}

// hungTask describes a task of a service that a gateway avoids, or returns "".
func (a *API) hungTask(v store.View, s *cluster.Service, now time.Time) string {
	reported := slices.Concat(slices.Collect(maps.Values(a.outages.of(s.ID, now)))...)
	for _, t := range v.TasksOf(s.ID) {
		if slices.Contains(reported, feed.Outage{Service: s.ID, Task: t.ID, Hung: true}) && t.Active() && v.Node(t.NodeID) != nil {
			return fmt.Sprintf("its task %.12s on node %s answers no requests, so the gateway avoids it", t.ID, v.Node(t.NodeID).Hostname())
		}
	}
	return ""
}

// SiteFailure says how a site fails, or returns "". alerted is the reason of the site's open alert or "", which a new
// leader keeps until requests or a visit show whether the site works.
func (a *API) SiteFailure(v store.View, s *cluster.Service, alerted string, now time.Time) string {
	if s.Spec.Mode.Global == nil && scaledToZero(s.Spec) && cluster.IdleTime(s.Options()) == 0 { // a job, or stopped on purpose
		return ""
	}
	if store.MaintenanceOf(v, s) != nil {
		a.requests.excuse(s.ID, now) // no request can show that earlier failures are over
		return ""
	}

	visitFailure, visitsDecide := a.visits.failure(v, s)
	if visitsDecide {
		alerted = ""
	}
	var pageFailure string        // if there are several, max picks the same one in each pass
	erring := map[string]string{} // the descriptions of tasks, by id
	for _, o := range slices.Concat(slices.Collect(maps.Values(a.outages.of(s.ID, now)))...) {
		switch t := v.Task(o.Task); {
		case !o.Erring || t == nil || t.ServiceID != s.ID || !t.Active() || v.Node(t.NodeID) == nil:
			// Only server errors from a present task of the service count.
		case o.Page != "":
			pageFailure = max(pageFailure, fmt.Sprintf("%.120q has worked before, and now gives %.20s to all clients", o.Page, o.Check))
		default:
			erring[t.ID] = fmt.Sprintf("replica %d (task %.12s on node %s)", t.Slot, t.ID, v.Node(t.NodeID).Hostname())
		}
	}
	reasons := slices.DeleteFunc([]string{a.requests.failure(v, s, alerted, now), cmp.Or(visitFailure, pageFailure)}, func(r string) bool { return r == "" })
	switch {
	case len(reasons) == 0: // bad replicas explain a failure of the site, but are not one by themselves
	case len(erring) == 1:
		reasons = append(reasons, "only errors come from "+slices.Collect(maps.Values(erring))[0])
	case len(erring) > 1:
		reasons = append(reasons, fmt.Sprintf("only errors come from %d replicas", len(erring)))
	}
	return strings.Join(reasons, "; ")
}
