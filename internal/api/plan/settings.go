package plan

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// maxSkipped is the number of skipped host names of which a plan warns one by one.
const maxSkipped = 10

// applySettings gives p.Stack the settings of the stack's record, and warns of those that do not take effect.
func (p *Plan) applySettings() {
	if p.Cause == cluster.ByRestart || p.Edit != nil { // these write the specs that run
		return
	}

	// An undo keeps the former name of the stack, since the new one may be what has failed.
	s := newSettings(p, p.Stack, p.Cause == cluster.ByAutoRollback)
	p.Stack, p.Exceptions = s.stack, append(p.Exceptions, s.warnings...)
}

// settings is a copy of a stack while it gets the settings of its record.
type settings struct {
	stack    *compose.Stack
	warnings []string

	have     *State
	obstacle Obstacle
}

// newSettings returns a stack with the settings of the record. If the stack's own name has changed since its files were
// read, keepFormer adds the new name to the former one, which it otherwise replaces.
func newSettings(p *Plan, stack *compose.Stack, keepFormer bool) *settings {
	s := &settings{stack: stack, have: p.have}
	record := p.have.Record
	if record == nil || record.Settings.IsZero() && record.Values.Site.HostName == "" {
		return s
	}

	s.stack = new(*stack)
	s.stack.Services = slices.Clone(stack.Services)
	s.obstacle = obstacleFor(p, stack)

	s.setReplicas()
	s.keepPaths()
	s.setHostNames(keepFormer)

	return s
}

// obstacleFor returns State.Obstacle with the host names of the services that stay beside those of a stack.
func obstacleFor(p *Plan, stack *compose.Stack) Obstacle {
	holders := map[labels.HostPath]string{}
	for _, live := range p.have.Services {
		listed := slices.ContainsFunc(stack.Services, func(s compose.Service) bool { return s.Spec.Name == live.Spec.Name })
		if listed || p.Content.Service(live.Spec.Name) != nil || p.whyStays(live, p.have) == "" {
			continue
		}

		for _, claim := range ClaimsIn(&live.Spec) {
			holders[claim] = live.Spec.Name
		}
	}

	return func(claim labels.HostPath) string {
		switch {
		case holders[claim] != "":
			return "the service " + holders[claim] + " has it"
		case p.have.Obstacle != nil:
			return p.have.Obstacle(claim)
		}

		return ""
	}
}

func (s *settings) sites() *Sites {
	var specs []*swarm.ServiceSpec
	for i := range s.stack.Services {
		specs = append(specs, &s.stack.Services[i].Spec)
	}

	return NewSites(specs)
}

// Scalable reports whether the number of a service's replicas is a setting. It is not if the files name one, or if a
// label has the swarm choose it.
func Scalable(s *compose.Service) bool {
	r := s.Spec.Mode.Replicated
	isDefault := r != nil && (r.Replicas == nil || *r.Replicas == s.DefaultReplicas())
	named := s.NamesReplicas || !isDefault // only the files give another number
	_, isCronjob := labels.ParseCronjob(s.Spec.Labels)
	automatic := isCronjob || s.Spec.Labels[labels.Scale] != "" || s.Spec.Labels[labels.Schedule] != ""

	return !named && !automatic
}

// setReplicas gives services the numbers to which they were scaled. Zero only keeps a stopped service from starting, so
// a stack that was removed comes back running.
func (s *settings) setReplicas() {
	sites, stopped := s.sites(), map[string]bool{}

	for _, stored := range s.have.Record.Settings.Replicas {
		at := slices.Index(sites.services, sites.find(stored.ServiceRef))
		if at < 0 || !Scalable(&s.stack.Services[at]) {
			continue
		}

		service := &s.stack.Services[at]
		if stored.Replicas == 0 && !isStopped(s.have.Service(service.Spec.Name)) {
			continue
		}

		service.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &stored.Replicas}
		if stored.Replicas == 0 {
			stopped[service.Name] = true
			s.warn("service %s stays stopped, since it was scaled to 0. Start it with: skep service scale %[1]s=1", service.Spec.Name)
		}
	}

	for i, service := range s.stack.Services {
		if len(stopped) > 0 {
			s.stack.Services[i].After = slices.DeleteFunc(slices.Clone(service.After), func(a compose.After) bool { return stopped[a.Service] })
		}
	}
}

// isStopped reports whether a service has zero replicas. live may be nil.
func isStopped(live *swarm.Service) bool {
	if live == nil || live.Spec.Mode.Replicated == nil {
		return false
	}

	replicas := live.Spec.Mode.Replicated.Replicas
	return replicas != nil && *replicas == 0
}

