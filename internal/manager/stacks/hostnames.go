package stacks

import (
	"cmp"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// hostNameObstacle returns why a client cannot give a stack a host name. rights is nil for all rights. The reasons name no
// other stack, since the client may be limited.
func hostNameObstacle(v store.View, s *cluster.Stack, rights *cluster.ClientRights) plan.Obstacle {
	// isOwn has the entries of all services, and says whether only the client's services of the stack have one.
	isOwn := sync.OnceValue(func() map[labels.HostPath]bool {
		all := map[labels.HostPath]bool{}
		for _, service := range v.Services() {
			own := service.Spec.Labels[cluster.LabelStack] == s.Name && rights.Owns(service.Spec.Labels)
			latest, _ := service.Written()

			for _, claim := range append(plan.ClaimsIn(service.Spec), plan.ClaimsIn(latest)...) {
				ownSoFar, seen := all[claim]
				all[claim] = own && (ownSoFar || !seen)
			}
		}

		return all
	})
	routed := sync.OnceValue(func() map[string]bool { return foreignHosts(v, s) })
	seals := sync.OnceValue(v.Seals)
	dashboard := sync.OnceValue(func() []string { return gateways.DashboardNames(v) })

	return func(claim labels.HostPath) string {
		own, taken := isOwn()[claim]

		switch {
		case own:
			return ""
		case s.Seal != nil && !s.Seal.HasHostName(claim.Host):
			return "the stack's seal does not have it. An admin adds it with: skep stack seal " + s.Name + " --host-name " + claim.Host
		case !rights.HasStack(s.Name), rights != nil && len(rights.HostNames) > 0 && !cluster.CoversHostName(rights.HostNames, claim.Host):
			return "it is not among the host names of your access"
		case taken, routed()[claim.Host]:
			return "another service has it"
		case slices.Contains(dashboard(), claim.Host):
			return "the dashboard has it"
		}

		for stack, seal := range seals() {
			if stack != s.Name && seal.HasHostName(claim.Host) && !store.Stacks.Get(v, stack).IsRemoved() {
				return "the seal of another stack has it"
			}
		}

		return ""
	}
}

// foreignHosts returns the host names that routers of Traefik outside of a stack name. For a stack that was removed, it adds
// those of which another service has only a path.
func foreignHosts(v store.View, s *cluster.Stack) map[string]bool {
	all := map[string]bool{}
	for _, service := range v.Services() {
		if service.Spec.Labels[cluster.LabelStack] == s.Name || !route.Meant(service.Spec.Labels) {
			continue
		}

		for _, r := range route.Parse(service.Spec.Name, service.Spec.Labels).Routers {
			hosts, _ := r.Rule.Hosts()
			for _, host := range hosts {
				all[host] = all[host] || r.Claim.Host == "" || s.IsRemoved()
			}
		}
	}

	return all
}

// nextOwnName returns the first added name of the site at a stack's own name that is still free, or "". It takes the place
// of an own name that is lost.
func nextOwnName(v store.View, s *cluster.Stack) string {
	obstacle := hostNameObstacle(v, s, nil)
	for _, h := range s.Settings.HostNames {
		ofSite := h.Site == s.Values.Site.HostName || h.ServiceRef == cluster.ServiceRef{}
		if ofSite && labels.ValidSiteHost(h.Name) && obstacle(labels.HostPath{Host: h.Name}) == "" {
			return h.Name
		}
	}

	return ""
}

// hostNameEdit is a change of the host names in the record of a stack, and of those of its services.
type hostNameEdit struct {
	record   *cluster.Stack
	obstacle plan.Obstacle
	services []*cluster.Service
	// files has the sites of the live content, and sites those of services.
	files, sites *plan.Sites

	// removals are what the services lose.
	removals []func(*plan.Sites)
}

func (a *API) newHostNameEdit(v store.View, record *cluster.Stack, rights *cluster.ClientRights) *hostNameEdit {
	e := &hostNameEdit{record: record, obstacle: hostNameObstacle(v, record, rights)}
	e.services = store.OwnServices(v, record.Name, rights)
	e.sites = e.sitesOf(func(s *cluster.Service) *swarm.ServiceSpec { return s.Spec })

	var deployed []*swarm.ServiceSpec
	for _, s := range e.services {
		if service := a.Revisions.DeployedService(v, record, s.Spec.Name); service != nil {
			deployed = append(deployed, &service.Spec)
		}
	}
	e.files = plan.NewSites(deployed)

	return e
}

// sitesOf returns the sites of the specs that pick chooses. If it returns nil for a service, the present spec counts.
func (e *hostNameEdit) sitesOf(pick func(*cluster.Service) *swarm.ServiceSpec) *plan.Sites {
	var specs []*swarm.ServiceSpec
	for _, s := range e.services {
		specs = append(specs, cmp.Or(pick(s), s.Spec))
	}

	return plan.NewSites(specs)
}

// apply changes the record.
func (e *hostNameEdit) apply(c skepapi.SettingsChange) error {
	if len(c.AddHostNames)+len(c.RemoveHostNames) > 2*cluster.MaxAddedHostNames {
		return errTooManyNames
	}

	for _, name := range c.RemoveHostNames {
		if err := e.remove(name); err != nil {
			return err
		}
	}

	for _, name := range c.AddHostNames {
		if err := e.add(name); err != nil {
			return err
		}
	}
	if len(c.AddHostNames) > 0 && len(e.record.Settings.HostNames) > cluster.MaxAddedHostNames {
		return errTooManyNames
	}

	if c.MainHostName != nil {
		return e.setMain(*c.MainHostName)
	}

	return nil
}

var errTooManyNames = errs.Invalidf("a stack can have %d host names beyond those of its files", cluster.MaxAddedHostNames)

// parseHost returns a host name without a path in its canonical form.
func parseHost(name string) (string, error) {
	claim, err := labels.ParseHostPath(name)
	if err != nil {
		return "", errs.Invalidf("invalid host name %.255q: %.400v", name, err)
	}
	if claim.Path != "" {
		return "", errs.Invalidf("a host name of a stack has no path. Give %.255s to a service with 'skep service update --http-host-add'", claim)
	}

	return claim.Host, nil
}

func (e *hostNameEdit) add(name string) error {
	host, err := parseHost(name)
	if err != nil {
		return err
	}

	settings, claim := &e.record.Settings, labels.HostPath{Host: host}
	switch {
	case settings.HasHostName(host):
		return nil
	case e.obstacle(claim) != "":
		return errs.Invalidf("the stack %s cannot have the host name %s, since %s", e.record.Name, host, e.obstacle(claim))
	}

	sites := e.sites.Hosts(e.record)
	if len(sites) > 1 {
		return errs.Invalidf("the stack %s has several sites, such as %s and %s. Choose one with: skep service update --http-host-add %s SERVICE",
			e.record.Name, sites[0], sites[1], host)
	}

	site := cmp.Or(sites...)
	if service := e.guardedByRouter(site); service != "" {
		return errs.Invalidf("service %s has a router of Traefik with middlewares for %s, which %s would bypass. Add the name in its files",
			service, site, host)
	}

	settings.HostNames = append(slices.Clip(settings.HostNames), cluster.AddedHostName{Name: host, ServiceRef: cluster.ServiceRef{Site: site}})

	return nil
}

// guardedByRouter returns a service at a host name whose router of Traefik runs middlewares there, or "".
func (e *hostNameEdit) guardedByRouter(host string) string {
	for _, s := range e.services {
		others := route.Labels(s.Spec.Labels)
		delete(others, labels.HTTPHost)

		for _, r := range route.Parse(s.Spec.Name, others).Routers {
			if hosts, _ := r.Rule.Hosts(); len(r.Middlewares) > 0 && slices.Contains(hosts, host) && s.Spec.Labels[labels.HTTPHost] != "" {
				return s.Spec.Name
			}
		}
	}

	return ""
}

func (e *hostNameEdit) remove(name string) error {
	claim, err := labels.ParseHostPath(name)
	if err != nil {
		return errs.Invalidf("invalid host name %.255q: %.400v", name, err)
	}

	settings := &e.record.Settings
	added, isOwn := settings.HasHostName(claim.String()), claim.String() == e.record.Values.Site.HostName
	settings.RemoveHostName(claim.String())

	switch {
	case isOwn && !added:
		return errs.Invalidf("%s is the stack's own host name: replace it with 'skep stack set %s --host-name NAME'", claim, e.record.Name)
	case isOwn, added && e.inFiles(claim):
		return nil
	case e.inFiles(claim):
		return errs.Invalidf("the host name %s is in the files of the stack %s: remove it there, and deploy", claim, e.record.Name)
	case !added && !e.sites.Has(claim):
		return errs.NotFoundf("the stack %s has no host name %s", e.record.Name, claim)
	}

	e.withdraw(claim)
	if settings.MainHostName == claim.String() {
		settings.MainHostName = ""
	}

	return nil
}

// inFiles reports whether the next deploy of the live content would have an entry.
func (e *hostNameEdit) inFiles(claim labels.HostPath) bool {
	own := e.record.Values.Site.HostName
	replaced := own != "" && !e.files.HasHost(own) && e.files.OnlyHost(e.record) == claim.Host

	return e.files.Has(claim) && !replaced
}

// withdraw takes an entry from the services. One without a path takes the paths along that only followed it.
func (e *hostNameEdit) withdraw(claim labels.HostPath) {
	whole := claim.Path == "" && (!e.files.HasHost(claim.Host) || e.files.Has(claim))

	e.removals = append(e.removals, func(s *plan.Sites) {
		if whole {
			s.RemoveHost(claim.Host)
		} else {
			s.Remove(claim)
		}
	})
}

func (e *hostNameEdit) setMain(name string) (err error) {
	settings := &e.record.Settings
	former := settings.MainHostName
	e.removals = append(e.removals, func(s *plan.Sites) { s.EndRedirects(former) })

	if name == "" {
		settings.MainHostName = ""
		return nil
	}
	if settings.MainHostName, err = parseHost(name); err != nil {
		return err
	}

	main := settings.MainHostName
	known := settings.HasHostName(main) || main == e.record.Values.Site.HostName
	served := e.edited(e.sitesOf(func(s *cluster.Service) *swarm.ServiceSpec { return s.Spec })).HasHost(main)
	if !known && !served && len(e.services) > 0 {
		return errs.Invalidf("the stack %s has no host name %s in its settings or in the label %s: add it with --host-name-add",
			e.record.Name, main, labels.HTTPHost)
	}

	return nil
}

// edited changes sites so that they fit the record, and returns them.
func (e *hostNameEdit) edited(sites *plan.Sites) *plan.Sites {
	sites.Serve(e.record, e.obstacle) // first, since a name that goes may be the only one by which the site is found
	for _, remove := range e.removals {
		remove(sites)
	}
	sites.Serve(e.record, e.obstacle)

	return sites
}

// changes returns the writes of the services. They change the previous spec and one that waits for its hook as well. So
// they are no update of their own, and no rollback takes them back.
func (e *hostNameEdit) changes() (changes []store.Change) {
	current := e.edited(e.sites)
	previous := e.edited(e.sitesOf(func(s *cluster.Service) *swarm.ServiceSpec { return s.Previous }))
	waiting := e.edited(e.sitesOf(func(s *cluster.Service) *swarm.ServiceSpec { return cmp.Or(s.Hook, &cluster.Hook{}).Next }))

	for i, old := range e.services {
		next := *old
		next.Spec = current.Spec(i)
		if old.Previous != nil {
			next.Previous = previous.Spec(i)
		}
		if old.Hook.Before() && waiting.Spec(i) != old.Hook.Next {
			next.Hook = new(*old.Hook)
			next.Hook.Next = waiting.Spec(i)
		}

		if next.Spec != old.Spec || next.Previous != old.Previous || next.Hook != old.Hook {
			changes = append(changes, store.Services.Update(&next))
		}
	}

	return changes
}
