package template

import (
	"regexp"
	"strings"
)

var swarmPlaceholder = regexp.MustCompile(`\{\{[^}]*\.(Service|Node|Task)\b`)

// Escape returns a value that a swarm expands to text, unless text is meant as a template of the swarm.
func Escape(text string) string {
	if !strings.Contains(text, "{{") || swarmPlaceholder.MatchString(text) {
		return text
	}
	if t, err := ForTask(text); err == nil {
		if _, err := t.Expand(&Task{}); err == nil {
			return text
		}
	}
	return strings.ReplaceAll(text, "{{", `{{"{{"}}`)
}
