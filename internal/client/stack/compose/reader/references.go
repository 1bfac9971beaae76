package reader

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/specs/references"
)

// maxSearches limits how often the files are read again to find the places of variables. Those that are left are fixed.
const maxSearches = 40

var (
	markerPattern   = regexp.MustCompile(`skepvariable(\d+)x`)
	variablePattern = regexp.MustCompile(`\$\{?(\w+)`)
	switchPattern   = regexp.MustCompile(`\$\{(\w+):?\+`)
)

// referenceSearch finds the places where the values of variables end up, by reading the files with a marker for each.
type referenceSearch struct {
	p     *Project
	names []string // of the variables, by the numbers in their markers
	left  int      // reads

	accepted  []string
	templates map[string]map[references.Place]string // with the accepted variables, by service
}

// findReferences sets p.templates and p.fixed. A variable is fixed unless its references give the project exactly what its
// value does.
func findReferences(ctx context.Context, p *Project) {
	s := &referenceSearch{p: p, left: maxSearches}
	for _, name := range slices.Sorted(maps.Keys(p.used)) {
		if p.used[name] && name != "" {
			s.names = append(s.names, name)
		}
	}

	shaping := shapingVariables(p.texts)
	s.try(ctx, slices.DeleteFunc(slices.Clone(s.names), func(name string) bool { return shaping[name] || strings.HasPrefix(name, "COMPOSE_") }))

	// The shell wins over the stack. Its variables have templates only for their masks.
	shell := types.NewMapping(p.src.Environ)
	p.templates = s.templates
	p.fixed = slices.DeleteFunc(s.names, func(name string) bool {
		_, inShell := shell[name]
		return slices.Contains(s.accepted, name) && !inShell
	})
}

// try accepts those of some variables that can have references. It finds them by bisection.
func (s *referenceSearch) try(ctx context.Context, names []string) {
	if len(names) == 0 || s.left == 0 || ctx.Err() != nil {
		return
	}
	s.left--

	all := slices.Concat(s.accepted, names)
	if templates, same := s.read(ctx, all); same {
		s.accepted, s.templates = all, templates
		return
	}

	if half := len(names) / 2; half > 0 {
		s.try(ctx, names[:half])
		s.try(ctx, names[half:])
	}
}

// read reads the files with markers for some variables. It reports whether only the texts with markers differ.
func (s *referenceSearch) read(ctx context.Context, names []string) (templates map[string]map[references.Place]string, same bool) {
	src := s.p.src
	src.OnFirstFile, src.Stored.Foreign, src.Contents = nil, nil, maps.Clone(src.Contents)

	marked := newProject(src)
	marked.markers = types.Mapping{}
	for _, name := range names {
		marked.markers[name] = fmt.Sprintf("skepvariable%dx", slices.Index(s.names, name))
	}
	if marked.read(ctx, s.p.stack) != nil {
		return nil, false
	}

	templates = map[string]map[references.Place]string{}
	for key, service := range marked.project.Services {
		texts := map[references.Place]string{}
		rewrite(s.p.project.Services[key], func(at references.Place, text string) string {
			texts[at] = text
			return text
		})

		templates[key] = map[references.Place]string{}
		marked.project.Services[key] = rewrite(service, func(at references.Place, text string) string {
			template, fits := s.templateOf(text, texts[at])
			if !fits {
				return text
			}

			templates[key][at] = template
			return texts[at]
		})
	}

	return templates, sameProjects(marked.project, s.p.project)
}

// templateOf returns the template of a text with markers, and whether that yields the real text. What stands in the place
// of a variable that the stack does not store becomes its default.
func (s *referenceSearch) templateOf(marked, text string) (template string, fits bool) {
	markers := markerPattern.FindAllStringSubmatch(marked, -1)
	if markers == nil {
		return "", false
	}

	literals, values := markerPattern.Split(marked, -1), s.p.project.Environment
	refs := make([]references.Reference, len(markers))
	pattern := "(?s)^" + regexp.QuoteMeta(literals[0])
	for i, m := range markers {
		number, err := strconv.Atoi(m[1])
		if err != nil || number >= len(s.names) {
			return "", false
		}

		refs[i].Name = s.names[number]
		pattern += "(" + cmp.Or(regexp.QuoteMeta(values[refs[i].Name]), ".*?") + ")" + regexp.QuoteMeta(literals[i+1])
	}

	compiled, err := regexp.Compile(pattern + "$")
	if err != nil || !compiled.MatchString(text) {
		return "", false
	}

	template = literals[0]
	for i, part := range compiled.FindStringSubmatch(text)[1:] {
		if part == "" || part != s.p.variables[refs[i].Name] {
			refs[i].Optional, refs[i].Default = true, part
		}
		template += refs[i].String() + literals[i+1]
	}

	return template, true
}

