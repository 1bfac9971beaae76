package conditions

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// routes returns why the routes of services refuse requests, by the names of the services. That depends on other
// services too, so each pass asks for all.
func routes(v store.View) map[string]string {
	refusing := map[string]string{}
	if v.Gateway() == nil {
		return refusing
	}
	for id, routing := range v.Routes() {
		name := v.Service(id).Spec.Name
		if reason := routing.Refusal(); reason != "" {
			refusing[name] = reason
		}
	}
	constraints, _ := cluster.ParseConstraints(cluster.ConstraintsOf(v.Gateway().Spec)) // checked when they were written
	fits := func(n *cluster.Node) bool { return !n.Down() && cluster.MatchAll(constraints, n) }
	if from := cluster.AwaitedService(v.Gateway().Spec); from != "" {
		refusing[cluster.GatewayService] = "the takeover from service " + from + " is not complete: run `skep migrate traefik`"
	} else if len(constraints) > 0 && !slices.ContainsFunc(v.Nodes(), fits) {
		refusing[cluster.GatewayService] = "no host name is served, because no node that is up meets its constraints"
	}
	return refusing
}

// addGateways adds the conditions of gateways and sites to byKind. A gateway that keeps failing is one problem, which
// names its node and also lasts between two crashes.
func (l *Loop) addGateways(v store.View, byKind map[health.Kind]map[string]string) {
	found := l.Gateways(v)
	maps.Copy(found[health.Routes], byKind[health.Routes])
	maps.Copy(byKind, found)
	if len(byKind[health.Gateway]) == 0 && byKind[health.Replicas][cluster.GatewayService] != "" {
		byKind[health.Gateway] = l.Health.Details(health.Gateway)
	}
	if len(byKind[health.Gateway]) > 0 {
		delete(byKind[health.Replicas], cluster.GatewayService)
	}
}
