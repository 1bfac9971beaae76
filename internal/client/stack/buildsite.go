package stack

import (
	"cmp"
	"slices"
	"strings"

	"github.com/containerd/platforms"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/translate"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
)

// buildSite is where the image of a service is built.
type buildSite struct {
	nodeID   string // "" for the manager that the client talks to
	hostname string
	arch     string
	excluded []string // nodes of other architectures that meet the service's constraints
}

// chooseSite returns a node with an architecture that the tasks of a service can run on. It prefers the manager self, and
// then the most common architecture. If named is not empty, it is the only node to consider.
func chooseSite(s *compose.Service, nodes []swarm.Node, self, named string) (site buildSite, err error) {
	eligible, err := translate.Eligible(&s.Spec, nodes)
	if err != nil {
		return site, err
	}
	eligible = slices.DeleteFunc(eligible, func(n swarm.Node) bool { return !platformAllowed(s.Build, n) })
	count := map[string]int{}
	for _, n := range eligible {
		count[archOf(n)]++
	}
	// A candidate is up, has a platform that the file allows, has the architecture of an eligible node if there is
	// any, and is the named node if one is named.
	candidates := slices.DeleteFunc(slices.Clone(nodes), func(n swarm.Node) bool {
		up := n.Status.State == swarm.NodeStateReady || n.ID == self && n.Status.State == swarm.NodeStateUnknown // as after an election
		return !up || !platformAllowed(s.Build, n) || len(eligible) > 0 && count[archOf(n)] == 0 ||
			named != "" && named != n.ID && named != n.Description.Hostname
	})
	switch {
	case len(candidates) == 0 && named != "":
		return site, errs.NotFoundf("--build-node: %s is not a node that is up and has a platform of the tasks", named)
	case len(candidates) == 0:
		return site, errs.NotFoundf("no node that is up has the platform %s", cmp.Or(strings.Join(s.Build.Platforms, " or "), "of its tasks"))
	}
	best := slices.MinFunc(candidates, func(a, b swarm.Node) int {
		return cmp.Or(cmp.Compare(count[archOf(b)], count[archOf(a)]), cmp.Compare(a.Description.Hostname, b.Description.Hostname))
	})
	site.nodeID = best.ID
	if i := slices.IndexFunc(candidates, func(n swarm.Node) bool { return n.ID == self }); i >= 0 {
		best, site.nodeID = candidates[i], ""
	}
	site.hostname, site.arch = sanitize.Text(best.Description.Hostname), archOf(best)
	for _, n := range eligible {
		if archOf(n) != site.arch {
			site.excluded = append(site.excluded, sanitize.Text(n.Description.Hostname))
		}
	}
	return site, nil
}

// platformAllowed reports whether the file allows a build for the platform of a node.
func platformAllowed(b *compose.Build, n swarm.Node) bool {
	return len(b.Platforms) == 0 || slices.ContainsFunc(b.Platforms, func(name string) bool {
		p, err := platforms.Parse(name)
		return err == nil && platforms.Normalize(p).Architecture == archOf(n)
	})
}

// archOf returns the architecture of a node as images name it.
func archOf(n swarm.Node) string {
	return platforms.Normalize(platforms.Platform{OS: "linux", Architecture: n.Description.Platform.Architecture}).Architecture
}
