package statuscmd

import (
	"context"
	"slices"
	"sync"

	"github.com/docker/cli/cli/command"

	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// maxChecked is the number of sites to which the command connects.
const maxChecked = 16

// checkSites connects to the first sites from this computer, and sets a.unreached and a.moved.
func (a *answers) checkSites(ctx context.Context, docker command.Cli) {
	network := reach.NetworkOf(ctx)
	if network == nil || !a.gateway.Enabled {
		return
	}

	checker := reach.NewChecker(ctx, network, a.gateway, docker.DockerEndpoint().Host)
	if !checker.HasUsualPorts() {
		return
	}

	sites := a.sitesToCheck(checker)
	obstacles := make([]*reach.Result, len(sites))
	var group sync.WaitGroup
	for i, site := range sites {
		group.Go(func() { obstacles[i] = checker.Obstacle(ctx, site) })
	}
	group.Wait()

	a.moved, a.unreached = checker.Moved(), map[string]reach.Result{}
	for i, obstacle := range obstacles {
		if obstacle != nil {
			a.unreached[sites[i].Service] = *obstacle
		}
	}
}

// sitesToCheck returns a URL for each of the first services, with different host names.
func (a *answers) sitesToCheck(checker *reach.Checker) (sites []reach.Site) {
	stacks := map[string]string{}
	for _, s := range a.services {
		stacks[s.ID] = s.Spec.Labels[cluster.LabelStack]
	}

	for _, s := range a.gateway.Services {
		site, found := mainSite(checker, s, stacks[s.ID])
		if !found || slices.ContainsFunc(sites, func(other reach.Site) bool { return other.Host() == site.Host() }) {
			continue
		}

		sites = append(sites, site)
		if len(sites) == maxChecked {
			break
		}
	}

	return sites
}

// mainSite returns the first URL of a service. If that has an address, it prefers one that the swarm still has, since a
// site keeps its former address until the next deploy.
func mainSite(checker *reach.Checker, s skepapi.RoutedService, stack string) (first reach.Site, found bool) {
	for _, u := range s.URLs {
		site, ok := reach.SiteAt(u, s.Name, stack)
		if !ok {
			continue
		}

		addr := labels.HostAddr(site.Host())
		if checker.Owns(addr) || !found && !addr.IsValid() {
			return site, true
		}
		if !found {
			first, found = site, true
		}
	}

	return first, found
}
