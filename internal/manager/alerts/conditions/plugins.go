package conditions

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// failingPlugins returns the host names of the nodes on which a managed plugin does not work, by the plugin's name.
func failingPlugins(v store.View) map[string]string {
	const shown = 5
	nodes := map[string][]string{}
	for _, n := range v.Nodes() {
		if n.Description == nil || n.Departed() { // the last word of a node that is down holds
			continue
		}
		for _, p := range n.Description.Engine.Plugins {
			if p.Type == cluster.PluginTypeFailing && (nodes[p.Name] != nil || len(nodes) < cluster.MaxPlugins) {
				nodes[p.Name] = append(nodes[p.Name], n.Hostname())
			}
		}
	}
	found := map[string]string{}
	for name, hosts := range nodes {
		slices.Sort(hosts)
		if found[name] = strings.Join(hosts[:min(len(hosts), shown)], ", "); len(hosts) > shown {
			found[name] += fmt.Sprintf(" and %d more", len(hosts)-shown)
		}
	}
	return found
}
