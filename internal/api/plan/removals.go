package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// unlisted plans the services that are not in the content. It returns the present and previous specs of those that stay.
func (p *Plan) unlisted(have *State) (after []swarm.ServiceSpec) {
	for _, live := range have.Services {
		name := live.Spec.Name
		if p.Content.Service(name) != nil {
			continue
		}

		step := Step{Verb: skepapi.Remove, Kind: skepapi.KindService, Name: name, ID: live.ID}
		if step.Why = p.whyStays(live, have); step.Why == "" {
			successors := p.successorsOf(&live.Spec)
			if p.BackTo == 0 {
				step.successors = successors
			}
			step.late = len(successors) == 0 && (p.BackTo == 0 || takesSiteOf(p.Stack, &live.Spec))

			step.Warning = p.interruption(step, &live.Spec, successors)
			p.add(step)
			continue
		}

		after = append(after, live.Spec)
		if live.PreviousSpec != nil {
			after = append(after, *live.PreviousSpec)
		}
		step.Verb = skepapi.Keep
		p.add(step)
	}

	return after
}

// whyStays returns why a service that the content lacks is not removed, or "".
func (p *Plan) whyStays(live swarm.Service, have *State) string {
	const notInFiles = "is in none of the files: --prune removes it"

	name := live.Spec.Name
	removal := func(w cluster.ServiceWrite) bool { return w.Name == name && w.Verb == string(skepapi.Remove) }

	switch {
	case p.Planned && slices.ContainsFunc(p.Writes, removal):
		return ""
	case p.Planned, !p.covers(name):
		return notInFiles
	case p.BackTo != 0 && live.CreatedAt.Before(have.History.Get(p.BackTo).Began()):
		return "is not in that revision, but ran beside it"
	case p.Prune:
		return ""
	case slices.Contains(p.Content.Inactive, name):
		return "its profile is not enabled"
	case p.madeByTheseFiles(name, have):
		return ""
	}

	return notInFiles
}

// madeByTheseFiles reports whether the last deploy that had a service was one of the same files. Files count as the same
// if they have the same names, and a service in common.
func (p *Plan) madeByTheseFiles(name string, have *State) bool {
	files := fileNames(p.Content)
	if len(files) == 0 || slices.Contains(files, "-") { // the standard input may be any file
		return false
	}

	for _, c := range have.applied() {
		if c.Service(name) == nil || len(c.Texts) == 0 { // an edit in the dashboard has no files of its own
			continue
		}

		shared := func(s compose.Service) bool { return c.Service(s.Spec.Name) != nil }
		return slices.Equal(fileNames(c), files) && slices.ContainsFunc(p.Stack.Services, shared)
	}

	return false
}

func fileNames(c *revision.Content) (names []string) {
	for _, text := range c.Texts {
		names = append(names, text.Name)
	}

	return names
}

// successorsOf returns the services of the content that may need what a removed one has, so that the removal cannot wait
// until the rest has passed its check. A host name is no such need: the older of two services gets its visitors.
func (p *Plan) successorsOf(old *swarm.ServiceSpec) (names []string) {
	held, isSite := exclusivesOf(old), len(sitesOf(old)) > 0

	for _, s := range p.Stack.Services {
		renamed := p.have.Service(s.Spec.Name) == nil && cluster.ImageName(&s.Spec) == cluster.ImageName(old) // a worker must not run twice
		if renamed && !isSite || overlap(exclusivesOf(&s.Spec), held) {
			names = append(names, s.Spec.Name)
		}
	}

	return names
}

// takesSiteOf reports whether a service of the content has a URL of a removed one.
func takesSiteOf(stack *compose.Stack, old *swarm.ServiceSpec) bool {
	sites := sitesOf(old)
	return len(sites) > 0 && slices.ContainsFunc(stack.Services, func(s compose.Service) bool { return overlap(sitesOf(&s.Spec), sites) })
}

func overlap[T comparable](a, b []T) bool {
	return slices.ContainsFunc(a, func(x T) bool { return slices.Contains(b, x) })
}

// claimsOf returns the URLs of a service and its exclusives.
func claimsOf(spec *swarm.ServiceSpec) []string { return append(sitesOf(spec), exclusivesOf(spec)...) }

// exclusivesOf returns what a service has that another cannot have at the same time. The strings are only for comparisons.
func exclusivesOf(spec *swarm.ServiceSpec) (claims []string) {
	if ip := spec.Labels[labels.IP]; ip != "" {
		claims = append(claims, "address "+ip)
	}

	for _, port := range cmp.Or(spec.EndpointSpec, &swarm.EndpointSpec{}).Ports {
		if port.PublishedPort != 0 {
			claims = append(claims, fmt.Sprint("port ", port.PublishedPort))
		}
	}

	for _, m := range cluster.NamedVolumes(spec) {
		if !m.ReadOnly {
			claims = append(claims, "volume "+m.Source)
		}
	}

	return claims
}
