package stack

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// visitedRevision is the JSON of a revision, with the result of its first visit.
type visitedRevision struct {
	*cluster.Revision
	ClientCheck *reach.Result `json:",omitempty"`
	// Unchanged means that the command has made no revision, and that this is the one that runs.
	Unchanged bool `json:",omitempty"`
}

// visitNewSite requests the first URL whose host name the stack has not served before. It returns nil if there is none,
// or if no user has deployed files. A failure does not fail the deploy: DNS records may come later, and a site may be
// closed to the computer that deploys it.
func (r *rollout) visitNewSite(ctx context.Context) *reach.Result {
	network, hosts := reach.NetworkOf(ctx), r.newHosts()
	if network == nil || len(hosts) == 0 {
		return nil
	}

	var gateway skepapi.GatewayStatus
	if rawapi.GetJSON(ctx, r.plan.api, "/skep/gateway", &gateway) != nil || !gateway.Enabled {
		return nil
	}

	for _, s := range gateway.Services {
		if r.plan.Service(s.Name) == nil {
			continue
		}

		for _, u := range s.URLs {
			if site, ok := reach.SiteAt(u, s.Name, r.plan.Stack); ok && hosts[site.Host()] {
				result := reach.NewChecker(ctx, network, gateway, r.docker.DockerEndpoint().Host).Visit(ctx, site)
				if ctx.Err() != nil { // the result is about the interruption
					return nil
				}

				return &result
			}
		}
	}

	return nil
}

// newHosts returns the host names of the files that the stack lacked before the deploy. After a failed one, all are new.
func (r *rollout) newHosts() map[string]bool {
	if r.source == nil || r.source.facts == nil || r.plan.Want == nil {
		return nil
	}

	hosts := map[string]bool{}
	for _, s := range r.plan.Want.Services {
		for _, host := range route.Parse(s.Spec.Name, s.Spec.Labels).Hosts() {
			hosts[host] = true
		}
	}
	if r.source.facts.Failed {
		return hosts
	}

	for _, s := range r.source.facts.Services {
		for _, host := range route.Parse(s.Spec.Name, s.Spec.Labels).Hosts() {
			delete(hosts, host)
		}
	}

	return hosts
}

// printVisit prints the result of the visit. With --quiet it prints only one that has got no page.
func (r *rollout) printVisit() {
	switch {
	case r.visit == nil:
	case !r.quiet:
		r.visit.Print(r.docker.Out())
	case r.visit.Status == 0:
		r.visit.Print(r.docker.Err())
	}
}

// awaitsCertificate reports whether a URL has no certificate yet. The visit may have got one of which the leader has yet
// to hear.
func (r *rollout) awaitsCertificate(u skepapi.RoutedURL) bool {
	if r.visit != nil && r.visit.URL == u.URL && (r.visit.Outcome == reach.Answered || r.visit.Outcome == reach.Untrusted) {
		return false
	}

	return u.Certificate != nil && u.Certificate.Expires.IsZero()
}

// urlHint says how a service that was built and has a new public port gets a URL. It returns "" if the stack has one.
func urlHint(want *compose.Stack, s *compose.Service) string {
	isRouted := func(s compose.Service) bool { return route.Meant(s.Spec.Labels) }
	if want == nil || want.Site != "" || s.Build == nil || slices.ContainsFunc(want.Services, isRouted) {
		return ""
	}

	return "The stack has no URL. If " + s.Name + " is a site, this line in the Compose file gives it one, with HTTPS in place of its port: " +
		"x-skep: {site: " + s.Name + "}"
}
