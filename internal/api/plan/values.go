package plan

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
	"github.com/skep-dev/skep/internal/specs/references"
)

// valueChange gives running services the values of an order.
type valueChange struct {
	order *Order
	// secrets are those of the stack, bound to these values.
	secrets []compose.Payload
}

// values plans a change of values. The services in p.Only get those, and keep what has been changed by hand.
func (p *Plan) values(have *State) {
	stack := *p.Stack
	stack.Services = nil
	change := valueChange{order: &p.Order, secrets: p.Stack.Secrets}

	for _, s := range p.Stack.Services {
		if live := have.Service(s.Spec.Name); live != nil && p.covers(s.Spec.Name) {
			s.Spec = change.withValues(live.Spec, &s)
			stack.Services = append(stack.Services, s)
		}
	}

	p.Stack = &stack
	p.payloads(skepapi.KindSecret, p.Stack.Secrets, have.Secrets)
	p.services(have)
}

// withValues returns the present spec of a service with those fields of its bound one that have values.
func (v valueChange) withValues(live swarm.ServiceSpec, bound *compose.Service) swarm.ServiceSpec {
	live.TaskTemplate.ContainerSpec = dbpassword.WithoutArgument(live.TaskTemplate.ContainerSpec) // it would keep the former password

	stored := v.order.Content.Service(live.Name)
	templates, texts := references.Texts(stored.Spec), references.Texts(bound.Spec)

	spec := references.Rewrite(live, func(at references.Place, text string) string {
		if references.Has(templates[at]) && (at.Field == references.Labels || at.Field == references.ServiceLabels) {
			return texts[at]
		}
		return text
	})
	spec.TaskTemplate.ForceUpdate = 0 // as in a file

	c, want, template := spec.TaskTemplate.ContainerSpec, bound.Spec.TaskTemplate.ContainerSpec, stored.Spec.TaskTemplate.ContainerSpec
	if slices.ContainsFunc(template.Command, references.Has) {
		c.Command = want.Command
	}
	if slices.ContainsFunc(template.Args, references.Has) {
		c.Args = want.Args
	}
	if c.Healthcheck != nil && template.Healthcheck != nil && slices.ContainsFunc(template.Healthcheck.Test, references.Has) {
		c.Healthcheck.Test = want.Healthcheck.Test
	}

	c.Env = v.boundEnv(c.Env, want.Env, stored)
	c.Secrets = slices.Clone(c.Secrets)
	for i, ref := range c.Secrets {
		for _, next := range want.Secrets {
			if ref.File != nil && next.File != nil && ref.File.Name == next.File.Name && v.isStoredSecret(next.SecretName) {
				c.Secrets[i] = next
			}
		}
	}

	return spec
}

// boundEnv returns the present environment of a service with the entries of its bound one that are values, or have some.
func (v valueChange) boundEnv(present, bound []string, stored *compose.Service) []string {
	templates := references.Texts(stored.Spec)
	hasValue := func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		_, stays := v.order.Values.Variables[name]
		_, was := v.order.FormerValues.Variables[name]

		return references.Has(templates[references.Place{Field: references.Environment, Key: name}]) || (stays || was) && revision.Inherits(stored, name)
	}

	env := slices.DeleteFunc(slices.Clone(present), hasValue)
	for _, entry := range bound {
		if hasValue(entry) {
			env = append(env, entry)
		}
	}
	slices.Sort(env)

	return env
}

func (v valueChange) isStoredSecret(name string) bool {
	return slices.ContainsFunc(v.secrets, func(s compose.Payload) bool { return s.Name == name && v.order.Values.Secrets[s.Key].Sum != "" })
}

// noteBlank adds an exception if an older version needs variables that the stack has lost since.
func (p *Plan) noteBlank() {
	if p.BackTo == 0 {
		return
	}

	if names := revision.UsageOf(p.Content.Stack).Blank(p.Values.AllVariables()); len(names) > 0 {
		p.Exceptions = append(p.Exceptions, fmt.Sprintf("these variables of revision %d are blank, because the stack no longer has them: %s. "+
			"Store them with 'skep stack set %s NAME=VALUE --apply'", p.BackTo, strings.Join(names, ", "), p.Stack.Name))
	}
}
