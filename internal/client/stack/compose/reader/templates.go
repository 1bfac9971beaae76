package reader

import (
	"slices"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/specs/references"
	"github.com/skep-dev/skep/internal/specs/template"
)

// escapeTemplates keeps nodes from expanding stored values, and texts that the files do not mean as templates.
func escapeTemplates(s *compose.Service, p *Project) {
	t := &s.Spec.TaskTemplate
	t.ContainerSpec = template.Rewrite(t.ContainerSpec, func(at references.Place, text string) string {
		names := slices.Clone(p.fixed) // their places are not known
		for _, r := range references.In(s.Templates[at]) {
			names = append(names, r.Name)
		}
		if at.Field == references.Environment && s.AllVariables && !slices.Contains(s.OwnVariables, at.Key) {
			names = append(names, at.Key)
		}

		var values []string
		for _, name := range names {
			values = append(values, p.variables[name])
		}

		return template.Escape(text, values...)
	})
}
