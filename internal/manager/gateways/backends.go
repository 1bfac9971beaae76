package gateways

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// outages holds the last report of each gateway. Only the leader's memory has them, because gateways repeat them.
type outages struct {
	mu     sync.Mutex
	byNode map[string]outageReport
}

type outageReport struct {
	expires time.Time
	all     []feed.Outage
}

func (a *API) registerBackends(t *calls.Table) {
	calls.Register(t, nodeapi.GatewayCalls+feed.CallOutages, calls.LeaderOnly,
		func(_ context.Context, call nodeapi.GatewayCall[[]feed.Outage]) (none, error) {
			defer a.signal()
			for _, o := range call.Body[:min(len(call.Body), feed.MaxOutages)] {
				if o.Hung && !slices.Contains(a.outages.of(o.Service, time.Now())[call.Node], o) {
					a.requests.excuse(o.Service, time.Now())
				}
			}
			return none{}, a.outages.put(call.Node, call.Body, time.Now())
		})
}

func (o *outages) put(node string, all []feed.Outage, now time.Time) error {
	if len(all) > feed.MaxOutages {
		return errs.Invalidf("a gateway may report at most %d outages", feed.MaxOutages)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byNode == nil {
		o.byNode = map[string]outageReport{}
	}
	o.byNode[node] = outageReport{now.Add(feed.OutageTime), all}
	maps.DeleteFunc(o.byNode, func(_ string, r outageReport) bool { return len(r.all) == 0 || now.After(r.expires) })
	return nil
}

// of returns the outages of a service by the ids of the nodes that report them.
func (o *outages) of(service string, now time.Time) map[string][]feed.Outage {
	o.mu.Lock()
	defer o.mu.Unlock()
	found := map[string][]feed.Outage{}
	for node, report := range o.byNode {
		for _, outage := range report.all {
			if outage.Service == service && !now.After(report.expires) {
				found[node] = append(found[node], outage)
			}
		}
	}
	return found
}

// backendProblems returns why gateways cannot send requests to the tasks of a service, once for each port. It skips
// reports about a port or a task that the service no longer has. The outage of a forwardauth server has neither, and
// is never skipped. What isolated nodes cannot reach is a problem of their gateways instead.
func (a *API) backendProblems(v store.View, s *cluster.Service, isolated map[string]bool) []string {
	byNode, byPort := a.outages.of(s.ID, time.Now()), map[uint16]string{}
	for _, id := range slices.Sorted(maps.Keys(byNode)) {
		node, routing := v.Node(id), v.Routes()[s.ID]
		if node == nil || node.Description == nil || routing == nil {
			continue
		}
		for _, o := range byNode[id] {
			used := slices.ContainsFunc(routing.Upstreams, func(u route.Upstream) bool { return u.Port == o.Port })
			running := slices.ContainsFunc(v.TasksOf(s.ID), func(t *cluster.Task) bool { return t.ID == o.Task && t.Active() })
			if (o.Auth || used && running) && byPort[o.Port] == "" && !(isolated[id] && o.Unreachable()) {
				byPort[o.Port] = describeOutage(o, node.Description.Hostname)
			}
		}
	}
	return slices.Sorted(maps.Values(byPort))
}

func describeOutage(o feed.Outage, node string) string {
	switch {
	case o.Auth:
		return fmt.Sprintf("its requests get status 502, because the last call of node %s to the server of its forwardauth has failed: "+
			"see `skep service logs %s`", node, cluster.GatewayService)
	case o.Check != "":
		return fmt.Sprintf("its tasks get no requests on port %d, because they fail the gateway's health check on node %s: %.*q",
			o.Port, node, feed.MaxCheckError, o.Check)
	case o.Refused:
		return fmt.Sprintf("its tasks refuse connections on port %d: unless they are still starting, name their port with --http-port "+
			"(label %s or loadbalancer.server.port), and have them listen on 0.0.0.0", o.Port, labels.HTTPPort)
	}
	return fmt.Sprintf("its tasks do not answer the gateway of node %s on port %d: check the network between the nodes "+
		"with `skep network doctor`, and their firewalls for a rule about that port", node, o.Port)
}