func (s *settings) setHostNames(keepFormer bool) {
	sites := s.sitesWithRoutes()
	record := s.located(sites)

	own, former := labels.HostPath{Host: record.Values.Site.HostName}, sites.OnlyHost(record)
	replaces := own.Host != "" && former != "" && !sites.HasHost(own.Host)
	sites.Serve(record, s.obstacle)

	stays := keepFormer && s.obstacle(labels.HostPath{Host: former}) == "" || record.Settings.HasHostName(former)
	if replaces && !stays && sites.Has(own) {
		sites.RemoveHost(former)
	}

	if own.Host != "" && sites.Skipped[own.Host] == NoSite { // the translation has judged the files, which may use Traefik's labels
		delete(sites.Skipped, own.Host)
	}

	for i := range s.stack.Services {
		s.stack.Services[i].Spec = s.fitLabels(sites.Spec(i), &s.stack.Services[i].Spec)
	}

	s.warnOfSkipped(sites)
}

// located returns a copy of the record in which each added name that has lost its site, or never had one, has that of
// the service which serves it now.
func (s *settings) located(sites *Sites) *cluster.Stack {
	siteOf := map[string]string{}
	for _, live := range s.have.Services {
		if x := sites.find(RefTo(&live.Spec)); x != nil {
			for _, claim := range ClaimsIn(&live.Spec) {
				siteOf[claim.String()] = x.firstHost()
			}
		}
	}

	record := *s.have.Record
	record.Settings.HostNames = slices.Clone(record.Settings.HostNames)
	for i, h := range record.Settings.HostNames {
		if h.Service == "" && !sites.HasHost(h.Site) {
			record.Settings.HostNames[i].Site = siteOf[h.Name]
		}
	}

	return &record
}

// sitesWithRoutes returns the sites of the stack. A service that has only added names keeps the labels of the gateway
// that it runs with, since its files have neither its port nor its login.
func (s *settings) sitesWithRoutes() *Sites {
	added := map[string]bool{}
	for _, h := range s.have.Record.Settings.HostNames {
		added[h.Service] = true
	}

	var bare []int
	for i := range s.stack.Services {
		spec := &s.stack.Services[i].Spec
		live := s.have.Service(spec.Name)
		if live == nil || !added[spec.Name] || spec.Labels[labels.HTTPHost] != "" || compose.Job(spec) {
			continue
		}

		all := maps.Clone(live.Spec.Labels)
		maps.DeleteFunc(all, func(label, _ string) bool { return !strings.HasPrefix(label, labels.HTTPPrefix) })
		maps.Copy(all, spec.Labels)
		spec.Labels, bare = all, append(bare, i)
	}

	sites := s.sites()
	for _, i := range bare {
		sites.services[i].claims, sites.services[i].main = nil, ""
	}

	return sites
}

// fitLabels returns a spec whose host names have changed from those of before. If they are those that the service has,
// they keep their order. If none is left, the labels that need one go too.
func (s *settings) fitLabels(spec, before *swarm.ServiceSpec) swarm.ServiceSpec {
	out := *spec
	out.Labels = maps.Clone(spec.Labels)

	lostAll := before.Labels[labels.HTTPHost] != "" && spec.Labels[labels.HTTPHost] == ""
	if lostAll && len(route.Parse(spec.Name, spec.Labels).Routers) == 0 {
		maps.DeleteFunc(out.Labels, func(label, _ string) bool {
			return strings.HasPrefix(label, labels.HTTPPrefix) && label != labels.HTTPPort
		})
	}

	live := s.have.Service(spec.Name)
	if live != nil && spec != before && !lostAll && sameClaims(ClaimsIn(&live.Spec), ClaimsIn(spec)) {
		out.Labels[labels.HTTPHost] = live.Spec.Labels[labels.HTTPHost]
	}

	return out
}

// sameClaims reports whether two lists that are not empty have the same entries.
func sameClaims(a, b []labels.HostPath) bool {
	set := func(claims []labels.HostPath) map[labels.HostPath]bool {
		all := map[labels.HostPath]bool{}
		for _, c := range claims {
			all[c] = true
		}
		return all
	}

	return len(a) > 0 && maps.Equal(set(a), set(b))
}

func (s *settings) warnOfSkipped(sites *Sites) {
	names := slices.Sorted(maps.Keys(sites.Skipped))
	for _, name := range names[:min(len(names), maxSkipped)] {
		s.warn("the host name %s is not served, since %s", name, sites.Skipped[name])
	}

	if more := len(names) - maxSkipped; more > 0 {
		s.warn("%d more host names are not served: 'skep stack set %s' lists them", more, s.stack.Name)
	}

	if main := s.have.Record.Settings.MainHostName; main != "" && !sites.HasHost(main) {
		s.warn("no name redirects to the main host name %s, since the stack does not serve it", main)
	}
}

func (s *settings) warn(format string, args ...any) {
	s.warnings = append(s.warnings, fmt.Sprintf(format, args...))
}
