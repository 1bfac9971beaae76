package references

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Masks has the results of Display for the places of a service that have the values of variables, by Place.String. It
// lacks the environment, which is hidden as a whole.
type Masks map[string]string

// MasksOf returns the masks in the labels of a service. A label that is not understood has none.
func MasksOf(serviceLabels map[string]string) (m Masks) {
	_ = json.Unmarshal([]byte(serviceLabels[labels.StackReferences]), &m)
	return m
}

// Label returns the value of the label labels.StackReferences.
func (m Masks) Label() string {
	encoded, _ := json.Marshal(m) // it has only strings
	return string(encoded)
}

// Apply is the Rewriter that shows a text with the names of its variables.
func (m Masks) Apply(at Place, text string) string { return cmp.Or(m[at.String()], text) }

// Mask returns a spec with the names of variables in place of their values, except in its environment.
func Mask(spec swarm.ServiceSpec) swarm.ServiceSpec {
	m := MasksOf(spec.Labels)
	if len(m) == 0 {
		return spec
	}

	return Rewrite(spec, m.Apply)
}

// NeedsMask reports whether a value in a place must be masked. Host names are public, and clients need them.
func NeedsMask(at Place) bool {
	hasHostNames := at.Key == labels.HTTPHost || strings.HasSuffix(at.Key, ".rule")
	return at.Field != Environment && !(at.Field == ServiceLabels && hasHostNames)
}

// Covers reports whether a field has a mask.
func (m Masks) Covers(field string) bool {
	for place := range m {
		if strings.HasPrefix(place, field+".") {
			return true
		}
	}

	return false
}
