package access

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// checkRoutes checks the routes and middlewares that spec adds to old, and sets its label labels.Middlewares.
// It does so without a gateway too, because the labels come into force when one is enabled.
func (id *Identity) checkRoutes(old, spec *swarm.ServiceSpec, all []swarm.Service) error {
	oldSharing, changed := old.Labels[labels.Middlewares], !sameRoutes(old, spec)
	// The client may omit the label, send its old value, or send the value that it would get below.
	if sent, has := spec.Labels[labels.Middlewares]; has && sent != oldSharing && sent != id.privateSharing(spec) {
		return id.refuseSharing()
	}
	setSharing(spec, oldSharing)
	shared := oldSharing == labels.MiddlewaresShared
	switch {
	case !changed:
		return nil
	case shared && id.Role != cluster.RoleAdmin:
		return errs.Deniedf("%s may not change the routes and middlewares of a service with the label %s=%s: that needs the role admin",
			id.Name, labels.Middlewares, oldSharing)
	case !shared && id.Scoped():
		setSharing(spec, id.privateSharing(spec))
	}
	name := cmp.Or(spec.Name, old.Name, "unnamed") // the host of a router without a rule; managers name an unnamed service
	oldRoutes, newRoutes := route.Parse(name, old.Labels), route.Parse(name, spec.Labels)
	if err := cmp.Or(id.checkHostOptions(old, spec), id.checkRules(oldRoutes, newRoutes), id.checkNames(oldRoutes, newRoutes, all)); err != nil {
		return err
	}
	added, lost := id.foreignMiddlewares(oldRoutes, newRoutes, old.Name, all)
	// A service that was not private stays so if it would lose a middleware of others, and its own are unchanged.
	if added == "" && lost != "" && oldSharing == "" && keepsMiddlewares(old, spec, oldRoutes, newRoutes) {
		setSharing(spec, "") // as a private service it would answer with status 503
	} else if name := cmp.Or(added, lost); name != "" {
		return errs.Deniedf("%s may not use the middleware %s, which another part of the swarm defines: define one of that name first, "+
			"or have an admin run `skep service update --label-add %s=%s SERVICE`", id.Name, name, labels.Middlewares, labels.MiddlewaresShared)
	}
	return nil
}

// checkRestoredRoutes is checkRoutes for a rollback, which restores previous with the labels that it has.
func (id *Identity) checkRestoredRoutes(old, previous *swarm.ServiceSpec, all []swarm.Service) error {
	if sameRoutes(old, previous) && old.Labels[labels.Middlewares] != previous.Labels[labels.Middlewares] {
		return id.refuseSharing()
	}
	return id.checkRoutes(old, new(*previous), all)
}

func (id *Identity) refuseSharing() error {
	return errs.Deniedf("%s may not change the label %s: an admin shares middlewares with `skep service update --label-add %[2]s=%s SERVICE`",
		id.Name, labels.Middlewares, labels.MiddlewaresShared)
}

// privateSharing returns the value of labels.Middlewares for a service whose routes the client writes, or "" if the client
// is not limited to a part of the swarm.
func (id *Identity) privateSharing(spec *swarm.ServiceSpec) string {
	if stack := spec.Labels[cluster.LabelStack]; slices.Contains(id.Stacks, stack) {
		return labels.MiddlewaresPrivate + stack
	}
	for _, l := range id.Labels {
		key, value, _ := strings.Cut(l, "=")
		if has, found := spec.Labels[key]; found && has == value {
			return labels.MiddlewaresPrivate + l
		}
	}
	return ""
}

// setSharing sets labels.Middlewares in a copy of the labels, or removes it if value is empty.
func setSharing(spec *swarm.ServiceSpec, value string) {
	if has, found := spec.Labels[labels.Middlewares]; has == value && found == (value != "") {
		return
	}
	copied := map[string]string{}
	maps.Copy(copied, spec.Labels)
	if copied[labels.Middlewares] = value; value == "" {
		delete(copied, labels.Middlewares)
	}
	spec.Labels = copied
}

// sameRoutes reports whether two specs have the same routing labels, and if they have any, the same stack.
func sameRoutes(a, b *swarm.ServiceSpec) bool {
	routes := route.Labels(a.Labels)
	return maps.Equal(routes, route.Labels(b.Labels)) && (len(routes) == 0 || a.Labels[cluster.LabelStack] == b.Labels[cluster.LabelStack])
}

// checkRules refuses rules that match hosts which they do not name. An existing router with such a rule stays allowed,
// unless it is changed to match more requests than before.
func (id *Identity) checkRules(oldRoutes, newRoutes *route.Config) error {
	if (!id.Scoped() || id.Sealed()) && len(id.HostNames) == 0 {
		return nil
	}
	for _, r := range newRoutes.Routers {
		if _, only := r.Rule.Hosts(); !only && !hasRouter(oldRoutes, r) {
			return errs.Deniedf("%s may only use rules that name their hosts with Host(…): others match the requests of the whole swarm, "+
				"so an admin must add the router %s", id.Name, r.Name)
		}
	}
	return nil
}

