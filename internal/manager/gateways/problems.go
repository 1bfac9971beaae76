package gateways

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Warnings returns what keeps the gateway from serving a service as its labels ask.
func Warnings(v store.View, spec *swarm.ServiceSpec) (warnings []string) {
	problems := dashboardProblems(spec, sync.OnceValue(func() []string { return DashboardNames(v) }))
	if v.Gateway() != nil {
		routing := cmp.Or(v.RoutesOf(spec), &route.Service{})
		problems = slices.Concat(routing.Problems, specProblems(spec), problems)
		seals := v.Seals()
		delete(seals, spec.Labels[cluster.LabelStack])
		if p, admitted := store.RangeOfTasks(v, routing); admitted && len(seals) > 0 {
			problems = append(problems, fmt.Sprintf("the tasks of sealed stacks pass its allow list, since %s has addresses of nodes: narrow that range", p))
		}
	} else if _, named := spec.Labels[labels.HTTPHost]; named {
		warnings = append(warnings, fmt.Sprintf("service %s has a host name, but the swarm has no gateway: run `skep gateway enable`", spec.Name))
	}
	for _, problem := range append(problems, loginProblems(v, spec, labels.Parse(spec.Labels))...) {
		warnings = append(warnings, fmt.Sprintf("service %s: %s", spec.Name, problem))
	}
	return warnings
}

// specProblems returns the problems that lie outside of the labels that route.Compile reads.
func specProblems(spec *swarm.ServiceSpec) (problems []string) {
	wanted := route.Wanted(spec.Labels)
	if wanted && cluster.Job(spec) {
		problems = append(problems, "the gateway does not reach jobs")
	}
	// Proxy labels on the containers are no problem if the service is served and has the same labels itself.
	if c := spec.TaskTemplate.ContainerSpec; c != nil && route.Meant(c.Labels) && (!wanted || !isSubset(route.Labels(c.Labels), spec.Labels)) {
		effect := "the service is not served"
		if wanted {
			effect = "they have no effect"
		}
		problems = append(problems, "its containers have labels for a proxy, which the gateway does not read, so "+effect+
			": move them from labels to deploy.labels (--label instead of --container-label)")
	}
	if _, has := spec.Labels[labels.Weight]; has && wanted {
		problems = append(problems, fmt.Sprintf("the label %s (--weight) has no effect on requests by host name", labels.Weight))
	}
	return problems
}

func isSubset(some, all map[string]string) bool {
	for name, value := range some {
		if all[name] != value {
			return false
		}
	}
	return true
}

// dashboardProblems returns a problem for each name of the dashboard that a service has.
func dashboardProblems(spec *swarm.ServiceSpec, names func() []string) (problems []string) {
	if !route.Wanted(spec.Labels) || len(names()) == 0 {
		return nil
	}
	c := route.Parse(spec.Name, spec.Labels)
	for _, name := range names() {
		if RoutesName(c, name) || slices.Contains(c.Domains(), name) {
			problems = append(problems, fmt.Sprintf("%s is a name of the dashboard (skep access enable): give the service another one", name))
		}
	}
	return problems
}
