package gateways

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/labels"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/route"
)

// Warnings returns what keeps the gateway from serving a service as its labels ask.
func Warnings(v store.View, spec *swarm.ServiceSpec) (warnings []string) {
	review, c := newRouteReview(v, spec), route.Parse(spec.Name, spec.Labels)
	var problems []string
	if v.Gateway() != nil {
		problems = review.problems(spec, c)
	} else {
		problems = review.dashboardProblems(c)
		if _, named := spec.Labels[labels.HTTPHost]; named {
			warnings = append(warnings, fmt.Sprintf("service %s has a host name, but the swarm has no gateway: run `skep gateway enable`", spec.Name))
		}
	}
	for _, problem := range problems {
		warnings = append(warnings, fmt.Sprintf("service %s: %s", spec.Name, problem))
	}
	return warnings
}

// routeReview finds problems in the routes of services. It loads what it compares them with when that is needed.
type routeReview struct {
	v         store.View
	catalog   func() route.Catalog
	dashboard func() []string
}

// newRouteReview returns a review of the swarm. Written specs replace the stored ones of the same name.
func newRouteReview(v store.View, written ...*swarm.ServiceSpec) *routeReview {
	return &routeReview{
		v:         v,
		catalog:   sync.OnceValue(func() route.Catalog { return catalogOf(v, written) }),
		dashboard: sync.OnceValue(func() []string { return DashboardNames(v) }),
	}
}

// catalogOf returns the middlewares as the gateway has them.
func catalogOf(v store.View, written []*swarm.ServiceSpec) route.Catalog {
	catalog := route.Catalog{}
	for _, s := range slices.SortedFunc(slices.Values(v.Services()), func(a, b *cluster.Service) int {
		return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), strings.Compare(a.ID, b.ID))
	}) {
		spec := s.Spec
		if i := slices.IndexFunc(written, func(w *swarm.ServiceSpec) bool { return w.Name == spec.Name }); i >= 0 {
			spec = written[i]
		}
		if route.Relevant(spec.Labels) && !cluster.Job(spec) {
			catalog.Add(route.Parse(spec.Name, spec.Labels))
		}
	}
	return catalog
}

// problems returns the labels of a service that the gateway cannot honour, or should not have.
func (r *routeReview) problems(spec *swarm.ServiceSpec, c *route.Config) (problems []string) {
	for _, p := range c.Problems {
		problems = append(problems, p.String())
	}
	if route.Wanted(spec.Labels) && !r.v.Routable(spec) {
		problems = append(problems, "the gateway does not reach jobs, nor tasks in the network host or none")
	}
	return slices.Concat(problems, r.middlewareProblems(c), r.dashboardProblems(c))
}

// middlewareProblems returns the middlewares because of which routers refuse, unless c.Problems has the reason.
func (r *routeReview) middlewareProblems(c *route.Config) (problems []string) {
	names := c.Undefined()
	for _, router := range c.Routers {
		names = append(names, router.Middlewares...)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if strings.Contains(name, "@") {
			continue
		}
		_, err := r.catalog().Resolve(c, []string{name})
		e, failed := errors.AsType[*route.Unresolved](err)
		if !failed || e.Definer == c {
			continue
		}
		reason := "until a service defines it"
		switch {
		case e.TooLong:
			e.Name, reason = name, "because a chain contains itself or is too long"
		case e.Definer != nil || strings.Contains(e.Name, "@"):
			e.Name, reason = name, "because the gateway does not understand its definition"
		case r.catalog().Sharable(e.Name):
			reason = fmt.Sprintf("until their own stack defines it or an admin shares it (skep service update --label-add %s=%s SERVICE)",
				labels.Middlewares, labels.MiddlewaresShared)
		case len(r.catalog()[e.Name]) > 0:
			reason += " (private definitions of other stacks do not count)"
		}
		problems = append(problems, fmt.Sprintf("routers that use the middleware %s answer with status 503 %s", e.Name, reason))
	}
	slices.Sort(problems)
	return slices.Compact(problems)
}

// dashboardProblems returns a problem for each name of the dashboard that a service has.
func (r *routeReview) dashboardProblems(c *route.Config) (problems []string) {
	if len(c.Routers) == 0 {
		return nil
	}
	for _, name := range r.dashboard() {
		if RoutesName(c, name) || slices.Contains(c.Domains(), name) {
			problems = append(problems, fmt.Sprintf("%s is a name of the dashboard (skep access enable): give the service another one", name))
		}
	}
	return problems
}
