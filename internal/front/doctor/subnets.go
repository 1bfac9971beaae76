package doctor

import (
	"context"
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// overlaps returns a text for each network whose subnet overlaps an address or route of a node, by "network NAME". It
// skips the node with the id except.
func overlaps(api *control.API, except string) map[string]string {
	v := api.Store.View()
	found := map[string]string{}
	for _, network := range v.Networks() {
		var hosts []string
		var text func(host string, ingress bool) string
		subnets := network.Subnets()
		for _, n := range v.Nodes() {
			if overlap, ok := subnets.Overlap(n.HostSubnets); ok && n.ID != except && n.Description != nil {
				hosts, text = append(hosts, n.Description.Hostname), overlap.Text
			}
		}
		if slices.Sort(hosts); len(hosts) > 0 && !network.PendingDelete {
			found["network "+network.Spec.Name] = text("node "+list(hosts), network.Spec.Ingress)
		}
	}
	return found
}

// overlapFindings returns the overlaps of all nodes.
func overlapFindings(api *control.API) (found []Finding) {
	all := overlaps(api, "")
	for _, about := range slices.Sorted(maps.Keys(all)) {
		found = append(found, Finding{About: "subnets", Level: Warning, Text: about + ": " + all[about], Do: health.SubnetOverlapRemedy})
	}
	return found
}

// ReportOverlaps updates the condition health.NodeOverlap, which only managers have.
func (d *Doctor) ReportOverlaps(ctx context.Context) {
	var found map[string]string
	if api, err := d.Member.Control(); err == nil {
		found = overlaps(api, d.Member.Info(ctx).NodeID) // this node reports its own as health.SubnetOverlap
	}
	d.Health.Replace(health.NodeOverlap, found)
}
