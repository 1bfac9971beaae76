package volume

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// filter converts the API's filters to a predicate. The values of one key are alternatives, except those of
// label and label!, which are evaluated together. Keys that are not in known are an error.
func (s *Store) filter(f filters.Filters, known ...string) (func(record) bool, error) {
	tests := []func(record) bool{func(r record) bool { return filters.MatchesPrune(f, r.Labels) }}
	for key, values := range f {
		if !slices.Contains(known, key) {
			return nil, errs.Invalidf("invalid filter '%s'", key)
		}
		if key == "label" || key == "label!" {
			continue
		}
		var alternatives []func(record) bool
		for v := range values {
			t, err := s.predicate(key, v)
			if err != nil {
				return nil, err
			}
			alternatives = append(alternatives, t)
		}
		if len(alternatives) > 0 {
			tests = append(tests, func(r record) bool {
				return slices.ContainsFunc(alternatives, func(t func(record) bool) bool { return t(r) })
			})
		}
	}
	return func(r record) bool {
		return !slices.ContainsFunc(tests, func(t func(record) bool) bool { return !t(r) })
	}, nil
}

func (s *Store) predicate(key, v string) (func(record) bool, error) {
	switch key {
	case "dangling", "all":
		want, err := strconv.ParseBool(v)
		if err != nil {
			return nil, errs.Invalidf("invalid filter '%s=[%s]'", key, v)
		}
		if key == "all" {
			return func(record) bool { return true }, nil // Prune evaluates "all" itself
		}
		return func(r record) bool { return (len(s.users(r.Name)) == 0) == want }, nil
	case "driver":
		return func(r record) bool { return pluginclient.SameName(v, r.driver()) }, nil
	}
	// The key is "name": a regular expression or, if it is not a valid one, a substring.
	re, err := regexp.Compile(v)
	if err != nil {
		return func(r record) bool { return strings.Contains(r.Name, v) }, nil
	}
	return func(r record) bool { return re.MatchString(r.Name) }, nil
}
