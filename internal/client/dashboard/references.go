package dashboard

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// reference matches ${NAME}, which may have a default or a message as in Compose, and $NAME.
var reference = regexp.MustCompile(`\$\{(\w+)(?:(:?[-?])([^{}]*))?\}|\$(\w+)`)

// expansion replaces the references in the variables of a form.
type expansion struct {
	variables map[string]*string // nil is a removed one
	stored    map[string]string
	examples  map[string]string // of .env.example

	begun map[string]bool // a reference to one of these that is not done closes a cycle
	done  map[string]bool
	room  int // bytes that replacements may add; values that refer to each other can grow exponentially
}

// replaceReferences replaces the references in variables by the values of other variables or of stored ones. A reference
// without a value or a default stays, and so does a $NAME that the example lacks, since passwords contain such text.
func replaceReferences(variables map[string]*string, stored, examples map[string]string) error {
	x := expansion{
		variables: variables, stored: stored, examples: examples,
		begun: map[string]bool{}, done: map[string]bool{}, room: skepapi.MaxStackValues,
	}
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		x.valueOf(name)
	}

	if x.room < 0 {
		return errs.Invalidf("with ${NAME} replaced, the variables would have more than %d KiB", skepapi.MaxStackValues>>10)
	}

	return nil
}

// valueOf returns the value of a variable, whose references it replaces first.
func (x *expansion) valueOf(name string) (_ string, isSet bool) {
	value := x.variables[name]
	if value == nil {
		stored, isSet := x.stored[name]
		return stored, isSet
	}

	if !x.begun[name] {
		x.begun[name] = true
		*value = reference.ReplaceAllStringFunc(*value, func(ref string) string { return x.replace(ref, x.examples[name]) })
		x.done[name] = true
	}

	return *value, x.done[name]
}

// replace returns the text for a reference in the variable with this example.
func (x *expansion) replace(ref, example string) string {
	m := reference.FindStringSubmatch(ref)
	braced, operator, fallback, bare := m[1], m[2], m[3], m[4]
	if bare != "" && !strings.Contains(example, ref) {
		return ref
	}

	value, isSet := x.valueOf(braced + bare)
	switch {
	case operator == "-" && !isSet, operator == ":-" && (!isSet || value == ""):
		return fallback
	case !isSet:
		return ref
	}

	x.room -= len(value)
	if x.room < 0 {
		return ""
	}

	return value
}

// warnOfReferences adds a warning to a change that stores variables with ${NAME} in their values.
func warnOfReferences(variables map[string]*string, c *change) {
	var names []string
	for name, value := range variables {
		if value != nil && slices.ContainsFunc(reference.FindAllString(*value, -1), isBraced) {
			names = append(names, name)
		}
	}

	if len(names) > 0 {
		slices.Sort(names)
		c.warn("${NAME} is not replaced, but stored as text, in " + joinNames(names) + ".")
	}
}

func isBraced(ref string) bool { return strings.HasPrefix(ref, "${") }
