package stackcopy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Side is one of the two stacks of a promotion.
type Side struct {
	Name   string
	Values cluster.StackValues
	// Content is that of the live revision. It is nil if the stack has none.
	Content *revision.Content
}

func (s Side) stack() *compose.Stack {
	return cmp.Or(s.Content, &revision.Content{Stack: &compose.Stack{}}).Stack
}

func (s Side) texts() []compose.Text { return cmp.Or(s.Content, &revision.Content{}).Texts }

// Promotion makes the live content of one stack that of another. The code is that of From. The values, host names,
// published ports and the schedule of backups stay those of To.
type Promotion struct {
	From, To Side
	// Have is the state of To.
	Have *revision.State

	stack    *compose.Stack
	warnings []string
}

// Apply fits stack, a renamed clone of the stack of From, to To. It returns warnings, or why To cannot run it.
func (p *Promotion) Apply(stack *compose.Stack) (warnings []string, _ error) {
	p.stack = stack
	if err := cmp.Or(p.checkFiles(), p.checkFixed(), p.checkEnvFiles()); err != nil {
		return nil, err
	}
	if err := p.replaceUnstored(); err != nil {
		return nil, err
	}
	p.warnOfUninherited()

	for i := range stack.Services {
		s := &stack.Services[i]
		present := p.To.Content.Service(s.Spec.Name)

		p.keepHostNames(s, present)
		p.keepPorts(s, present)
		p.keepDatabase(s)
		p.setBackups(s)
	}

	return p.warnings, nil
}

func (p *Promotion) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(p.warnings, text) {
		p.warnings = append(p.warnings, text)
	}
}

// checkFiles returns an error if the stacks were deployed from different files, as with an override file for each.
func (p *Promotion) checkFiles() error {
	names := func(s Side) (all []string) {
		for _, t := range s.texts() {
			all = append(all, t.Name)
		}
		return all
	}

	from, to := names(p.From), names(p.To)
	if len(from) == 0 || len(to) == 0 || slices.Equal(from, to) || slices.Contains(slices.Concat(from, to), "-") {
		return nil
	}

	return errs.Conflictf("nothing was changed, because %s was deployed from %s, and %s from %s. A promotion would give both the "+
		"same files: put what differs into variables, store those with 'skep stack set', and deploy both once",
		p.From.Name, strings.Join(from, ", "), p.To.Name, strings.Join(to, ", "))
}

// namesHosts reports whether a label has host names, or says how they get their certificates.
func namesHosts(label string) bool {
	lower := strings.ToLower(label)
	isOfRouter := strings.HasPrefix(lower, "traefik.") && (strings.HasSuffix(lower, ".rule") || strings.Contains(lower, ".tls.domains"))

	return isOfRouter || label == labels.HTTPHost || label == labels.HTTPMainHost || label == labels.HTTPTLS
}

// keepHostNames gives a service the host names that it has in To, unless they come from variables. present may be nil.
func (p *Promotion) keepHostNames(s, present *compose.Service) {
	own, former := s.Spec.Labels, cmp.Or(present, &compose.Service{}).Spec.Labels
	fromHost, toHost := p.From.Values.Site.HostName, p.To.Values.Site.HostName
	hadSite, hasTemplate := route.Meant(own), false

	for _, label := range slices.Sorted(maps.Keys(own)) {
		switch value := own[label]; {
		case !namesHosts(label):
		case references.Has(value):
			hasTemplate = true
		case former[label] != "":
			own[label] = former[label]
		case label == labels.HTTPTLS && present == nil:
		case value == fromHost && toHost != "" && !p.hasSiteService():
			own[label] = toHost
		default:
			delete(own, label)
		}
	}

	for label, value := range former { // To has a site where From has none
		if own[label] == "" && (namesHosts(label) && !hasTemplate || label == labels.HTTPPort) {
			own[label] = value
		}
	}

	hasRule := slices.ContainsFunc(slices.Collect(maps.Keys(own)), func(label string) bool { return namesHosts(label) && label != labels.HTTPTLS })
	if hadSite && !hasRule {
		routes := route.Labels(own)
		maps.DeleteFunc(own, func(label, _ string) bool {
			_, isRoute := routes[label]
			return isRoute
		})

		if present == nil {
			p.warn("service %s gets no host name, since those in %s are not for %s. Add one with 'skep stack set %[3]s --host-name-add'",
				s.Name, p.From.Name, p.To.Name)
		}
	}
}

// hasSiteService reports whether the promoted stack has the service that serves the host name of To.
func (p *Promotion) hasSiteService() bool {
	return slices.ContainsFunc(p.To.stack().Services, func(s compose.Service) bool {
		stays := slices.ContainsFunc(p.stack.Services, func(next compose.Service) bool { return next.Name == s.Name })
		return stays && s.Spec.Labels[labels.HTTPHost] == p.To.Values.Site.HostName
	})
}

// keepPorts gives a service the published ports that it has in To, since two stacks cannot have the same. present may be nil.
func (p *Promotion) keepPorts(s, present *compose.Service) {
	former := cmp.Or(present, &compose.Service{}).Spec
	ports := cmp.Or(former.EndpointSpec, &swarm.EndpointSpec{}).Ports
	endpoint := cmp.Or(s.Spec.EndpointSpec, &swarm.EndpointSpec{})

	for _, port := range endpoint.Ports {
		if !slices.ContainsFunc(ports, func(x swarm.PortConfig) bool { return x.TargetPort == port.TargetPort }) && !route.Meant(former.Labels) {
			p.warn("service %s does not publish its port %d, as it does in %s: a promotion opens no port", s.Name, port.TargetPort, p.From.Name)
		}
	}
	if len(endpoint.Ports)+len(ports) == 0 {
		return
	}

	endpoint.Ports, s.Spec.EndpointSpec = slices.Clone(ports), endpoint
	isOfPorts := func(label, _ string) bool { return strings.HasPrefix(label, "skep.publish.") }
	maps.DeleteFunc(s.Spec.Labels, isOfPorts)
	for label, value := range former.Labels {
		if isOfPorts(label, value) {
			s.Spec.Labels[label] = value
		}
	}
}

// keepDatabase leaves a database on its digest while the files name the same image, as a deploy does.
func (p *Promotion) keepDatabase(s *compose.Service) {
	live := p.Have.Service(s.Spec.Name)
	if live == nil || s.Built || !p.Have.IsDatabase(s) || live.Spec.Labels[compose.LabelImage] != s.Spec.Labels[compose.LabelImage] {
		return
	}

	c, image := s.Spec.TaskTemplate.ContainerSpec, live.Spec.TaskTemplate.ContainerSpec.Image
	if c.Image != image {
		p.warn("the database %s keeps its build of %s, and %s has another", s.Name, s.Spec.Labels[compose.LabelImage], p.From.Name)
	}

	c.Image = image
	if placement := s.Spec.TaskTemplate.Placement; placement != nil {
		placement.Platforms = cmp.Or(live.Spec.TaskTemplate.Placement, &swarm.Placement{}).Platforms
	}
}

// setBackups replaces the schedule that From has stored with that of To.
func (p *Promotion) setBackups(s *compose.Service) {
	own := s.Spec.Labels
	if own[labels.Backup] == p.From.Values.Backup {
		delete(own, labels.Backup)
	}

	if schedule := p.To.Values.Backup; schedule != "" && own[labels.Backup] == "" && cluster.WritesToVolume(&s.Spec) {
		own[labels.Backup] = schedule
	}
}
