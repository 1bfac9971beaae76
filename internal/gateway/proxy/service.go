package proxy

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/gateway/feed"
	"github.com/skep-dev/skep/internal/route"
)

// service is the state of a service, which outlasts its updates.
type service struct {
	id      string
	stats   stats
	counted atomic.Bool
	began   atomic.Uint64 // requests that passed the middlewares
	open    atomic.Int64  // those of them that have not ended
	waiting atomic.Int64  // those of them that wait for a task

	reported uint64 // of began; owned by Gateway.report

	// The updater owns the rest.
	spec    feed.Service
	config  *route.Config
	limits  []step
	routers []*router // one for each of config.Routers
	pools   map[route.Upstream]*pool
	retired []*backend // by the current update
}

// router is a route.Router with its state. It does not change.
type router struct {
	*route.Router
	service     *service
	serviceName string
	hosts       []string
	anyHost     bool
	middlewares []route.Middleware
	guards      []route.Middleware // those of the limits and middlewares that can refuse a request
	unresolved  bool               // a middleware is missing or not understood
	steps       []step
	pool        *pool // nil if there is no Upstream
}

// configure applies a new spec, and reports whether the table has to be rebuilt.
func (s *service) configure(spec feed.Service, log *slog.Logger) bool {
	changed := s.config == nil || spec.Name != s.spec.Name || spec.Port != s.spec.Port || !maps.Equal(spec.Labels, s.spec.Labels)
	s.spec = spec
	s.counted.Store(spec.Counted)
	if !changed {
		for _, p := range s.pools {
			s.retired = append(s.retired, p.setBackends(spec.Backends)...)
		}
		return false
	}
	s.config = route.Parse(spec.Name, spec.Labels)
	for _, p := range s.config.Problems {
		log.Warn("label not applied", "service", spec.Name, "label", p.Label, "err", p.Reason, "effect", p.Effect)
	}
	s.limits = newSteps(s.config.Limits)
	s.replacePools(log.With("service", spec.Name))
	s.routers = make([]*router, len(s.config.Routers))
	return true
}

// replacePools gives each upstream a pool. Those of unchanged upstreams keep their connections.
func (s *service) replacePools(log *slog.Logger) {
	old, byRouter := s.pools, map[string]*pool{}
	s.pools = map[route.Upstream]*pool{}
	for _, r := range s.config.Routers {
		if r.Upstream == nil {
			continue
		}
		key := s.upstream(r.Upstream)
		if s.pools[key] == nil {
			if s.pools[key] = old[key]; old[key] == nil {
				s.pools[key] = newPool(key, log)
			}
			s.retired = append(s.retired, s.pools[key].setBackends(s.spec.Backends)...)
		}
		byRouter[r.Name] = s.pools[key]
	}
	for key, p := range old {
		if s.pools[key] == nil {
			s.retired = append(s.retired, p.close(byRouter)...)
		}
	}
}

// upstream fills in the default port.
func (s *service) upstream(u *route.Upstream) route.Upstream {
	complete := *u
	complete.Port = cmp.Or(u.Port, s.spec.Port, 80)
	return complete
}

// link creates the routers that are new or whose middlewares have changed.
func (s *service) link(catalog route.Catalog, log *slog.Logger) {
	for i, old := range s.routers {
		r := &s.config.Routers[i]
		middlewares, err := catalog.Resolve(s.config, r.Middlewares)
		if old != nil && old.unresolved == (err != nil) && slices.Equal(old.middlewares, middlewares) {
			continue
		}
		if err != nil {
			log.Warn("router answers with status 503", "service", s.spec.Name, "router", r.Name, "err", err)
		}
		hosts, only := r.Rule.Hosts()
		s.routers[i] = &router{
			Router: r, service: s, serviceName: s.spec.Name, hosts: hosts, anyHost: !only,
			middlewares: middlewares, unresolved: err != nil, steps: slices.Concat(s.limits, newSteps(middlewares)),
			guards: guardsIn(slices.Concat(s.config.Limits, middlewares)),
		}
		if r.Upstream != nil {
			s.routers[i].pool = s.pools[s.upstream(r.Upstream)]
		}
	}
}

// close retires all backends and returns them.
func (s *service) close() (retired []*backend) {
	for _, p := range s.pools {
		retired = append(retired, p.close(nil)...)
	}
	return retired
}
