package httpapi

import (
	"context"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/labels"
	routing "github.com/skep-dev/skep/internal/route"
)

// reach is what the labels of a service can take from other services.
type reach struct {
	hosts       map[string]bool
	anyHost     bool            // a rule also matches hosts that it does not name
	middlewares map[string]bool // those that it defines
}

func reachOf(spec *swarm.ServiceSpec) reach {
	r := reach{hosts: map[string]bool{}, middlewares: map[string]bool{}}
	if !routing.Relevant(spec.Labels) {
		return r
	}
	c := routing.Parse(spec.Name, spec.Labels)
	for _, router := range c.Routers {
		hosts, only := router.Rule.Hosts()
		r.anyHost = r.anyHost || !only
		for _, host := range hosts {
			r.hosts[host] = true
		}
	}
	for name := range c.Middlewares {
		r.middlewares[name] = true
	}
	return r
}

// checkRoutes keeps a client that is limited to a part of the swarm away from the host names and middlewares of
// the rest, whatever the paths and priorities. What the service has already stays allowed. Without a gateway,
// Traefik's labels are another program's business.
func (s *scope) checkRoutes(ctx context.Context, old, spec *swarm.ServiceSpec) error {
	if !s.id.Scoped() || !routing.Relevant(spec.Labels) {
		return nil
	}
	c, err := s.server.Control()
	if err != nil {
		return err
	}
	all, err := c.Services(ctx, nil, false)
	if err != nil {
		return err
	}
	_, named := spec.Labels[labels.HTTPHost]
	if !named && !slices.ContainsFunc(all, func(svc swarm.Service) bool { return cluster.IsGateway(&svc.Spec) }) {
		return nil
	}
	if maps.Equal(routing.Labels(old.Labels), routing.Labels(spec.Labels)) {
		return nil
	}
	had, wants := reachOf(old), reachOf(spec)
	if wants.anyHost {
		return errs.Deniedf("%s may only use rules that name their hosts with Host(…): others match the requests of the whole swarm", s.id.Name)
	}
	for i := range all {
		if s.id.Owns(all[i].Spec.Labels) {
			continue
		}
		theirs := reachOf(&all[i].Spec)
		for _, host := range slices.Sorted(maps.Keys(theirs.hosts)) {
			if wants.hosts[host] && !had.hosts[host] {
				return errs.Deniedf("%s may not use the host name %s, which belongs to another part of the swarm", s.id.Name, host)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(theirs.middlewares)) {
			if wants.middlewares[name] && !had.middlewares[name] {
				return errs.Deniedf("%s may not define the middleware %s, which belongs to another part of the swarm: choose another name", s.id.Name, name)
			}
		}
	}
	return nil
}
