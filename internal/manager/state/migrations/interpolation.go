package migrations

import (
	"regexp"
	"strings"
)

var (
	// mentionPattern matches the start of each variable, and also the escape $$ so that no name is found behind it.
	mentionPattern = regexp.MustCompile(`\$\$|\$\{?([a-zA-Z_]\w*)`)
	// expressionPattern matches $$, $NAME, and ${NAME} with a plain default or message. Of any other form it matches the $.
	expressionPattern = regexp.MustCompile(`\$(?:\$|([a-zA-Z_]\w*)|\{([a-zA-Z_]\w*)(?::?-([^${}]*)|:?\?[^${}]*)?\})?`)
)

// maxUses limits the variables in one text that is matched.
const maxUses = 50

// mentions returns the names of the variables in a text of a Compose file.
func mentions(text string) (names []string) {
	for _, m := range mentionPattern.FindAllStringSubmatch(text, -1) {
		if m[1] != "" {
			names = append(names, m[1])
		}
	}

	return names
}

// interpolation is a text of a Compose file. Its uses stand between its literals.
type interpolation struct {
	literals []string
	uses     []variableUse
}

// variableUse is one occurrence of a variable.
type variableUse struct {
	name, fallback string
	// result is what has taken its place. It is set by interpolation.match.
	result string
}

// parseInterpolation returns the parts of a text, and whether it has only expressions that yield a value or a plain default.
func parseInterpolation(text string) (in interpolation, plain bool) {
	var literal strings.Builder
	matches := expressionPattern.FindAllStringSubmatch(text, -1)

	for i, between := range expressionPattern.Split(text, -1) {
		literal.WriteString(between)
		if i == len(matches) {
			break
		}

		switch m := matches[i]; m[0] {
		case "$":
			return in, false
		case "$$":
			literal.WriteString("$")
		default:
			in.literals = append(in.literals, literal.String())
			in.uses = append(in.uses, variableUse{name: m[1] + m[2], fallback: m[3]})
			literal.Reset()
		}
	}
	in.literals = append(in.literals, literal.String())

	return in, len(in.uses) <= maxUses
}

// match sets the results of the uses, and reports whether exactly one choice of them yields a text. If several do, it
// tries again with the values in known.
func (in interpolation) match(text string, known map[string]string) bool {
	for _, values := range []map[string]string{nil, known} {
		shortest, longest := in.capture(text, "(.*?)", values), in.capture(text, "(.*)", values)
		if shortest == nil || strings.Join(shortest, "\x00") != strings.Join(longest, "\x00") {
			continue
		}

		for i := range in.uses {
			in.uses[i].result = shortest[i+1]
		}
		return true
	}

	return false
}

// capture matches a text with a wildcard for each use that has no value. It returns nil if that fails.
func (in interpolation) capture(text, wildcard string, values map[string]string) []string {
	pattern := "(?s)^" + regexp.QuoteMeta(in.literals[0])
	for i, use := range in.uses {
		group := wildcard
		if value := values[use.name]; value != "" {
			group = "(" + regexp.QuoteMeta(value) + ")"
		}
		pattern += group + regexp.QuoteMeta(in.literals[i+1])
	}

	compiled, err := regexp.Compile(pattern + "$")
	if err != nil {
		return nil
	}

	return compiled.FindStringSubmatch(text)
}
