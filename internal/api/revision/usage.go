package revision

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/references"
)

// Usage says how a stored stack uses variables and secrets.
type Usage struct {
	stack *compose.Stack
	// referred has the variables with references, and required those with one that has no default.
	referred, required map[string]bool
	// words has the variables in commands, which Compose may have split at spaces.
	words map[string]bool
}

// UsageOf returns the usage of a stored stack.
func UsageOf(stack *compose.Stack) Usage {
	u := Usage{stack: stack, referred: map[string]bool{}, required: map[string]bool{}, words: map[string]bool{}}

	for _, s := range stack.Services {
		for at, text := range references.Texts(s.Spec) {
			for _, r := range references.In(text) {
				u.referred[r.Name] = true
				u.required[r.Name] = u.required[r.Name] || !r.Optional
				u.words[r.Name] = u.words[r.Name] || at.Field == references.Command || at.Field == references.Entrypoint
			}
		}
	}

	return u
}

// Uses reports whether a variable has any effect.
func (u Usage) Uses(name string) bool {
	return u.IsFixed(name) || u.isBound(name)
}

// isBound reports whether the leader fills in a variable anywhere.
func (u Usage) isBound(name string) bool {
	return u.referred[name] || slices.ContainsFunc(u.stack.Services, func(s compose.Service) bool { return Inherits(&s, name) })
}

// UsesSecret reports whether a stored secret replaces one of the files.
func (u Usage) UsesSecret(key string) bool {
	return slices.ContainsFunc(u.stack.Secrets, func(p compose.Payload) bool { return p.Key == key })
}

// CanBind reports whether the leader can give a variable a value with the result that the files would have. The empty
// value also stands for a removal. Only the files know the default that then applies.
func (u Usage) CanBind(name, value string) bool {
	splits := u.words[name] && strings.ContainsAny(value, " \t\n\r\"'\\")

	return !u.IsFixed(name) && !splits && !(value == "" && u.referred[name])
}

// IsFixed reports whether only a deploy of the files can change a variable.
func (u Usage) IsFixed(name string) bool {
	_, fixed := u.stack.Fixed[name]
	forBuild := slices.ContainsFunc(u.stack.FixedPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	isSetting := name == cluster.HostVariable || strings.HasPrefix(name, "COMPOSE_")

	return fixed || !isSetting && (forBuild || u.stack.Untraced && !u.isBound(name))
}

// IsStale reports whether a variable is fixed to another value. The empty value also stands for none.
func (u Usage) IsStale(name, value string) bool {
	sum := cmp.Or(u.stack.Fixed[name], cluster.VariableSum(""))
	return u.IsFixed(name) && sum != cluster.VariableSum(value)
}

// Blank returns the variables that had values when the stack was deployed, and are not among values.
func (u Usage) Blank(values map[string]string) (names []string) {
	for name, required := range u.required {
		if _, stored := values[name]; required && !stored {
			names = append(names, name)
		}
	}
	slices.Sort(names)

	return names
}
