package stack

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/compose/writer"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// members returns the services of the file, sorted. The notes name those that the file cannot have, and those whose
// names lack the stack's prefix; these are returned as a deploy would create them.
func (e *export) members() (all []swarm.Service, notes []string) {
	byName := func(a, b swarm.Service) int { return cmp.Compare(a.Spec.Name, b.Spec.Name) }
	for _, s := range slices.SortedFunc(slices.Values(e.services), byName) {
		name, scoped := s.Spec.Name, compose.Scoped(e.stack, s.Spec.Name)
		switch {
		case s.Spec.TaskTemplate.ContainerSpec == nil:
			notes = append(notes, fmt.Sprintf("service %s: the file cannot have it, since it runs no containers.", name))
			continue
		case strings.HasPrefix(name, compose.Scoped(e.stack, "")):
		case e.have.Service(scoped) != nil:
			notes = append(notes, fmt.Sprintf("service %s: the file cannot have it, since it has %s under that name.",
				name, scoped))
			continue
		default:
			notes = append(notes, fmt.Sprintf("service %[1]s: a service cannot be renamed, so a deploy creates %[2]s beside it, "+
				"with the same volumes and ports. Run 'service rm %[1]s' first. "+
				"Its networks then resolve %[1]s to the new one.", name, scoped))
			s.Spec = e.scoped(s.Spec)
		}
		all = append(all, s)
	}
	if len(e.services) < len(e.have.Services) {
		notes = append(notes, fmt.Sprintf("The stack %s has more services, which a deploy with --prune removes.", e.stack))
	}
	return all, notes
}

// scoped returns a spec with the name and the aliases that it gets in the stack.
func (e *export) scoped(spec swarm.ServiceSpec) swarm.ServiceSpec {
	networks := slices.Clone(spec.TaskTemplate.Networks)
	for i, n := range networks {
		if container.NetworkMode(cmp.Or(e.have.NetworkNames[n.Target], n.Target)).IsUserDefined() {
			networks[i].Aliases = append(slices.Clone(n.Aliases), spec.Name)
		}
	}
	spec.Name, spec.TaskTemplate.Networks = compose.Scoped(e.stack, spec.Name), networks
	return spec
}

// deployNotes returns what a deploy of the file would change. Since it reads the file and plans that deploy, it also
// finds the fields that the writer does not know.
func (e *export) deployNotes(ctx context.Context, read Reader, file *writer.File, services []swarm.Service) (notes []string) {
	p, err := e.plan(ctx, read, file, services)
	if err != nil {
		return []string{fmt.Sprintf("The file needs a correction before it can be deployed: %v", err)}
	}
	for _, s := range p.Steps {
		name := s.Name
		if s.Service != nil {
			name = s.Service.Name
		}
		switch {
		case s.Verb == skepapi.Keep:
		case s.Verb == skepapi.Remove && e.have.Hidden: // a revision that the client may not read may still need the object
		case len(s.Changes) == 0:
			note := fmt.Sprintf("%s %s: a deploy will %s it: %s", s.Kind, name, s.Verb, s.Why)
			notes = append(notes, strings.TrimSuffix(note, ": ")+".")
		}
		for _, c := range s.Changes {
			if c.Field == "deploy.labels."+labels.StackReferences { // sourceNotes explains it
				continue
			}
			if joined := compose.Scoped(e.stack, "default"); c.Field == "networks."+joined && c.From == "none" {
				notes = append(notes, fmt.Sprintf("service %s: the file cannot say that it has no network: it joins %s.",
					name, joined))
				continue
			}
			notes = append(notes, fmt.Sprintf("%s %s: the file cannot say %s: a deploy changes it from %.200s to %.200s.",
				s.Kind, name, c.Field, c.From, c.To))
		}
	}
	return notes
}