// hasRouter reports whether a service has a router that gets all the requests of r, with the same certificate.
func hasRouter(c *route.Config, r route.Router) bool {
	return slices.ContainsFunc(c.Routers, func(o route.Router) bool {
		return o.Rule.String() == r.Rule.String() && o.Claim == r.Claim && r.Issuer == o.Issuer && r.Choice == o.Choice && o.Priority >= r.Priority &&
			// o has all entry points of r. An empty list means all of them.
			(len(o.EntryPoints) == 0 || len(r.EntryPoints) > 0 && len(namesBeyond(slices.Clone(r.EntryPoints), o.EntryPoints)) == 0) &&
			(o.Refuse || !r.Refuse) // r must not be newly refused: a matcher that is not understood matches everything
	})
}

// newNames returns the host names that are new in tls.domains or in routers that are not served, and all names of new or
// widened routers. The latter count even if the service had the name before, because an admin may have given it only
// one path of the name.
func newNames(oldRoutes, newRoutes *route.Config) []string {
	changed := route.Config{Routers: slices.DeleteFunc(slices.Clone(newRoutes.Routers), func(r route.Router) bool { return hasRouter(oldRoutes, r) })}
	unserved := namesBeyond(slices.Clone(newRoutes.Unserved), slices.Sorted(slices.Values(append(oldRoutes.Hosts(), oldRoutes.Unserved...))))
	return slices.Concat(changed.Hosts(), newDomains(oldRoutes, newRoutes), unserved)
}

// checkListedNames refuses new host names that the grant of another part of the swarm lists. It applies to clients
// whose own grant lists none.
func (r *scope) checkListedNames(ctx context.Context, old, spec *swarm.ServiceSpec) error {
	if !r.id.Scoped() || r.id.Sealed() || len(r.id.HostNames) > 0 || sameRoutes(old, spec) {
		return nil
	}
	others, err := r.otherClients(ctx)
	service := cmp.Or(spec.Name, old.Name, "unnamed")
	for _, name := range newNames(route.Parse(service, old.Labels), route.Parse(service, spec.Labels)) {
		if slices.ContainsFunc(others, func(c Identity) bool { return !c.Owns(spec.Labels) && cluster.CoversHostName(c.HostNames, name) }) {
			return errs.Deniedf("%s may not use the host name %s, which the access of another client lists. %s (only the listed names are "+
				"allowed then, so list its others too)", r.id.Name, name, confine.Hint(r.id.Name, "--host-name-add", name))
		}
	}
	return err
}

// checkNames checks the new host names of a service. They must be among those of the client's grant or, if the grant
// lists none, must not be those of a service in another part of the swarm.
func (id *Identity) checkNames(oldRoutes, newRoutes *route.Config, all []swarm.Service) error {
	added := newNames(oldRoutes, newRoutes)
	if len(added) == 0 || id.Sealed() && len(id.HostNames) == 0 { // the leader checks the names of a sealed stack
		return nil
	}
	isRefused, reason := func(name string) bool { return !cluster.CoversHostName(id.HostNames, name) }, "is not among its host names"
	if len(id.HostNames) == 0 {
		isRefused, reason = id.foreignNames(all).has, "belongs to another part of the swarm"
	}
	if i := slices.IndexFunc(added, isRefused); i >= 0 {
		hint := confine.Hint(id.Name, "--host-name-add", added[i])
		if len(id.HostNames) == 0 {
			hint += " (only the listed names are allowed then, so list its others too). Take it from the other service first"
		}
		return errs.Deniedf("%s may not use the host name %s, which %s. %s", id.Name, added[i], reason, hint)
	}
	return nil
}

// newDomains returns the names for which a service asks for another certificate than before. The router with the highest
// priority chooses the issuer, also for the other services of a name.
func newDomains(oldRoutes, newRoutes *route.Config) (names []string) {
	known := oldRoutes.Domains()
	for _, r := range newRoutes.Routers {
		names = append(names, namesBeyond(slices.Clone(r.Unordered), known)...) // wildcards and the like
		for _, name := range r.Domains {
			if !slices.ContainsFunc(oldRoutes.Routers, func(o route.Router) bool {
				return slices.Contains(o.Domains, name) && (r.Issuer == "" || r.Issuer == o.Issuer && r.Priority <= o.Priority)
			}) {
				names = append(names, name)
			}
		}
	}
	return names
}

// namesBeyond removes the sorted names in known from names.
func namesBeyond(names, known []string) []string {
	return slices.DeleteFunc(names, func(name string) bool {
		_, found := slices.BinarySearch(known, name)
		return found
	})
}

// hostNames are the names that some services have.
type hostNames struct {
	exact    map[string]bool // with the wildcards of tls.domains
	covering map[string]bool // for each name in exact, the wildcard that covers it
	patterns []*regexp.Regexp
}

