package stack

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
)

// warnOfMissingVolumes adds a warning to each service that mounts an external volume which no node has, and returns
// a line for each of these.
func warnOfMissingVolumes(ctx context.Context, d *Deployment) (missing []string) {
	for s, service := range d.written() {
		for _, m := range cluster.NamedVolumes(&service.Spec) {
			isExternal := m.VolumeOptions == nil || m.VolumeOptions.Labels[compose.LabelStack] == ""
			if !isExternal || !slices.Contains(d.MissingVolumes, m.Source) {
				continue
			}

			// This host may have created the volume a moment ago, or one of its plugins may have it.
			if _, err := d.api.VolumeInspect(ctx, m.Source, client.VolumeInspectOptions{}); err != nil {
				s.Warn(fmt.Sprintf("no node has the external volume %s, so %s will be a new, empty volume: check its name", m.Source, m.Target))
				missing = append(missing, fmt.Sprintf("service %s: %s", s.Name, m.Source))
			}
		}
	}
	return missing
}
