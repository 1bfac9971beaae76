package assign

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// allGateways is the key of the items for all nodes with a task of the gateway.
const allGateways = "gateways"

func (w *planning) runsGateway(node string) bool {
	return w.nets[allGateways] != nil && store.RunsGateway(w.v, node)
}

// gateway computes the items for the nodes with a task of the gateway.
func (w *planning) gateway() {
	g := w.v.Gateway()
	if g == nil {
		delete(w.nets, allGateways)
		return
	}
	ingress := w.v.Ingress()
	// Routes list the addresses of tasks in the ingress network, so they also change with that network.
	routes := w.todo.routes || ingress != nil && w.todo.nets[ingress.ID]
	if !routes && !w.todo.files {
		return
	}
	set := w.set(w.nets, allGateways)
	in := gatewayInputs{service: g.SpecVersion}
	for _, f := range store.GatewayFiles.List(w.v) {
		in.storage = max(in.storage, f.Version)
	}
	put(set, key{nodeapi.ItemGateway, cluster.GatewayService}, in, w.body(func() any {
		settings, _ := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // package control has checked them
		return &nodeapi.WantedGateway{Ports: settings.Ports(), StorageVersion: in.storage}
	}))
	if !routes {
		return
	}
	compiled := w.v.Routes()
	for _, s := range w.v.Services() {
		if compiled[s.ID] != nil && route.Relevant(s.Spec.Labels) {
			w.route(set, s, compiled[s.ID], ingress)
		}
	}
	for _, s := range store.Secrets.List(w.v) {
		if s.GatewayCertificate() {
			put(set, key{nodeapi.ItemCertificate, s.ID}, objectInputs{s.Version}, w.body(func() any { return s }))
		}
	}
	set.sweep()
}

// route adds a service with its serving tasks. ingress may be nil.
func (w *planning) route(set *itemSet, s *cluster.Service, compiled *route.Service, ingress *cluster.Network) {
	var backends []nodeapi.Backend
	var lost []string
	var ids strings.Builder
	for _, t := range w.v.TasksOf(s.ID) {
		node := w.v.Node(t.NodeID)
		switch {
		case ingress == nil || !t.AddrIn(ingress.ID).IsValid():
		case t.MayBeAlive() && (node == nil || node.Lost()):
			lost = append(lost, t.ID)
			ids.WriteString("!" + t.ID)
		case node != nil && w.serves(t, node):
			backends = append(backends, nodeapi.Backend{Task: t.ID, Addr: t.AddrIn(ingress.ID), Version: t.SpecVersion})
			ids.WriteString(t.ID)
		}
	}

	interrupted := len(backends) == 0 && s.Updating()
	maintenance := nodeapi.MaintenanceOf(store.MaintenanceOf(w.v, s))
	put(set, key{nodeapi.ItemRoute, s.ID}, routeInputs{s.SpecVersion, ids.String(), compiled, interrupted, maintenance}, w.body(func() any {
		o := s.Options()
		r := &nodeapi.Route{
			Name: s.Spec.Name, Created: s.CreatedAt, Compiled: compiled.Encode(),
			Backends: backends, Lost: lost, Counted: o.ScaleRequests > 0 || cluster.IdleTime(o) > 0, Interrupted: interrupted,
			Maintenance: maintenance,
		}
		if scale := s.Spec.Mode.Replicated; scale != nil && scale.Replicas != nil {
			r.Stopped = *scale.Replicas == 0 && cluster.IdleTime(o) == 0
		}
		return r
	}))
}

// maintenanceDiffers reports whether the maintenance of a stack has begun, changed or ended.
func maintenanceDiffers(old, current store.View) bool {
	in := func(v store.View, stack string) nodeapi.Maintenance {
		return nodeapi.MaintenanceOf(cmp.Or(store.Stacks.Get(v, stack), &cluster.Stack{}).Maintenance)
	}

	written, deleted := store.Diff(store.Stacks.List(old), store.Stacks.List(current), func(s *cluster.Stack) string { return s.Name })
	return slices.ContainsFunc(append(written, deleted...), func(s *cluster.Stack) bool { return in(old, s.Name) != in(current, s.Name) })
}

// withGatewayGrace returns the template of a task. A gateway that stops while its successor serves gets the time to
// finish its requests, whatever its stop grace period is.
func withGatewayGrace(svc *cluster.Service, t *cluster.Task, template *swarm.TaskSpec) *swarm.TaskSpec {
	overlaps := svc != nil && cluster.IsGateway(svc.Spec) && cluster.StartsFirst(svc.Spec)
	if !overlaps || t.Desired <= cluster.StateRunning || template.ContainerSpec == nil {
		return template
	}

	extended, container := *template, *template.ContainerSpec
	container.StopGracePeriod = new(feed.DrainTime + cluster.DefaultStopGrace)
	extended.ContainerSpec = &container
	return &extended
}

// takesOver reports whether a task of a site starts while another task of its replica serves.
func (w *planning) takesOver(s *cluster.Service, t *cluster.Task) bool {
	serves := func(old *cluster.Task) bool { return old.Desired == cluster.StateRunning && old.Serves() }
	return s != nil && t.Desired == cluster.StateRunning && t.Status.State < cluster.StateRunning &&
		w.v.RoutedIn(s.Spec) != nil && slices.ContainsFunc(w.v.TasksAt(s.ID, t.Key()), serves)
}

// routedPorts returns the ports to which the gateway sends the requests of a service.
func routedPorts(spec *swarm.ServiceSpec) (ports []uint32) {
	for _, port := range route.Parse(spec.Name, spec.Labels).Ports(cluster.DefaultHTTPPort(spec)) {
		ports = append(ports, uint32(port))
	}
	return ports
}
