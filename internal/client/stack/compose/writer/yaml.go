package writer

import (
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/specs/references"
)

// mapping is a YAML mapping that keeps the order of its fields.
type mapping []field

type field struct {
	key   string
	value any
}

// variable is a reference to a variable. Unlike that of a string, its $ is not escaped.
type variable string

// set adds a field unless its value is zero or empty. A pointer to zero is a value.
func (m *mapping) set(key string, value any) {
	v := reflect.ValueOf(value)
	if !v.IsValid() || v.IsZero() || (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0 {
		return
	}
	m.put(key, value)
}

// put adds a field, whatever its value.
func (m *mapping) put(key string, value any) { *m = append(*m, field{key, value}) }

// present returns a mapping of the fields that are not zero or empty.
func present(fields ...field) (m mapping) {
	for _, f := range fields {
		m.set(f.key, f.value)
	}
	return m
}

// sorted returns a map as a mapping.
func sorted[T any](all map[string]T) (m mapping) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		m.put(key, all[key])
	}
	return m
}

// pairs returns variables, labels or sysctls as a mapping. If a key starts with x-, it returns a list of KEY=VALUE,
// because compose-go takes such a key for an extension.
func pairs[T any](all map[string]T) any {
	m := sorted(all)
	if !slices.ContainsFunc(m, func(f field) bool { return strings.HasPrefix(f.key, "x-") }) {
		return m
	}
	var list []any
	for _, f := range m {
		switch value := f.value.(type) {
		case variable:
			list = append(list, variable(escape(f.key)+"=")+value)
		case string:
			list = append(list, f.key+"="+value)
		default:
			list = append(list, f.key)
		}
	}
	return list
}

// unique returns a list without repetitions, which the schemas refuse.
func unique[T comparable](list []T) (out []T) {
	for _, e := range list {
		if !slices.Contains(out, e) {
			out = append(out, e)
		}
	}
	return out
}

// node converts a value to YAML.
func node(value any) *yaml.Node {
	literal := func(text string) *yaml.Node { return &yaml.Node{Kind: yaml.ScalarNode, Value: text} }
	switch v := value.(type) {
	case nil:
		return literal("null")
	case variable:
		return text(string(v))
	case os.FileMode:
		return literal(fmt.Sprintf("%#o", uint32(v)))
	case float32:
		return literal(strconv.FormatFloat(float64(v), 'f', -1, 32))
	case time.Duration, *time.Duration:
		return literal(fmt.Sprint(v))
	case fmt.Stringer: // an address or a subnet
		return text(v.String())
	case mapping:
		n := &yaml.Node{Kind: yaml.MappingNode}
		for _, f := range v {
			n.Content = append(n.Content, text(f.key), node(f.value)) // variables in keys are not replaced
		}
		return n
	}
	switch v := reflect.ValueOf(value); v.Kind() {
	case reflect.Pointer:
		return node(v.Elem().Interface())
	case reflect.String:
		return text(escape(v.String()))
	case reflect.Slice:
		n := &yaml.Node{Kind: yaml.SequenceNode}
		for i := range v.Len() {
			n.Content = append(n.Content, node(v.Index(i).Interface()))
		}
		return n
	}
	return literal(fmt.Sprint(value)) // a number or a boolean
}

// escape returns a text in which Compose replaces only its references to variables.
func escape(s string) string { return references.Display(strings.ReplaceAll(s, "$", "$$")) }

// text returns a string in a style that YAML 1.1 and 1.2 read alike. Docker 20.10 has a parser of 1.1, for which on
// and 22:22 are no strings.
func text(s string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: s, Style: yaml.DoubleQuotedStyle}
	switch {
	case strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) && r != '\n' && r != '\t' }):
	case strings.Contains(s, "\n") && !unicode.IsSpace(rune(s[0])):
		n.Style = yaml.LiteralStyle
	case word.MatchString(s) && !slices.Contains(keywords, strings.ToLower(s)):
		n.Style = 0 // without quotes
	}
	return n
}

var (
	word     = regexp.MustCompile(`^[a-zA-Z/][\w./:@=-]*$`)
	keywords = []string{"y", "n", "yes", "no", "on", "off", "true", "false", "null"}
)
