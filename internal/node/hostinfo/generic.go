package hostinfo

import (
	"encoding/csv"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
)

// maxGeneric is the maximum number of generic resources of a node.
const maxGeneric = 1024

// ParseGeneric parses a node's generic resources. Each line is a comma-separated list of KIND=NUMBER for
// discrete resources, which are interchangeable, and KIND=NAME for named ones.
func ParseGeneric(lines []string) ([]swarm.GenericResource, error) {
	bad := func(format string, args ...any) error {
		return errs.Invalidf("could not parse GenericResource: %s", fmt.Sprintf(format, args...))
	}
	values := map[string][]string{}
	for _, line := range lines {
		if line == "" {
			continue
		}
		terms, err := csv.NewReader(strings.NewReader(line)).Read()
		if err != nil || strings.Contains(line, "\n") {
			return nil, bad("%q is not a comma-separated list", line)
		}
		for _, term := range terms {
			kind, value, ok := strings.Cut(term, "=")
			kind, value = strings.TrimSpace(kind), strings.TrimSpace(value)
			if !ok || kind == "" || value == "" || strings.Contains(value, "=") {
				return nil, bad("incorrect term %s, missing '=' or malformed expression", term)
			}
			values[kind] = append(values[kind], value)
		}
	}
	var all []swarm.GenericResource
	for _, kind := range slices.Sorted(maps.Keys(values)) {
		named := values[kind]
		if n, err := strconv.ParseInt(named[0], 10, 64); err == nil && len(named) == 1 {
			if n < 0 {
				return nil, bad("cannot ask for negative resource %s", kind)
			}
			all = append(all, swarm.GenericResource{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: kind, Value: n}})
			continue
		}
		slices.Sort(named)
		for _, name := range slices.Compact(named) {
			if _, err := strconv.ParseInt(name, 10, 64); err == nil {
				return nil, bad("mixed discrete and named resources in expression '%s=%s'", kind, named)
			}
			all = append(all, swarm.GenericResource{NamedResourceSpec: &swarm.NamedGenericResource{Kind: kind, Value: name}})
		}
	}
	if len(all) > maxGeneric {
		return nil, bad("more than %d resources", maxGeneric)
	}
	return all, nil
}
