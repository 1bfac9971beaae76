package route

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
)

// targets returns where the requests of a router go. If it reports false, it has added the reason to u's problems.
func (c *compilation) targets(u *unit, r Router) (all []Target, ok bool) {
	if r.Upstream != nil && !u.Gateway {
		all = append(all, u.target(*r.Upstream))
	}
	// Other services are not searched if the router names no service, refuses anyway, or is the gateway's own and defines
	// its upstream. The gateway's own tasks are never a target.
	if r.Service == "" || r.Refuse || u.Gateway && r.Upstream != nil {
		return all, true
	}
	for _, other := range c.definers[r.Service] {
		upstream := other.Config.Upstreams[r.Service]
		// A router may use a shared or a related service, and a router of the gateway any that is not private.
		usable := other.Config.Sharing.Shared || related(u.Config, other.Config) || u.Gateway && !other.Config.Sharing.Private()
		switch {
		case other == u || upstream == nil:
		// The router has no upstream of its own and uses the other service's, or both services share its requests.
		case r.Upstream == nil && usable && keepsLimits(u.Config, other.Config),
			r.Upstream != nil && related(u.Config, other.Config) && keepsLimits(u.Config, other.Config) && other.Config.joins(r):
			all = append(all, other.target(*upstream))
		case r.Upstream != nil && other.Config.joins(r) && slices.ContainsFunc(other.Config.Routers, func(o Router) bool { return sameRule(o, r) }):
			u.problem("router %s is also defined by a service of another stack, or with other labels skep.http.…: "+
				"the older service gets all requests, since only those of one stack share them", r.Name)
		}
	}
	if len(all) == 0 {
		reason := fmt.Sprintf("no service of the stack defines %q (%s%[1]s.loadbalancer.server.port)", r.Service, servicePrefix)
		u.problem("%s", Problem{r.label, reason, routerRefuses})
	}
	return all, len(all) > 0
}

// target returns the target for an upstream of the service, and has the gateway prepare it.
func (u *unit) target(upstream Upstream) Target {
	upstream.Port = cmp.Or(upstream.Port, u.Port, 80)
	if !slices.Contains(u.out.Upstreams, upstream) {
		u.out.Upstreams = append(u.out.Upstreams, upstream)
	}
	return Target{u.ID, upstream}
}

// related reports whether two services are in one stack, or in none, and whoever writes one may also write the other.
func related(a, b *Config) bool {
	writesWholeStack := func(c *Config) bool { return !c.Sharing.Private() || c.Sharing.Group == c.Stack }
	return a.Stack == b.Stack && (a.Sharing.Group == b.Sharing.Group || a.Stack != "" && writesWholeStack(a) && writesWholeStack(b))
}

// keepsLimits reports whether the routers of user can send requests to other without bypassing other's Limits.
func keepsLimits(user, other *Config) bool {
	return len(other.Limits) == 0 || reflect.DeepEqual(user.Limits, other.Limits)
}

// joins reports whether a service that defines the Service of another's router gets a share of its requests. Traefik
// looks only at the name, which copied files often have in common. So the service must also have the same router, or
// none of its own.
func (c *Config) joins(r Router) bool {
	return !hasPrefix(c.labels, routerPrefix) && len(c.options.HTTPHost) == 0 || slices.ContainsFunc(c.Routers, func(o Router) bool {
		return o.Name == r.Name && sameRule(o, r) && o.Service == r.Service && !o.Refuse && slices.Equal(o.Middlewares, r.Middlewares)
	})
}
