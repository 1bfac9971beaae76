package plan

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// NoSite is the reason why a stack without a site does not serve an added host name.
const NoSite = "the stack has no site to which it could lead"

// Obstacle returns why a stack cannot have a host name, or "" if it can.
type Obstacle func(labels.HostPath) string

// Sites changes the host names of a stack's services. Plans use it for the specs of a content, and a change of the
// settings for those that run.
type Sites struct {
	services []*siteService
	// Skipped has the reason for each name that Serve has not given to a service.
	Skipped map[string]string
}

// siteService is a service with the entries of its label labels.HTTPHost, and its label labels.HTTPMainHost.
type siteService struct {
	spec   *swarm.ServiceSpec
	claims []labels.HostPath
	main   string
}

// NewSites returns the sites of some specs, which it never changes.
func NewSites(specs []*swarm.ServiceSpec) *Sites {
	s := &Sites{Skipped: map[string]string{}}
	for _, spec := range specs {
		s.services = append(s.services, &siteService{spec, ClaimsIn(spec), spec.Labels[labels.HTTPMainHost]})
	}

	return s
}

// ClaimsIn returns the entries of the label labels.HTTPHost of a spec.
func ClaimsIn(spec *swarm.ServiceSpec) []labels.HostPath {
	if spec.Labels[labels.HTTPHost] == "" {
		return nil
	}

	return slices.Clone(labels.Parse(spec.Labels).HTTPHost)
}

// RefTo returns a reference to the service with a spec.
func RefTo(spec *swarm.ServiceSpec) cluster.ServiceRef {
	return cluster.ServiceRef{Service: spec.Name, Site: cmp.Or(ClaimsIn(spec)...).String()}
}

func (s *siteService) hasHost(host string) bool {
	return slices.ContainsFunc(s.claims, func(c labels.HostPath) bool { return c.Host == host })
}

// firstHost returns the first name of which the service has all paths, or "".
func (s *siteService) firstHost() string {
	if at := slices.IndexFunc(s.claims, func(c labels.HostPath) bool { return c.Path == "" }); at >= 0 {
		return s.claims[at].Host
	}

	return ""
}

func (s *siteService) add(claim labels.HostPath) {
	if !slices.Contains(s.claims, claim) {
		s.claims = append(s.claims, claim)
	}
}

// first returns the first service for which fits holds, or nil.
func (s *Sites) first(fits func(*siteService) bool) *siteService {
	if at := slices.IndexFunc(s.services, fits); at >= 0 {
		return s.services[at]
	}

	return nil
}

// holder returns the service with an entry, or nil.
func (s *Sites) holder(claim labels.HostPath) *siteService {
	return s.first(func(x *siteService) bool { return slices.Contains(x.claims, claim) })
}

// find returns the service of a reference, or nil.
func (s *Sites) find(ref cluster.ServiceRef) *siteService {
	site, _ := labels.ParseHostPath(ref.Site) // no service has an invalid entry

	return cmp.Or(s.first(func(x *siteService) bool { return x.spec.Name == ref.Service }), s.holder(site))
}

// HasHost reports whether a service has a host name, or a path of it.
func (s *Sites) HasHost(host string) bool {
	return s.first(func(x *siteService) bool { return x.hasHost(host) }) != nil
}

// Has reports whether a service has an entry.
func (s *Sites) Has(claim labels.HostPath) bool { return s.holder(claim) != nil }

// Hosts returns the first host name of each site. If the stack's values choose one, it returns only that.
func (s *Sites) Hosts(record *cluster.Stack) (hosts []string) {
	own := record.Values.Site
	if own.HostName != "" && s.Has(labels.HostPath{Host: own.HostName}) {
		return []string{own.HostName}
	}

	for _, x := range s.services {
		host := x.firstHost()
		chosen := own.Service != "" && (x.spec.Name == own.Service || x.spec.Name == record.Name+"_"+own.Service)
		if host != "" && chosen {
			return []string{host}
		}

		if host != "" && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}

	return hosts
}

// OnlyHost returns the result of Hosts if that is one name, and otherwise "".
func (s *Sites) OnlyHost(record *cluster.Stack) string {
	if hosts := s.Hosts(record); len(hosts) == 1 {
		return hosts[0]
	}

	return ""
}

