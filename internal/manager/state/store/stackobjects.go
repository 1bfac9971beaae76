package store

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// HasServicesOrNetworks reports whether a service or a network has the label of a stack.
func HasServicesOrNetworks(v View, stack string) bool {
	isService := func(s *cluster.Service) bool { return s.Spec.Labels[cluster.LabelStack] == stack }
	isNetwork := func(n *cluster.Network) bool { return !n.PendingDelete && n.Spec.Labels[cluster.LabelStack] == stack }

	return slices.ContainsFunc(v.Services(), isService) || slices.ContainsFunc(Networks.List(v), isNetwork)
}
