package control

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// withoutLogPlugin returns a task's spec without its log driver if that is a managed plugin, which checks its options
// itself. A driver that neither the swarm nor a node knows stays in the spec, so that a misspelt name is refused before
// an update stops any task.
func withoutLogPlugin(v store.View, t swarm.TaskSpec) *swarm.TaskSpec {
	if t.LogDriver != nil && hasPlugin(v, t.LogDriver.Name) {
		t.LogDriver = nil
	}
	return &t
}

// hasPlugin reports whether name is a plugin of the swarm, or a managed plugin of a node that may be a log driver.
func hasPlugin(v store.View, name string) bool {
	ofSwarm := func(p *cluster.Plugin) bool { return !p.Removed && cluster.SamePlugin(p.Name, name) }
	ofNode := func(p swarm.PluginDescription) bool {
		managed := cluster.SamePlugin(p.Name, name) && strings.Contains(p.Name, ":") // built-in drivers have no tag
		return managed && slices.Contains([]string{"Log", cluster.PluginTypeDisabled, cluster.PluginTypeFailing}, p.Type)
	}
	return slices.ContainsFunc(store.Plugins.List(v), ofSwarm) || slices.ContainsFunc(v.Nodes(), func(n *cluster.Node) bool {
		return n.Description != nil && slices.ContainsFunc(n.Description.Engine.Plugins, ofNode)
	})
}
