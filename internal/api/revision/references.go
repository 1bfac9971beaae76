package revision

import (
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
	"github.com/skep-dev/skep/internal/specs/template"
)

// minMasked is the length from which a value is masked wherever it occurs. Shorter ones occur by chance.
const minMasked = 8

// WithReferences returns a stack from the files as a revision stores it: with references in place of the values that the
// leader can fill in. Bind reverses that.
func WithReferences(want *compose.Stack) *compose.Stack {
	out := *want
	out.Fixed, out.Services = maps.Collect(maps.All(want.Fixed)), slices.Clone(want.Services)
	for _, name := range want.Unbound {
		out.Fixed[name] = FixedSum(want, name)
	}

	// A variable is fixed in all places if the translation for the swarm has changed one of them.
	for _, s := range want.Services {
		texts := references.Texts(s.Spec)
		for at, template := range s.Templates {
			if texts[at] != fill(s.Spec, at, template, want.Variables) {
				for _, r := range references.In(template) {
					out.Fixed[r.Name] = FixedSum(want, r.Name)
				}
			}
		}
	}

	out.Given = map[string]string{}
	for name, sum := range out.Fixed {
		if sum == "" {
			out.Given[name] = cluster.VariableSum(want.Variables[name])
		}
	}

	for i, s := range want.Services {
		out.Services[i].Spec = withReferences(s, &out)
	}

	return &out
}

// FixedSum returns the entry of a variable in compose.Stack.Fixed.
func FixedSum(stack *compose.Stack, name string) string {
	if !slices.Contains(stack.Stored, name) {
		return ""
	}

	return cluster.VariableSum(stack.Variables[name])
}

// withReferences returns the spec of a service with the references to variables that are not fixed, and with its masks.
func withReferences(s compose.Service, stack *compose.Stack) swarm.ServiceSpec {
	masks := references.Masks{}

	spec := references.Rewrite(s.Spec, func(at references.Place, text string) string {
		template, found := s.Templates[at]
		if !found || text != fill(s.Spec, at, template, stack.Variables) {
			template = text
		}
		if mask := maskOf(template, stack); mask != text && references.NeedsMask(at) && !isOwnLabel(at) {
			masks[at.String()] = mask
		}

		template = references.Replace(template, func(r references.Reference) string {
			if _, fixed := stack.Fixed[r.Name]; fixed {
				return references.Fill(r.String(), stack.Variables)
			}
			return r.String()
		})
		if !references.Has(template) {
			return text
		}

		return template
	})

	delete(spec.Labels, labels.StackReferences)
	if len(masks) > 0 {
		spec.Labels[labels.StackReferences] = masks.Label()
	}

	c := spec.TaskTemplate.ContainerSpec
	c.Env = slices.DeleteFunc(c.Env, func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return Inherits(&s, name) && slices.Contains(stack.Stored, name) && name != cluster.HostVariable
	})

	return spec
}

// isOwnLabel reports whether a place is a label that a deploy derives from other fields.
func isOwnLabel(at references.Place) bool {
	return at.Key == compose.LabelStack || at.Key == compose.LabelImage || at.Key == labels.StackReferences
}

// maskOf returns a template for display. A fixed variable has no references, so its value is searched for.
func maskOf(template string, stack *compose.Stack) string {
	mask := references.Display(template)
	for _, name := range slices.Sorted(maps.Keys(stack.Fixed)) {
		if value := stack.Variables[name]; len(value) >= minMasked {
			mask = strings.ReplaceAll(mask, value, "${"+name+"}")
		}
	}

	return mask
}

// Inherits reports whether a service gets a stored variable without naming it. Those of Compose are for reading the files.
func Inherits(s *compose.Service, name string) bool {
	return s.AllVariables && !slices.Contains(s.OwnVariables, name) && !strings.HasPrefix(name, "COMPOSE_")
}

// fill returns the text of a place in a spec.
func fill(spec swarm.ServiceSpec, at references.Place, text string, values map[string]string) string {
	if !references.Has(text) {
		return text
	}

	filled := references.Fill(text, values)
	if !template.Expands(spec.TaskTemplate.ContainerSpec, at) {
		return filled
	}

	var stored []string
	for _, r := range references.In(text) {
		if values[r.Name] != r.Default { // a default is from the files
			stored = append(stored, values[r.Name])
		}
	}

	return template.Escape(filled, stored...)
}

// Bind returns a stored stack with values in place of its references. A secret whose value has changed gets the name of
// another version, and its data.
func Bind(stack *compose.Stack, values cluster.BoundValues, have *State) *compose.Stack {
	out := *stack
	out.Services, out.Secrets = slices.Clone(stack.Services), slices.Clone(stack.Secrets)

	renamed := map[string]string{}
	for i := range out.Secrets {
		p := &out.Secrets[i]
		secret, stored := values.Secrets[p.Key]
		if !stored || secret.Sum == p.Sum {
			continue
		}

		former := p.Name
		p.Name, p.Sum, p.Data = PlainName(p), secret.Sum, secret.Data
		p.Name = versionName(*p, have.Secrets)
		renamed[former] = p.Name
	}

	all := values.AllVariables()
	for i := range out.Services {
		s := &out.Services[i]
		s.Spec = references.Rewrite(s.Spec, func(at references.Place, text string) string {
			return fill(s.Spec, at, text, all)
		})

		c := s.Spec.TaskTemplate.ContainerSpec
		c.Secrets = withSecretNames(c.Secrets, renamed)
		if s.AllVariables {
			c.Env = withInherited(s, values.Variables)
		}
	}

	return &out
}

// withInherited returns the environment of a service with the stored variables that it inherits.
func withInherited(s *compose.Service, variables map[string]string) []string {
	env := slices.DeleteFunc(s.Spec.TaskTemplate.ContainerSpec.Env, func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		_, stored := variables[name]
		return stored && Inherits(s, name)
	})

	for name, value := range variables {
		if Inherits(s, name) {
			env = append(env, name+"="+template.Escape(value, value))
		}
	}
	slices.Sort(env) // as from the files, since another order would replace the tasks

	return env
}

// WithoutReferences returns a stored stack that never gets values.
func WithoutReferences(stack *compose.Stack) *compose.Stack {
	out := Bind(stack, cluster.BoundValues{}, &State{})
	for i := range out.Services {
		out.Services[i].AllVariables, out.Services[i].OwnVariables = false, nil
	}
	for i := range out.Secrets {
		out.Secrets[i].Key = ""
	}

	return out
}
