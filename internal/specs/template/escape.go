package template

import (
	"regexp"
	"slices"
	"strings"
)

// The API expands every template, as Docker does. Compose files and stored values are mostly text, so a deploy escapes
// what they do not mean as a template.

// braces expands to "{{".
const braces = `{{"{{"}}`

var taskField = regexp.MustCompile(`\{\{([^}]*[^}\w)])?\.(Service|Node|Task)\b`)

// Escape returns the template for a text of a Compose file. The text is a template itself only if it names a field of a
// service, node or task, or if its braces are escaped already. values are stored values in it, which are always text.
func Escape(text string, values ...string) string {
	if !strings.Contains(text, "{{") {
		return text
	}

	// The longest comes first, since it may contain another.
	values = slices.SortedFunc(slices.Values(values), func(a, b string) int { return len(b) - len(a) })
	var removals, escapes []string
	for _, value := range values {
		if strings.Contains(value, "{{") {
			removals = append(removals, value, " ")
			escapes = append(escapes, value, literal(value))
		}
	}

	if !isTemplate(strings.NewReplacer(removals...).Replace(text)) {
		return literal(text)
	}

	return strings.NewReplacer(escapes...).Replace(text)
}

// ForFile returns a text for a Compose file that gives tasks what a template gives them.
func ForFile(template string) string {
	if !strings.Contains(template, "{{") || taskField.MatchString(template) {
		return template
	}

	t, err := ForTask(template)
	if err != nil {
		return template
	}
	text, err := t.Expand(&Task{})
	if err != nil {
		return template
	}

	return literal(text) // Docker reads the file too, and takes all braces for a template
}

func isTemplate(text string) bool {
	isEscaped := strings.Contains(text, braces) && !strings.Contains(strings.ReplaceAll(text, braces, " "), "{{")
	return isEscaped || taskField.MatchString(text)
}

// literal returns the template that expands to a text.
func literal(text string) string { return strings.ReplaceAll(text, "{{", braces) }
