// Package references has the texts of a service that refer to the variables of its stack. A revision stores them as
// templates, which the leader fills in. A service has a label with their form for display, so that a client who may not
// see the values still sees the rest.
package references

import (
	"cmp"
	"strings"
)

// separator encloses a reference. No variable, argument or label can have it.
const separator = "\x00"

// Reference stands for the value of a variable.
type Reference struct {
	Name string
	// Optional means that the files did without a stored value. Default is then the text while the stack has none.
	Optional bool
	Default  string
}

// String returns the reference as a part of a template.
func (r Reference) String() string {
	if r.Optional {
		return separator + r.Name + "=" + r.Default + separator
	}

	return separator + r.Name + separator
}

// Has reports whether a text is a template with references.
func Has(text string) bool { return strings.Contains(text, separator) }

// Replace returns a template with the result of f in place of each reference.
func Replace(template string, f func(Reference) string) string {
	parts := strings.Split(template, separator)
	for i := 1; i < len(parts); i += 2 {
		name, fallback, optional := strings.Cut(parts[i], "=")
		parts[i] = f(Reference{name, optional, fallback})
	}

	return strings.Join(parts, "")
}

// In returns the references of a template.
func In(template string) (all []Reference) {
	Replace(template, func(r Reference) string {
		all = append(all, r)
		return ""
	})

	return all
}

// Fill returns a template with values in place of its references.
func Fill(template string, values map[string]string) string {
	return Replace(template, func(r Reference) string { return cmp.Or(values[r.Name], r.Default) })
}

// Display returns a template with ${NAME} in place of its references.
func Display(template string) string {
	return Replace(template, func(r Reference) string { return "${" + r.Name + "}" })
}
