package references

import (
	"cmp"
	"maps"
	"regexp"
	"slices"

	"github.com/moby/moby/api/types/swarm"
)

// displayed matches a reference in a result of Display.
var displayed = regexp.MustCompile(`\$\{(\w+)\}`)

// Values returns what a text has in place of the variables of its mask. It returns nil if the mask is of another text.
func Values(mask, text string) map[string]string {
	names, literals := displayed.FindAllStringSubmatch(mask, -1), displayed.Split(mask, -1)
	if len(names) == 0 {
		return nil
	}

	pattern := "(?s)^" + regexp.QuoteMeta(literals[0])
	for _, literal := range literals[1:] {
		pattern += "(.*?)" + regexp.QuoteMeta(literal)
	}

	compiled, err := regexp.Compile(pattern + "$")
	if err != nil || !compiled.MatchString(text) {
		return nil
	}

	values := map[string]string{}
	for i, value := range compiled.FindStringSubmatch(text)[1:] {
		if value != names[i][0] { // otherwise the text has ${NAME} itself, as for a shell
			values[names[i][1]] = value
		}
	}

	// With the values, the mask must yield the text again. It does not if they were split in the wrong place.
	if Unmask(mask, values) != text {
		return nil
	}

	return values
}

// Unmask returns a mask with texts in place of those variables that have one.
func Unmask(mask string, texts map[string]string) string {
	return displayed.ReplaceAllStringFunc(mask, func(variable string) string {
		if text, known := texts[variable[2:len(variable)-1]]; known {
			return text
		}
		return variable
	})
}

// Separate is Mask for a user who edits the result. It also returns the values, and applies only the masks that Unmask can
// reverse with those.
func Separate(spec swarm.ServiceSpec) (masked swarm.ServiceSpec, values map[string]string) {
	masks, texts := MasksOf(spec.Labels), Texts(spec)
	byMask := func(a, b Place) int { return cmp.Compare(a.String(), b.String()) }

	values = map[string]string{}
	for _, at := range slices.SortedFunc(maps.Keys(texts), byMask) {
		maps.Copy(values, Values(masks[at.String()], texts[at]))
	}

	return Rewrite(spec, func(at Place, text string) string {
		if mask := masks.Apply(at, text); Unmask(mask, values) == text {
			return mask
		}
		return text
	}), values
}
