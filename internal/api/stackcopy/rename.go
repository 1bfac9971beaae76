// Package stackcopy turns the stored content of one stack into that of another, for a promotion and for an isolated copy. It is
// pure: package stacks supplies the facts, and submits the result as a revision.
package stackcopy

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Clone returns a copy of a stored stack that shares nothing with it. The other functions change the stack that they get.
func Clone(stack *compose.Stack) *compose.Stack {
	var out compose.Stack
	encoded, _ := json.Marshal(stack) // it was decoded from JSON
	_ = json.Unmarshal(encoded, &out)

	return &out
}

// Renaming gives the objects of a stack the names of another.
type Renaming struct {
	To string
	// Sealed means that names without the stack's prefix get one too.
	Sealed bool
	// Files returns the reference by which To mounts uploaded files of the stack.
	Files func(ref string) (string, error)
}

// Apply renames all that a stack owns. Its secrets and configs get the names of their first versions.
func (r Renaming) Apply(stack *compose.Stack) error {
	from := stack.Name
	stack.Name = r.To

	networks := map[string]string{}
	for i := range stack.Networks {
		n := &stack.Networks[i]
		networks[n.Name] = compose.ObjectName(r.name(compose.ObjectName(from), n.Name))
		n.Name, n.Labels = networks[n.Name], r.owned(n.Labels)
	}

	secrets, configs := r.payloads(from, stack.Secrets), r.payloads(from, stack.Configs)

	for i := range stack.Services {
		s := &stack.Services[i]
		r.service(from, s)
		renameReferences(&s.Spec.TaskTemplate, networks, secrets, configs)

		mounts := s.Spec.TaskTemplate.ContainerSpec.Mounts
		for j := range mounts {
			if err := r.mount(from, &mounts[j]); err != nil {
				return err
			}
		}
	}

	return nil
}

// name returns the new name of an object that the stack from owns.
func (r Renaming) name(from, name string) string {
	rest, hasPrefix := strings.CutPrefix(name, from+"_")
	if hasPrefix || r.Sealed && !strings.HasPrefix(name, "{{.Service.Name}}") {
		return compose.Scoped(r.To, rest)
	}

	return name
}

// owned returns labels that name the new stack. The managers add the author of each write.
func (r Renaming) owned(old map[string]string) map[string]string {
	all := maps.Collect(maps.All(revision.WithoutAuthor(old)))
	all[compose.LabelStack] = r.To

	return all
}

// payloads renames secrets or configs, and returns their new names by the old ones.
func (r Renaming) payloads(from string, all []compose.Payload) map[string]string {
	names := map[string]string{}
	for i := range all {
		p := &all[i]
		names[p.Name] = r.name(from, revision.PlainName(p))
		p.Name, p.Labels = names[p.Name], r.owned(p.Labels)
	}

	return names
}

func (r Renaming) service(from string, s *compose.Service) {
	c := s.Spec.TaskTemplate.ContainerSpec
	s.Spec.Name, s.Spec.Labels, c.Labels = compose.ServiceName(r.To, s.Name), r.owned(s.Spec.Labels), r.owned(c.Labels)

	if s.Spec.Labels[labels.Middlewares] == labels.MiddlewaresPrivate+from {
		s.Spec.Labels[labels.Middlewares] = labels.MiddlewaresPrivate + r.To
	}
}

// mount renames the volume of a mount unless it is external, and the uploaded files that it shows or is filled with.
func (r Renaming) mount(from string, m *mount.Mount) (err error) {
	if m.Type == mount.TypeImage && cluster.StackOfFiles(m.Source) == from {
		m.Source, err = r.Files(m.Source)
		return err
	}

	o := m.VolumeOptions
	if m.Type != mount.TypeVolume || o == nil || o.Labels[compose.LabelStack] != from {
		return nil
	}

	o.Labels = r.owned(o.Labels)
	if m.Source != "" {
		m.Source = r.name(from, m.Source)
	}

	for _, key := range slices.Sorted(maps.Keys(o.Labels)) {
		if _, isSeed := cluster.SeedDir(key); isSeed && cluster.StackOfFiles(o.Labels[key]) == from {
			if o.Labels[key], err = r.Files(o.Labels[key]); err != nil {
				return err
			}
		}
	}

	return nil
}

// renameReferences gives a task the new names of those networks, secrets and configs that have one.
func renameReferences(t *swarm.TaskSpec, networks, secrets, configs map[string]string) {
	for i, n := range t.Networks {
		if name := networks[n.Target]; name != "" {
			t.Networks[i].Target = name
		}
	}

	for _, ref := range t.ContainerSpec.Secrets {
		if name := secrets[ref.SecretName]; name != "" {
			ref.SecretName, ref.SecretID = name, ""
		}
	}

	for _, ref := range t.ContainerSpec.Configs {
		if name := configs[ref.ConfigName]; name != "" {
			ref.ConfigName, ref.ConfigID = name, ""
		}
	}
}
