package stack

import (
	"context"
	"fmt"
	"slices"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
)

// checkPlan asks the managers to validate a plan before anything is created.
func checkPlan(ctx context.Context, p *deploy.Plan, docker command.Cli, have *deploy.State, warn func(string)) error {
	result, err := p.Check(ctx, docker.Client(), have, warn)
	warnOfMissingVolumes(ctx, p, docker.Client(), result.MissingVolumes)
	return err
}

// warnOfMissingVolumes adds a warning to each service that mounts one of the missing volumes as an external one.
func warnOfMissingVolumes(ctx context.Context, p *deploy.Plan, api client.APIClient, missing []string) {
	for i := range p.Steps {
		s := &p.Steps[i]
		if s.Kind != deploy.KindService || s.Service == nil {
			continue
		}
		for _, m := range cluster.NamedVolumes(&s.Service.Spec) {
			isExternal := m.VolumeOptions == nil || m.VolumeOptions.Labels[compose.LabelStack] == ""
			if !isExternal || !slices.Contains(missing, m.Source) {
				continue
			}
			// This host may have created the volume a moment ago, or one of its plugins may have it.
			if _, err := api.VolumeInspect(ctx, m.Source, client.VolumeInspectOptions{}); err != nil {
				s.Warn(fmt.Sprintf("no node has the external volume %s, so %s will be a new, empty volume: check its name", m.Source, m.Target))
				p.MissingVolumes = append(p.MissingVolumes, fmt.Sprintf("service %s: %s", s.Name, m.Source))
			}
		}
	}
}
