package gateways

import (
	"cmp"
	"context"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Status returns the state of the gateways, and the services with routes.
func (a *API) Status(ctx context.Context) (skepapi.GatewayStatus, error) {
	return calls.Ask(ctx, a.calls, "gateway", none{}, a.status)
}

func (a *API) status(context.Context, none) (skepapi.GatewayStatus, error) {
	v, now := a.calls.Store.View(), time.Now()
	isolated := a.isolatedGateways(v, now)
	out := skepapi.GatewayStatus{Nodes: []skepapi.GatewayNode{}, Services: []skepapi.RoutedService{}}
	out.CountsRequests, out.CanServeDashboard = true, true
	if g := v.Gateway(); g != nil {
		out.Enabled = true
		out.Settings, _ = cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // checked when they were written
		out.Nodes = append(out.Nodes, a.gatewayNodes(v, isolated, now)...)
		out.PublishedAddrs = swarmAddrs(v, out.Settings)
	}
	if n := v.Ingress(); n != nil {
		out.Addresses, out.UsedAddresses = Addresses(v, n)
	}
	own, routes, dashboard := ownCertificates(v), v.Routes(), sync.OnceValue(func() []string { return DashboardNames(v) })
	for _, s := range v.Services() {
		routing := cmp.Or(routes[s.ID], &route.Service{})
		failures := slices.Concat(a.backendProblems(v, s, isolated), loginProblems(v, s.Spec, s.Options()))
		if out.Enabled && lacksTasks(v, s, routing) {
			failures = append(failures, noTask(s))
		}
		problems := slices.Concat(routing.Problems, specProblems(s.Spec), dashboardProblems(s.Spec, dashboard), failures)
		if len(problems) > 0 || route.Relevant(s.Spec.Labels) {
			service := routedService(v, s, routing, own)
			service.Problems, service.Failing = problems, len(failures) > 0 || routing.Refusal() != ""
			service.Maintenance = store.MaintenanceOf(v, s) != nil
			service.Requests = a.requests.of(s.ID, now)
			out.Services = append(out.Services, service)
		}
	}
	out.Certificates, out.Entry = certificateOverview(v, own), a.entryStatus(v)
	slices.SortFunc(out.Nodes, func(a, b skepapi.GatewayNode) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(out.Services, func(a, b skepapi.RoutedService) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

// swarmAddrs returns the sorted addresses at which visitors reach the swarm.
func swarmAddrs(v store.View, settings cluster.GatewaySettings) (all []netip.Addr) {
	for _, f := range settings.Floats {
		all = append(all, f.Addr())
	}
	for _, n := range v.Nodes() {
		all = append(all, n.PublishedAddrs(settings.Floats)...)
	}

	return cluster.SortedAddrs(all)
}

// gatewayOn returns the state of the gateway g on a node.
func gatewayOn(v store.View, g *cluster.Service, n *cluster.Node) skepapi.GatewayNode {
	out := skepapi.GatewayNode{ID: n.ID, State: skepapi.GatewayAbsent}
	if n.Description != nil {
		out.Name = n.Description.Hostname
	}
	constraints, _ := cluster.ParseConstraints(cluster.ConstraintsOf(g.Spec))
	switch {
	case n.Down():
		out.Message = "the node is down"
		return out
	case cluster.AwaitedService(g.Spec) != "":
		out.Message = "the takeover from service " + cluster.AwaitedService(g.Spec) + " is not complete: run `skep migrate traefik`"
		return out
	case !cluster.MatchAll(constraints, n):
		out.Message = "the node does not meet the constraints"
		return out
	case n.TooOld():
		out.Message = "the node runs a release before " + cluster.PreviousRelease + ": upgrade it"
		return out
	}
	out.State = skepapi.GatewayStarting
	outdated := slot.NewOutdated(g, v)
	for _, t := range v.TasksOn(n.ID) {
		switch {
		case t.ServiceID != g.ID || outdated.Has(t):
		case t.Status.Serving && t.Active():
			return skepapi.GatewayNode{ID: n.ID, Name: out.Name, State: skepapi.GatewayRunning}
		case t.EndedByItself() && !t.LostWithHost(): // after a power cut, its successor is starting
			out.State, out.Message = skepapi.GatewayFailed, t.Status.Err
		case t.Active() && out.State != skepapi.GatewayFailed:
			out.Message = t.Status.Err
		}
	}
	return out
}

func routedService(v store.View, s *cluster.Service, routing *route.Service, own []ownCertificate) skepapi.RoutedService {
	out := skepapi.RoutedService{
		ID: s.ID, Name: s.Spec.Name, URLs: []skepapi.RoutedURL{}, Unattached: Unattached(v, s, v.Ingress()),
		Idle: cluster.IdleTime(s.Options()) > 0 && scaledToZero(s.Spec), Serving: len(backends(v, s)),
	}
	for _, url := range routing.URLs() {
		u := skepapi.RoutedURL{URL: url}
		if rest, secure := strings.CutPrefix(url, "https://"); secure {
			host, _, _ := strings.Cut(rest, "/")
			if pattern, is := strings.CutPrefix(rest, "~"); is { // the URL of a HostRegexp
				host = wildcardFor(pattern, own)
			}
			u.Certificate = certificateOf(v, host, own)
		}
		out.URLs = append(out.URLs, u)
	}
	return out
}

// backends returns the addresses of the tasks of a service that get requests.
func backends(v store.View, s *cluster.Service) (all []netip.Addr) {
	ingress := v.Ingress()
	for _, t := range v.TasksOf(s.ID) {
		if ingress != nil && t.Active() && t.Serves() && t.AddrIn(ingress.ID).IsValid() && !v.Node(t.NodeID).Down() {
			all = append(all, t.AddrIn(ingress.ID))
		}
	}
	return all
}

// lacksTasks reports whether a service should have a task that gets requests, and has none. An idle service that a request
// has woken counts only if a task has failed or cannot be placed. Routers that only redirect need no task.
func lacksTasks(v store.View, s *cluster.Service, routing *route.Service) bool {
	if len(routing.Upstreams) == 0 || s.Spec.Mode.Global == nil && scaledToZero(s.Spec) || len(backends(v, s)) > 0 {
		return false
	}
	return cluster.IdleTime(s.Options()) == 0 ||
		slices.ContainsFunc(v.TasksOf(s.ID), func(t *cluster.Task) bool { return t.EndedByItself() || t.Status.Err != "" })
}

func noTask(s *cluster.Service) string {
	return "it has no running task that takes requests: see `skep service ps " + s.Spec.Name + "`"
}

// wildcardFor returns a name that a HostRegexp matches and a wildcard in a secret covers, or "".
func wildcardFor(expression string, own []ownCertificate) string {
	pattern, err := regexp.Compile(expression)
	if err != nil {
		return ""
	}
	for _, c := range own {
		for _, name := range c.leaf.DNSNames {
			if domain, is := strings.CutPrefix(name, "*"); is && pattern.MatchString("a"+domain) {
				return "a" + domain
			}
		}
	}
	return ""
}

// scaledToZero reports whether a spec asks for no replicas. That is also so for global services and jobs.
func scaledToZero(spec *swarm.ServiceSpec) bool {
	r := spec.Mode.Replicated
	return r == nil || r.Replicas == nil || *r.Replicas == 0
}
