package proxy

import (
	"bytes"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/gateway/answers"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/route"
)

// service is the state of a service, which outlasts its updates.
type service struct {
	network Network
	id      string
	stats   stats
	tally   *answers.Tally
	kept    keptRequests
	counted atomic.Bool   // its replicas depend on the requests, so its load is reported
	began   atomic.Uint64 // requests that passed the middlewares
	open    atomic.Int64  // those of them that have not ended
	waiting atomic.Int64  // those of them that wait for a task

	interrupted atomic.Bool // see feed.Service.Interrupted
	stopped     atomic.Bool // see feed.Service.Stopped
	maintenance atomic.Pointer[maintenance]

	reported      uint64        // the part of began that was reported; owned by Gateway.report
	reportedStats feed.Requests // the part of stats that was reported; owned by Gateway.reportRequests

	// The updater owns the rest.
	spec     feed.Service
	compiled *route.Service
	encoded  []byte // the bytes from which compiled was decoded
	name     string // spec.Name at the time that compiled was applied
	limits   []step
	routers  []*router // one for each of compiled.Routes
	pools    map[route.Upstream]*pool
	retired  []*backend // retired by the update that is being applied

	failedAuth atomic.Pointer[forwardAuth] // the last one whose server outside the swarm has failed
}

// router is a route.Route with its state. It is immutable: link replaces it with a copy.
type router struct {
	*route.Route
	service     *service
	serviceName string
	hosts       []string
	anyHost     bool               // the rule also matches hosts that are not in hosts
	guards      []route.Middleware // those of the limits and middlewares that can refuse a request
	steps       []step
	firstAuth   int            // see firstForwardAuth
	maintenance *maintenance   // nil unless visitors get its page
	pools       []*pool        // of its targets
	turn        *atomic.Uint32 // the round-robin position among the tasks of several pools
}

// configure applies the routes of a service, and reports whether the table has to be rebuilt.
func (s *service) configure(encoded []byte, log *slog.Logger) bool {
	if s.compiled != nil && bytes.Equal(encoded, s.encoded) && s.name == s.spec.Name {
		return false
	}
	s.failedAuth.Store(nil)
	compiled, err := route.Decode(encoded) // after an error, compiled is usable and the routes concerned refuse
	if err != nil {
		log.Warn("routes answer with status 503: run `skep gateway update` to replace this gateway", "service", s.spec.Name, "err", err)
	}
	s.compiled, s.encoded, s.name, s.limits = compiled, encoded, s.spec.Name, newSteps(compiled.Limits, s.network)
	s.replacePools(log.With("service", s.spec.Name))
	s.routers = make([]*router, len(compiled.Routes))
	return true
}

// setBackends gives all pools the tasks of the spec.
func (s *service) setBackends() {
	for _, p := range s.pools {
		s.retired = append(s.retired, p.setBackends(s.spec.Backends)...)
	}
}

// replacePools gives each upstream a pool. Those of unchanged upstreams keep their connections.
func (s *service) replacePools(log *slog.Logger) {
	old, byRouter := s.pools, map[string]*pool{}
	s.pools = map[route.Upstream]*pool{}
	for _, upstream := range s.compiled.Upstreams {
		if s.pools[upstream] = old[upstream]; old[upstream] == nil {
			s.pools[upstream] = newPool(s, upstream, log)
			s.pools[upstream].setBackends(s.spec.Backends)
		}
	}
	// A request that waits in a closed pool continues in the new pool of its router's first target.
	for _, r := range s.compiled.Routes {
		if len(r.Targets) > 0 && r.Targets[0].Service == s.id {
			byRouter[r.Name] = s.pools[r.Targets[0].Upstream]
		}
	}
	for key, p := range old {
		if s.pools[key] == nil {
			s.retired = append(s.retired, p.close(byRouter)...)
		}
	}
}

// link creates the routers that are new, and gives every router the current pools of its targets and its maintenance.
func (s *service) link(pools map[route.Target]*pool) {
	for i, old := range s.routers {
		r, linked := &s.compiled.Routes[i], router{}
		if old != nil {
			linked = *old
		} else {
			hosts, only := r.Rule.Hosts()
			guards := slices.DeleteFunc(slices.Concat(s.compiled.Limits, r.Middlewares), func(m route.Middleware) bool { return !route.Guards(m) })
			linked = router{
				Route: r, service: s, serviceName: s.name, hosts: hosts, anyHost: !only, guards: guards,
				steps: slices.Concat(s.limits, newSteps(r.Middlewares, s.network)), turn: new(atomic.Uint32),
				firstAuth: firstForwardAuth(s.compiled.Limits, r),
			}
		}
		linked.pools = nil
		for _, target := range r.Targets {
			if p := pools[target]; p != nil {
				linked.pools = append(linked.pools, p)
			}
		}
		linked.maintenance = maintenanceOf(&linked)
		s.routers[i] = &linked
	}
}

// close retires all backends and returns them.
func (s *service) close() (retired []*backend) {
	for _, p := range s.pools {
		retired = append(retired, p.close(nil)...)
	}
	return retired
}