// Remove takes an entry from the service that has it.
func (s *Sites) Remove(claim labels.HostPath) {
	s.removeFunc(func(c labels.HostPath) bool { return c == claim })
}

// RemoveHost takes a host name with all its paths from the services.
func (s *Sites) RemoveHost(host string) {
	s.removeFunc(func(c labels.HostPath) bool { return c.Host == host })
}

func (s *Sites) removeFunc(drop func(labels.HostPath) bool) {
	for _, x := range s.services {
		hadMain := x.hasHost(x.main)
		x.claims = slices.DeleteFunc(x.claims, drop)

		if hadMain && !x.hasHost(x.main) {
			x.main = ""
		}
	}
}

// EndRedirects makes the services stop redirecting to a name.
func (s *Sites) EndRedirects(main string) {
	for _, x := range s.services {
		if x.main == main {
			x.main = ""
		}
	}
}

// Serve gives the services the stack's own name, its added names and its main name. It removes none.
func (s *Sites) Serve(record *cluster.Stack, obstacle Obstacle) {
	site := s.OnlyHost(record)
	if own := record.Values.Site.HostName; own != "" && !s.HasHost(own) {
		s.addAlias(own, site, obstacle)
	}

	for _, h := range record.Settings.HostNames {
		switch {
		case h.Service != "":
			s.addTo(s.find(h.ServiceRef), h.Name, obstacle)
		case h.Site != "" && s.HasHost(h.Site):
			s.addAlias(h.Name, h.Site, obstacle)
		default:
			s.addAlias(h.Name, site, obstacle)
		}
	}

	main := record.Settings.MainHostName
	for _, x := range s.services {
		if x.hasHost(main) {
			x.main = main
		}
	}
}

// addTo gives a service an entry, unless the stack has it. A service without a host name gets none, since it may lack
// the labels that protect it. x may be nil.
func (s *Sites) addTo(x *siteService, name string, obstacle Obstacle) {
	claim, err := labels.ParseHostPath(name)

	switch {
	case err != nil, s.Has(claim):
	case x == nil || x.spec.Labels[labels.HTTPHost] == "":
		s.Skipped[name] = "the stack lacks the site to which it was added"
	case obstacle(claim) != "":
		s.Skipped[name] = obstacle(claim)
	default:
		x.add(claim)
	}
}

// addAlias gives each service the paths at the host name alias that it has at the host name site, which may be empty.
func (s *Sites) addAlias(alias, site string, obstacle Obstacle) {
	whole := labels.HostPath{Host: alias}
	holder := s.holder(whole)

	switch {
	case holder != nil && !holder.hasHost(site): // the files have given it to another site
		return
	case site == "":
		s.Skipped[alias] = NoSite
		return
	case holder == nil && obstacle(whole) != "":
		s.Skipped[alias] = obstacle(whole)
		return
	}

	for _, x := range s.services {
		for _, c := range x.claims {
			if c.Host != site {
				continue
			}

			// While a service is renamed, two have the site, and so both get the alias.
			claim := labels.HostPath{Host: alias, Path: c.Path}
			if other := s.holder(claim); other != nil && slices.Contains(other.claims, c) || other == nil && obstacle(claim) == "" {
				x.add(claim)
			}
		}
	}
}

// Spec returns the spec at an index with its present host names. That is the given one if they have not changed.
func (s *Sites) Spec(i int) *swarm.ServiceSpec {
	x := s.services[i]
	if slices.Equal(x.claims, ClaimsIn(x.spec)) && x.main == x.spec.Labels[labels.HTTPMainHost] {
		return x.spec
	}

	var names []string
	for _, c := range x.claims {
		names = append(names, c.String())
	}

	spec := *x.spec
	spec.Labels = maps.Clone(spec.Labels)
	for label, value := range map[string]string{labels.HTTPHost: strings.Join(names, ","), labels.HTTPMainHost: x.main} {
		spec.Labels[label] = value
		if value == "" {
			delete(spec.Labels, label)
		}
	}

	return &spec
}