// foreignNames returns the names of the services that are not the client's. Those of a previous spec count,
// because a rollback brings them back.
func (id *Identity) foreignNames(all []swarm.Service) *hostNames {
	names := &hostNames{exact: map[string]bool{}, covering: map[string]bool{}}
	for i := range all {
		for _, spec := range []*swarm.ServiceSpec{&all[i].Spec, all[i].PreviousSpec} {
			if spec == nil || id.Owns(all[i].Spec.Labels) || !route.Wanted(spec.Labels) {
				continue
			}
			c := route.Parse(spec.Name, spec.Labels)
			for _, name := range slices.Concat(c.Hosts(), c.Domains(), c.Unserved) {
				names.exact[name], names.covering[wildcardFor(name)] = true, true
			}
			for _, r := range c.Routers {
				if _, only := r.Rule.Hosts(); !only {
					names.patterns = append(names.patterns, r.Rule.Patterns()...)
				}
			}
		}
	}
	return names
}

// has reports whether name is in n, is covered by a wildcard in n, or is a wildcard that covers a name in n. A pattern
// that also matches an arbitrary name of the same form is a catch-all, and owns nothing.
func (n *hostNames) has(name string) bool {
	if n.exact[name] || n.exact[wildcardFor(name)] || n.covering[name] {
		return true
	}
	const arbitrary = "zqx"
	name = strings.ReplaceAll(name, "*", arbitrary)
	first := arbitrary
	if strings.HasPrefix(name, "www.") { // many swarms redirect all of these with one router
		first = "www"
	}
	unrelated := first + strings.Repeat("."+arbitrary, strings.Count(name, "."))
	return slices.ContainsFunc(n.patterns, func(p *regexp.Regexp) bool { return p.MatchString(name) && !p.MatchString(unrelated) })
}

// wildcardFor returns the wildcard of a certificate that covers a name.
func wildcardFor(name string) string {
	_, domain, _ := strings.Cut(name, ".")
	return "*." + domain
}

// foreignMiddlewares returns in added a middleware of another part of the swarm that the service named self begins to
// use, and in lost one that resolves for oldRoutes but not for newRoutes. Either may be "". Private definitions are no
// reason to refuse: otherwise any client could stop the deploy of a stack whose routers are created before its middlewares.
func (id *Identity) foreignMiddlewares(oldRoutes, newRoutes *route.Config, self string, all []swarm.Service) (added, lost string) {
	names, usedBefore := newRoutes.Undefined(), oldRoutes.Undefined()
	if len(names) == 0 {
		return "", ""
	}
	catalog, foreign := route.Catalog{}, map[*route.Config]bool{}
	for _, s := range slices.SortedStableFunc(slices.Values(all), func(a, b swarm.Service) int { return a.CreatedAt.Compare(b.CreatedAt) }) {
		if s.Spec.Name != self && route.Relevant(s.Spec.Labels) && !cluster.Job(&s.Spec) {
			c := route.Parse(s.Spec.Name, s.Spec.Labels)
			catalog.Add(c)
			foreign[c] = !id.Owns(s.Spec.Labels) && !c.Sharing.Shared
		}
	}
	for _, name := range names {
		_, oldErr := catalog.Resolve(oldRoutes, []string{name})
		_, newErr := catalog.Resolve(newRoutes, []string{name})
		e, unresolved := errors.AsType[*route.Unresolved](newErr)
		// The middleware is defined by a service that is not private, but this service cannot find it.
		hidden := unresolved && catalog.Find(newRoutes, e.Name) == nil && catalog.Sharable(e.Name)
		switch _, used := slices.BinarySearch(usedBefore, name); {
		case !used && foreign[catalog.Find(newRoutes, name)]:
			return name, lost
		case !used && hidden:
			return e.Name, lost
		case used && hidden && oldErr == nil:
			lost = e.Name
		}
	}
	return "", lost
}

// keepsMiddlewares reports whether spec defines the same middlewares as old, and uses no further ones of others.
func keepsMiddlewares(old, spec *swarm.ServiceSpec, oldRoutes, newRoutes *route.Config) bool {
	return maps.Equal(definitions(old), definitions(spec)) && len(namesBeyond(newRoutes.Undefined(), oldRoutes.Undefined())) == 0
}

// definitions returns the labels of a service that define middlewares.
func definitions(spec *swarm.ServiceSpec) map[string]string {
	subset := route.Labels(spec.Labels)
	maps.DeleteFunc(subset, func(name, _ string) bool {
		return !strings.HasPrefix(strings.ToLower(name), "traefik.http.middlewares.")
	})
	return subset
}

// checkHostOptions refuses new options of middlewares that name a file, or an address other than a service. Gateways call
// such an address from the network of each host, and a Traefik in their place reads the files.
func (id *Identity) checkHostOptions(old, spec *swarm.ServiceSpec) error {
	if id.Role == cluster.RoleAdmin {
		return nil
	}
	options := definitions(spec)
	for _, name := range slices.Sorted(maps.Keys(options)) {
		if value := options[name]; value != old.Labels[name] && route.ReachesHost(name, value) {
			return errs.Deniedf("%s may not use the label %s, which reaches a host: an admin can define the middleware and share it with "+
				"`skep service update --label-add %s=%s SERVICE`", id.Name, name, labels.Middlewares, labels.MiddlewaresShared)
		}
	}
	return nil
}