// rewrite is references.Rewrite for a service of the files.
func rewrite(s types.ServiceConfig, f references.Rewriter) types.ServiceConfig {
	s.Entrypoint, s.Command = f.List(references.Entrypoint, s.Entrypoint), f.List(references.Command, s.Command)
	s.Labels = f.Map(references.Labels, s.Labels)

	s.Environment = maps.Clone(s.Environment)
	for name, value := range s.Environment {
		if value != nil {
			s.Environment[name] = new(f(references.Place{Field: references.Environment, Key: name}, *value))
		}
	}

	if s.HealthCheck != nil {
		s.HealthCheck = new(*s.HealthCheck)
		s.HealthCheck.Test = f.List(references.HealthCheck, s.HealthCheck.Test)
	}
	if s.Deploy != nil {
		s.Deploy = new(*s.Deploy)
		s.Deploy.Labels = f.Map(references.ServiceLabels, s.Deploy.Labels)
	}

	return s
}

// sameProjects reports whether two projects make the same stack.
func sameProjects(a, b *types.Project) bool {
	parts := func(p *types.Project) []any {
		return []any{p.Name, p.Services, p.Networks, p.Volumes, p.Secrets, p.Configs, p.Extensions[compose.Extension]}
	}

	return reflect.DeepEqual(parts(a), parts(b))
}

// shapingVariables returns the variables that the given files use in other fields of their services than those with
// references, which spares the search most of its reads. It also returns those in ${NAME:+text}, where no marker shows.
func shapingVariables(texts []compose.Text) map[string]bool {
	found := map[string]bool{}
	for _, t := range texts {
		for _, m := range switchPattern.FindAllStringSubmatch(t.Content, -1) {
			found[m[1]] = true
		}

		var file struct{ Services map[string]map[string]any }
		_ = yaml.Unmarshal([]byte(t.Content), &file) // the search finds what this misses

		for _, service := range file.Services {
			for _, field := range []string{"environment", "entrypoint", "command", "healthcheck", "labels", "deploy"} {
				delete(service, field)
			}
			for _, m := range variablePattern.FindAllStringSubmatch(strings.ReplaceAll(fmt.Sprint(service), "$$", ""), -1) {
				found[m[1]] = true
			}
		}
	}

	return found
}

// addReferences gives a stack what revision.WithReferences needs.
func addReferences(stack *compose.Stack, p *Project) {
	stack.Unbound, stack.RecordsEnvFiles = p.fixed, true
	stack.Variables, stack.Stored = map[string]string{}, slices.Sorted(maps.Keys(p.variables))
	for name, used := range p.used {
		if used {
			stack.Variables[name] = p.project.Environment[name]
		}
	}

	for i := range stack.Services {
		s := &stack.Services[i]
		s.Templates = p.templates[s.Name]
		s.OwnVariables, s.AllVariables = p.stored.ownVariables[s.Name]
		addEnvFiles(s, p)
		escapeTemplates(s, p)
	}
}

// withStoredReferences returns a service for a portable file, which refers to the variables that the stack stores.
func withStoredReferences(s types.ServiceConfig, p *Project) types.ServiceConfig {
	s = rewrite(s, func(at references.Place, text string) string {
		return references.Replace(cmp.Or(p.templates[s.Name][at], text), func(r references.Reference) string {
			if p.variables[r.Name] == "" || slices.Contains(p.fixed, r.Name) {
				return references.Fill(r.String(), p.project.Environment)
			}
			return r.String()
		})
	})

	if own, inherits := p.stored.ownVariables[s.Name]; inherits {
		s.EnvFiles = []types.EnvFile{{Path: dotenv.DotEnv}}
		maps.DeleteFunc(s.Environment, func(name string, _ *string) bool {
			_, stored := p.stored.Variables[name]
			return stored && !slices.Contains(own, name)
		})
	}

	return s
}
