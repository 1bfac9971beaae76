package assign

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// A gateway of 1.0.0 reads labels instead of compiled routes. The conversion of its settings replaces it, and this file
// keeps it serving until then.

// needsLabels reports whether a task of the gateway g still runs with the settings that 1.0.0 has written. After
// `skep gateway update` it is false, since the labels could then serve what the new settings hide.
func needsLabels(v store.View, g *cluster.Service) bool {
	return slices.ContainsFunc(v.TasksOf(g.ID), func(t *cluster.Task) bool {
		version := v.SpecOf(g.ID, t.SpecVersion)
		if version == nil || !t.MayBeAlive() {
			return false
		}

		template := &version.Spec.TaskTemplate
		settings, err := cluster.GatewaySettingsIn(template)
		return err == nil && settings.Format == 0 && template.ForceUpdate == g.Spec.TaskTemplate.ForceUpdate
	})
}

// addLabels adds the labels of a service to its route, unless it has a login, which such a gateway would skip.
func addLabels(r *nodeapi.Route, s *cluster.Service, compiled *route.Service) {
	hasLogin := slices.ContainsFunc(compiled.Limits, func(m route.Middleware) bool {
		_, is := m.(*route.Login)
		return is
	})
	if !hasLogin {
		r.Labels, r.Port = route.Labels(s.Spec.Labels), cluster.DefaultHTTPPort(s.Spec)
	}
}
