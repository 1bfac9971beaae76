package seal

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/route"
)

// InForce returns the seals with the host names that they reserve. A removed stack reserves none. Once it gets a service
// again, it has those that are still free; deploying is the stack that is about to get one, or "".
func InForce(v store.View, deploying string) cluster.Seals {
	seals := v.Seals()

	for name, stored := range seals {
		if !store.Stacks.Get(v, name).IsRemoved() || len(stored.HostNames) == 0 {
			continue
		}

		seal := *stored
		seal.HostNames = nil
		ofStack := func(s *cluster.Service) bool { return s.Spec.Labels[cluster.LabelStack] == name }
		if name == deploying || slices.ContainsFunc(v.Services(), ofStack) {
			seal.HostNames = FreeHostNames(v, name, stored.HostNames)
		}
		seals[name] = &seal
	}

	return seals
}

// FreeHostNames returns those of a stack's names and wildcards that no service or seal outside of it has a part of.
func FreeHostNames(v store.View, stack string, names []string) []string {
	var taken []string
	for _, s := range v.Services() {
		if s.Spec.Labels[cluster.LabelStack] != stack && route.Meant(s.Spec.Labels) {
			c := route.Parse(s.Spec.Name, s.Spec.Labels)
			taken = slices.Concat(taken, c.Hosts(), c.Domains(), c.Unserved)
		}
	}

	var reserved []string
	for _, s := range store.Stacks.List(v) {
		if s.Name != stack && s.Seal != nil && !s.IsRemoved() {
			reserved = append(reserved, s.Seal.HostNames...)
		}
	}

	// The wildcard of a route only gets what no other route has, so it takes no name below it.
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		covers := func(other string) bool { return cluster.CoversHostName([]string{name}, strings.ToLower(other)) }
		return slices.ContainsFunc(taken, covers) || slices.ContainsFunc(reserved, covers) || cluster.CoversHostName(reserved, name)
	})
}