// plan returns the plan of a deploy that asks no registry.
func (e *export) plan(ctx context.Context, read Reader, file *writer.File, services []swarm.Service) (*plan.Plan, error) {
	src := compose.Source{Files: []string{"-"}, Stdin: bytes.NewReader(file.Text), Environ: file.Hidden,
		Pasted: len(file.Configs) == 0}
	files, err := read(ctx, e.stack, src)
	if err != nil {
		return nil, err
	}
	want, err := files.Stack(e.stack)
	if err != nil {
		return nil, err
	}
	if err := revision.SetSums(want, e.cluster.ID); err != nil {
		return nil, err
	}
	have := *e.have
	have.Services = slices.Concat(services, have.Services) // of two services with one name, the plan uses the first
	want = revision.WithVersionNames(want, &have)
	if _, err := pinImages(ctx, nil, want, &have, false /* sealed */, resolveNever); err != nil {
		return nil, err
	}
	return plan.New(plan.Order{Content: &revision.Content{Stack: want}}, &plan.State{State: have}), nil
}

// authorNotes names the limited clients that have written services. A file has no authors, so its deploy can make a part
// run that nodes refuse to them.
func authorNotes(services []swarm.Service) (notes []string) {
	for _, s := range services {
		a := cluster.AuthorOf(s.Spec.Labels)
		if a == nil {
			continue
		}
		var names []string
		if a.Limited() || a.Scoped() {
			names = append(names, a.Name)
		}
		for _, w := range a.Earlier {
			names = append(names, w.Name)
		}
		if len(names) > 0 {
			notes = append(notes, fmt.Sprintf("service %s: written by %s, with limited rights. A deploy of this file runs it with the rights "+
				"of whoever deploys, so check it first, also what its volumes are on each node.", s.Spec.Name, strings.Join(names, " and ")))
		}
	}
	return notes
}

// sourceNotes returns what the specs do not have of the files that were deployed, and names the images without digests.
func (e *export) sourceNotes(services []swarm.Service) (notes []string) {
	deployed := cmp.Or(e.have.Live().Stack, &compose.Stack{}).Services

	var unpinnedImages []string
	for _, s := range services {
		if image := s.Spec.TaskTemplate.ContainerSpec.Image; !resolved(s.Spec.TaskTemplate) && !slices.Contains(unpinnedImages, image) {
			unpinnedImages = append(unpinnedImages, image)
		}
		at := slices.IndexFunc(deployed, func(d compose.Service) bool { return d.Spec.Name == s.Spec.Name })
		if at >= 0 && len(deployed[at].After) > 0 {
			notes = append(notes, fmt.Sprintf("service %s: the file lacks depends_on, which is no part of a service.",
				deployed[at].Name))
		}
		if at >= 0 && hasVariables(&deployed[at]) {
			notes = append(notes, fmt.Sprintf("service %s: the file has the present values of its variables. "+
				"A deploy of it sets these, whatever 'stack set' has stored by then.", deployed[at].Name))
		}
		if at >= 0 && deployed[at].Built {
			notes = append(notes, fmt.Sprintf("service %s: the file lacks build, and names the image that this swarm has built.",
				deployed[at].Name))
		}
	}
	if len(unpinnedImages) > 0 {
		notes = append(notes, fmt.Sprintf("These images run without a digest: %s. Deploy with --resolve-image never, "+
			"since a digest would replace their tasks.", strings.Join(unpinnedImages, ", ")))
	}
	return notes
}

// hasVariables reports whether a stored service gets values of its stack's variables.
func hasVariables(s *compose.Service) bool {
	return s.AllVariables || slices.ContainsFunc(slices.Collect(maps.Values(references.Texts(s.Spec))), references.Has)
}

// resolved reports whether a deploy finds nothing to add to an image. skep's own images get platforms, but no digest.
func resolved(t swarm.TaskSpec) bool {
	image := t.ContainerSpec.Image
	if cluster.OwnBuild(image+"@") == image { // OwnBuild removes the "@" only from skep's own images
		return t.Placement != nil && len(t.Placement.Platforms) > 0
	}
	return strings.Contains(image, "@")
}
