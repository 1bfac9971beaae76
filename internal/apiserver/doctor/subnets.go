package doctor

import (
	"context"
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// overlaps returns a finding for each network whose subnet overlaps a node's HostSubnets, by "network NAME". It
// skips the node with the id except.
func overlaps(api *control.API, except string) map[string]Finding {
	v := api.Store.View()
	found := map[string]Finding{}
	for _, network := range v.Networks() {
		var hosts []string
		var last cluster.Overlap
		subnets := network.Subnets()
		for _, n := range v.Nodes() {
			if overlap, ok := subnets.Overlap(n.HostSubnets); ok && n.ID != except && n.Description != nil {
				hosts = append(hosts, n.Description.Hostname)
				last = overlap
			}
		}
		if slices.Sort(hosts); len(hosts) > 0 && !network.PendingDelete {
			found["network "+network.Spec.Name] = Finding{About: "subnets", Level: Warning,
				Text: advice.Overlap(last, "node "+list(hosts), network.Spec.Ingress),
				Do:   health.OverlapRemedy(network.Spec.Name, network.Spec.Ingress)}
		}
	}
	return found
}

// overlapFindings returns the overlaps of all nodes.
func overlapFindings(api *control.API) (found []Finding) {
	all := overlaps(api, "")
	for _, about := range slices.Sorted(maps.Keys(all)) {
		f := all[about]
		f.Text = about + ": " + f.Text
		found = append(found, f)
	}
	return found
}

// ReportOverlaps updates the condition health.NodeOverlap, which only managers have.
func (d *Doctor) ReportOverlaps(ctx context.Context) {
	found := map[string]string{}
	if api, err := d.Member.Control(); err == nil {
		for about, f := range overlaps(api, d.Member.Info(ctx).NodeID) { // this node reports its own as health.SubnetOverlap
			found[about] = f.Text + "; " + f.Do
		}
	}
	d.Health.Replace(health.NodeOverlap, found)
}
