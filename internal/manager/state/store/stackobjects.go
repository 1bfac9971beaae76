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

// ServicesOf returns the services with the label of a stack.
func ServicesOf(v View, stack string) []*cluster.Service {
	return slices.DeleteFunc(slices.Clone(v.Services()), func(s *cluster.Service) bool {
		return s.Spec.Labels[cluster.LabelStack] != stack
	})
}

// OwnServices returns the services of a stack that a client owns, without the jobs of their hooks. rights is nil for
// all rights.
func OwnServices(v View, stack string, rights *cluster.ClientRights) []*cluster.Service {
	return slices.DeleteFunc(ServicesOf(v, stack), func(s *cluster.Service) bool {
		return s.HookOf != nil || !rights.Owns(s.Spec.Labels)
	})
}

// PutStack returns the write that creates or updates the record of a stack.
func PutStack(v View, s *cluster.Stack) Change {
	if Stacks.Get(v, s.Name) == nil {
		return Stacks.Create(s)
	}

	return Stacks.Update(s)
}

// HasObjects reports whether a stack has a service, a network, a volume, a secret or a config.
func HasObjects(v View, stack string) bool {
	return Occupied(v, stack) || len(ObjectNames(v, stack)) > 0
}

// ObjectNames returns the kinds and names of the networks, secrets and configs of a stack, by their ids.
func ObjectNames(v View, stack string) map[string]string {
	names := map[string]string{}

	for _, n := range v.Networks() {
		if n.Spec.Labels[cluster.LabelStack] == stack && !n.PendingDelete {
			names[n.ID] = "network " + n.Spec.Name
		}
	}
	for _, s := range Secrets.List(v) {
		if s.Spec.Labels[cluster.LabelStack] == stack {
			names[s.ID] = "secret " + s.Spec.Name
		}
	}
	for _, c := range Configs.List(v) {
		if c.Spec.Labels[cluster.LabelStack] == stack {
			names[c.ID] = "config " + c.Spec.Name
		}
	}

	return names
}
