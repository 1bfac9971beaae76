package store

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Gateway returns the service of the gateway, or nil if it is not enabled.
func (v View) Gateway() *cluster.Service {
	if s := v.ServiceByName(cluster.GatewayService); s != nil && cluster.IsGateway(s.Spec) {
		return s
	}
	return nil
}

// GatewaySettings returns the settings of the gateway. They are zero if it is not enabled.
func GatewaySettings(v View) (s cluster.GatewaySettings) {
	if g := v.Gateway(); g != nil {
		s, _ = cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // checked when they were written
	}
	return s
}

// Ingress returns the ingress network, or nil. It leaves out one that users have removed.
func (v View) Ingress() *cluster.Network {
	for _, n := range v.Networks() {
		if n.Spec.Ingress && !n.PendingDelete {
			return n
		}
	}
	return nil
}

// RoutedIn returns the network in which the gateway reaches the tasks of a service. It returns nil if there is no
// gateway or the service is not Routable. A proxy whose ports the gateway waits for is not restarted for it.
func (v View) RoutedIn(spec *swarm.ServiceSpec) *cluster.Network {
	if g := v.Gateway(); g == nil || !v.Routable(spec) || cluster.AwaitedService(g.Spec) == spec.Name {
		return nil
	}
	return v.Ingress()
}

// Routable reports whether a service has routes, and tasks that can get their requests.
func (v View) Routable(spec *swarm.ServiceSpec) bool {
	return route.Wanted(spec.Labels) && !cluster.Job(spec) && !v.WithoutInterfaces(spec)
}

// WithoutInterfaces reports whether the tasks of a service are in the network host or none, and so cannot join others.
func (v View) WithoutInterfaces(spec *swarm.ServiceSpec) bool {
	return slices.ContainsFunc(spec.TaskTemplate.Networks, func(at swarm.NetworkAttachmentConfig) bool {
		if n := v.Network(at.Target); n != nil {
			return n.Driver() == "host" || n.Driver() == "null"
		}
		return at.Target == "host" || at.Target == "none"
	})
}

// RunsGateway reports whether a node has a task of the gateway that has not ended. Only such nodes get the keys of
// certificates, and reach the dashboard.
func RunsGateway(v View, node string) bool {
	g := v.Gateway()
	return g != nil && slices.ContainsFunc(v.TasksOn(node), func(t *cluster.Task) bool { return t.ServiceID == g.ID && t.MayBeAlive() })
}

// PublicDashboard returns the host of the URLs at which all gateways serve the dashboard, sign-in and webhooks, or "".
func PublicDashboard(v View) string {
	// The managers serve the dashboard only while they serve the API on the network, which needs Remote.Port.
	if s := GatewaySettings(v); s.DashboardPublic && v.Cluster().Remote.Port != 0 {
		return s.DashboardAddr()
	}
	return ""
}
