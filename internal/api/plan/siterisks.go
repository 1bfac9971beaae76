package plan

import (
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// maxOpenings is the number of sites that the risks of a plan name for one service.
const maxOpenings = 10

// checkSites adds the risks of the sites that the plan opens or removes.
func (f *riskFinder) checkSites(have *State) {
	writes, reroutes := map[string]*swarm.ServiceSpec{}, false
	for _, s := range f.plan.Steps {
		switch {
		case s.WritesService():
			writes[s.Name] = &s.Service.Spec
		case s.Kind == skepapi.KindService && s.Verb == skepapi.Remove:
			writes[s.Name] = nil
		default:
			continue
		}

		reroutes = reroutes || changesRoutes(have.Service(s.Name), writes[s.Name])
	}
	if !reroutes {
		return
	}

	before, after := have.RoutesAfter(nil), have.RoutesAfter(writes)
	f.checkOpenings(have, route.Openings(before, after))
	for _, live := range have.Specs() {
		if routes := before[live.Name]; routes != nil && writes[live.Name] != nil {
			f.checkBypass(routes, live, writes[live.Name])
		}
	}
	f.checkHostNames(have, before, after)
}

// changesRoutes reports whether a write may change how visitors reach a service. live and next may be nil.
func changesRoutes(live *swarm.Service, next *swarm.ServiceSpec) bool {
	switch {
	case live == nil:
		return route.Meant(next.Labels)
	case next == nil:
		return route.Meant(live.Spec.Labels)
	}

	sameLabels := maps.Equal(route.Labels(live.Spec.Labels), route.Labels(next.Labels))
	sameAddresses := live.Spec.Labels[labels.PublishAddress] == next.Labels[labels.PublishAddress]
	sameSharing := live.Spec.Labels[labels.Middlewares] == next.Labels[labels.Middlewares]
	samePorts := sameAddresses && reflect.DeepEqual(portsOf(&live.Spec), portsOf(next))

	return !sameLabels || !sameSharing || !samePorts
}

func portsOf(spec *swarm.ServiceSpec) []swarm.PortConfig {
	if spec.EndpointSpec == nil || len(spec.EndpointSpec.Ports) == 0 {
		return nil
	}

	return spec.EndpointSpec.Ports
}

// checkOpenings adds a risk for each kind of protection that a site loses. The sites of other stacks count too, since
// they may use a middleware of this one, but their names are not for every client.
func (f *riskFinder) checkOpenings(have *State, all []route.Opening) {
	named := map[string]int{}

	for _, o := range all {
		service, site := o.Service, o.Site
		named[service]++

		switch {
		case have.Service(service) == nil:
			service, site = "", "a site of another stack"
		case named[service] > maxOpenings:
			site = "more of its sites"
		}

		f.addOpening(o.Lost, service, site)
	}
}

// checkBypass adds a risk if a service with protected routes would publish the port behind them.
func (f *riskFinder) checkBypass(routes *route.Service, live, next *swarm.ServiceSpec) {
	for _, u := range routes.Upstreams {
		if port := uint32(u.Port); revision.IsPublic(next, port) && !revision.IsPublic(live, port) {
			f.addOpening(routes.Protection(), live.Name, fmt.Sprintf("its published port %d", port))
		}
	}
}

func (f *riskFinder) addOpening(lost route.Protection, service, site string) {
	subject := service + " " + site

	if lost&route.ByLogin != 0 {
		f.addRisk(cluster.LoginRemoved, subject, service, site+" would admit visitors without a login or password", "")
	}
	if lost&route.ByAddress != 0 {
		f.addRisk(cluster.AllowListRemoved, subject, service, site+" would admit visitors from all addresses", "")
	}
}

// checkHostNames adds a risk for each host name of a visited service that no service has afterwards.
func (f *riskFinder) checkHostNames(have *State, before, after map[string]*route.Service) {
	stays := map[string]bool{}
	for _, routes := range after {
		for _, host := range hostsOf(routes) {
			stays[host] = true
		}
	}

	for _, name := range slices.Concat(have.Visited, have.Uncounted) {
		visitors := "it has visitors"
		if slices.Contains(have.Uncounted, name) {
			visitors = "it may have visitors"
		}

		for _, host := range hostsOf(before[name]) {
			if !stays[host] {
				text := visitors + ", and its host name " + host + " goes away"
				f.addRisk(cluster.HostNameRemoved, host, name, text, "")
			}
		}
	}
}

// hostsOf returns the host names of some routes, which may be nil. A regular expression stands as ~EXPRESSION.
func hostsOf(s *route.Service) (all []string) {
	if s == nil {
		return nil
	}

	for _, r := range s.Routes {
		if r.OnlyClaimed {
			continue
		}

		hosts, _ := r.Rule.Hosts()
		all = append(all, hosts...)
		for _, pattern := range r.Rule.Patterns() {
			all = append(all, "~"+pattern.String())
		}
	}
	slices.Sort(all)

	return slices.Compact(all)
}

// keepProtection returns the service of an automatic rollback with the login and the allow list that it had before the
// failed revision, if the older files lack them. They were added by hand, and nobody can be asked.
func keepProtection(p *Plan, want *compose.Service, live *swarm.Service) *compose.Service {
	for _, label := range []string{labels.HTTPLogin, labels.HTTPSources} {
		value := live.Spec.Labels[label]
		hadIt := value != "" && (live.PreviousSpec == nil || live.PreviousSpec.Labels[label] != "")
		if !hadIt || want.Spec.Labels[label] != "" || !route.Wanted(want.Spec.Labels) {
			continue
		}

		want = withLabel(want, label, value)
		p.Exceptions = append(p.Exceptions,
			fmt.Sprintf("service %s keeps its label %s, which revision %d lacks", want.Spec.Name, label, p.BackTo))
	}

	return want
}
