package conditions

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// routes returns why the routes of services refuse requests, and why they are unsafe, by the names of the services.
// These depend on other services too, so each pass asks for all.
func routes(v store.View) (refusing, unsafe map[string]string) {
	refusing, unsafe = map[string]string{}, map[string]string{}
	if v.Gateway() == nil {
		return refusing, unsafe
	}
	for id, routing := range v.Routes() {
		spec := v.Service(id).Spec
		name := spec.Name
		if c := v.Cluster(); c != nil && c.Remote.Port == 0 && spec.Labels[labels.HTTPLogin] != "" {
			refusing[name] = "its login answers with status 503 until you run `skep access enable --name NAME`"
		}
		if reason := routing.Refusal(); reason != "" {
			refusing[name] = reason
		}
		if len(routing.Unsafe) > 0 {
			unsafe[name] = routing.Unsafe[0]
		}
	}
	constraints, _ := cluster.ParseConstraints(cluster.ConstraintsOf(v.Gateway().Spec)) // checked when they were written
	fits := func(n *cluster.Node) bool { return !n.Down() && cluster.MatchAll(constraints, n) }
	if len(constraints) > 0 && cluster.AwaitedService(v.Gateway().Spec) == "" && !slices.ContainsFunc(v.Nodes(), fits) {
		refusing[cluster.GatewayService] = "no host name is served, because no node that is up meets its constraints"
	}
	return refusing, unsafe
}
