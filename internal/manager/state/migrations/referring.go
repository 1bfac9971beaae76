package migrations

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/references"
)

// withReferences returns the stack of the traced content as a deploy of this release would have stored it. o.stored must
// be the values that run.
func (o *origins) withReferences(former *compose.Stack) *compose.Stack {
	running := o.stored.AllVariables()

	stack := *former
	stack.Services, stack.Secrets = slices.Clone(former.Services), slices.Clone(former.Secrets)
	stack.Untraced, stack.Stored = o.untraced, slices.Collect(maps.Keys(running))

	stack.Variables = maps.Clone(running) // a fixed variable is masked by its value
	for name, value := range o.values {
		stack.Variables[name] = value.text
	}

	stack.Fixed = map[string]string{}
	for name := range o.fixed {
		stack.Fixed[name] = ""
	}

	for i := range stack.Services {
		s := &stack.Services[i]
		s.Templates = o.templatesOf(s.Name, running)
		s.OwnVariables, s.AllVariables = o.own[s.Name]
		s.NamesReplicas = o.resolved["services."+s.Name+".deploy.replicas"]+o.resolved["services."+s.Name+".scale"] != ""
	}

	// The translation for the swarm may have fixed more of them.
	stack.Fixed = revision.WithReferences(&stack).Fixed
	for name := range stack.Fixed {
		stack.Fixed[name] = o.fixedSum(&stack, name)
	}
	for i := range stack.Services {
		keepFixed(&stack.Services[i], stack.Fixed)
	}

	for i := range stack.Secrets {
		stack.Secrets[i].Key = o.secretKey(stack.Name, &stack.Secrets[i])
	}

	return revision.WithReferences(&stack)
}

// templatesOf returns compose.Service.Templates. A variable without a value that runs keeps its former text as its default.
func (o *origins) templatesOf(service string, running map[string]string) map[references.Place]string {
	templates := map[references.Place]string{}

	for at, in := range o.places[service] {
		templates[at] = in.literals[0]
		for i, use := range in.uses {
			r := references.Reference{Name: use.name}
			if o.values[use.name].text == "" || running[use.name] == "" {
				r.Optional, r.Default = true, use.result
			}
			templates[at] += r.String() + in.literals[i+1]
		}
	}

	return templates
}

// fixedSum returns the entry of a variable in compose.Stack.Fixed. For an unknown value that is the one for none, so that the
// stored value is pending. Whether a host name is pending shows in the services.
func (o *origins) fixedSum(stack *compose.Stack, name string) string {
	if _, known := o.values[name]; !known && !o.confirmed[name] && name != cluster.HostVariable {
		return ""
	}

	return revision.FixedSum(stack, name)
}

// keepFixed keeps a service from inheriting a new value of a variable while other places have the former one.
func keepFixed(s *compose.Service, fixed map[string]string) {
	if s.AllVariables {
		own := slices.AppendSeq(slices.Clone(s.OwnVariables), maps.Keys(fixed))
		s.OwnVariables = slices.Compact(slices.Sorted(slices.Values(own)))
	}
}

// secretKey returns compose.Payload.Key. The resolved file has the name of each secret's version.
func (o *origins) secretKey(stack string, p *compose.Payload) string {
	if p.Driver != nil || p.Templating != nil {
		return ""
	}

	for _, at := range slices.Sorted(maps.Keys(o.resolved)) {
		if m := secretNamePath.FindStringSubmatch(at); m != nil && o.resolved[at] == p.Name {
			return m[1]
		}
	}

	key, isScoped := strings.CutPrefix(revision.PlainName(p), compose.Scoped(stack, ""))
	if !isScoped {
		return ""
	}

	return key
}

var secretNamePath = regexp.MustCompile(`^secrets\.(.+)\.name$`)
