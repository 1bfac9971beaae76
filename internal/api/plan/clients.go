package plan

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// interruption returns the warning of a step that removes a service, or "". successors are those of successorsOf.
func (p *Plan) interruption(removal Step, old *swarm.ServiceSpec, successors []string) string {
	if len(removal.successors) > 0 && len(sitesOf(old)) > 0 {
		return "it stops before " + strings.Join(successors, " and ") + " can be checked, since they cannot share " +
			"a port, an address or a volume. So its site is interrupted, and a broken version would get visitors"
	}

	var texts, cutOff, stranded []string
	for _, s := range p.Stack.Services {
		if slices.Contains(successors, s.Spec.Name) && overlap(volumeNames(&s.Spec), volumeNames(old)) {
			texts = append(texts, "it stops before "+s.Spec.Name+" takes over its volume, so neither serves for a while")
		}

		switch live := p.have.Service(s.Spec.Name); {
		case p.namesHost(&s.Spec, old.Name) && !p.hasAlias(old.Name):
			stranded = append(stranded, s.Spec.Name)
		case live != nil && !removal.late && p.reaches(&live.Spec, old.Name):
			cutOff = append(cutOff, s.Spec.Name)
		}
	}

	if len(cutOff) > 0 {
		texts = append(texts, "the running tasks of "+strings.Join(cutOff, " and ")+" cannot reach it from then on, and may fail")
	}
	if len(stranded) > 0 {
		texts = append(texts, strings.Join(stranded, " and ")+" will still name it as a host, and cannot reach it any more")
	}

	return strings.Join(texts, "; ")
}

func volumeNames(spec *swarm.ServiceSpec) (names []string) {
	for _, m := range cluster.NamedVolumes(spec) {
		names = append(names, m.Source)
	}

	return names
}

// restartForRestore turns a step that keeps a site, or a client of the data that is restored, into one that replaces its
// tasks. The service is then stopped during the restore, in which it could only fail. live may be nil.
func (p *Plan) restartForRestore(s *Step, live *swarm.Service) {
	if !p.Data || p.Planned || live == nil || s.Verb != skepapi.Keep {
		return
	}

	isServer := live.Spec.Mode.Replicated != nil && !readiness.Scheduled(&live.Spec) && !p.have.runsOnce(s.Service)
	isRestored := slices.ContainsFunc(p.have.Restores, func(b cluster.Backup) bool { return b.Owner == s.Name })
	isClient := slices.ContainsFunc(p.have.Restores, func(b cluster.Backup) bool { return p.reaches(&live.Spec, b.Owner) })

	if isServer && !isRestored && (isClient || len(sitesOf(&live.Spec)) > 0) {
		s.force(live, "stops while the data is restored")
	}
}

// reaches reports whether a running service depends on another one of the stack, or names it as a host.
func (p *Plan) reaches(client *swarm.ServiceSpec, service string) bool {
	var after []compose.After
	if content := p.have.Content(p.have.LiveID); content != nil {
		after = cmp.Or(content.Service(client.Name), &compose.Service{}).After
	}

	dependency := func(a compose.After) bool { return compose.ServiceName(p.Stack.Name, a.Service) == service }
	return slices.ContainsFunc(after, dependency) || p.namesHost(client, service)
}

// namesHost reports whether the variables or the command line of a spec have a service of the stack as a host: in a URL,
// before a port, or as the value of a name such as DB_HOST. The mere word may be anything, as in "celery worker".
func (p *Plan) namesHost(spec *swarm.ServiceSpec, service string) bool {
	name := "(" + regexp.QuoteMeta(p.Stack.Name+"_") + ")?" + regexp.QuoteMeta(strings.TrimPrefix(service, p.Stack.Name+"_"))
	asHost := regexp.MustCompile(`(?i)(//|@|(host|addr|server)\w*=)` + name + `($|[:/?,; ])|(^|[=,( ])` + name + `:\d`)

	c := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	return slices.ContainsFunc(slices.Concat(c.Env, c.Command, c.Args), asHost.MatchString)
}

// hasAlias reports whether a service of the content answers to the name of a removed one.
func (p *Plan) hasAlias(removed string) bool {
	name := strings.TrimPrefix(removed, p.Stack.Name+"_")

	return slices.ContainsFunc(p.Stack.Services, func(s compose.Service) bool {
		return slices.ContainsFunc(s.Spec.TaskTemplate.Networks, func(n swarm.NetworkAttachmentConfig) bool { return slices.Contains(n.Aliases, name) })
	})
}
