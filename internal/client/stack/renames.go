package stack

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// checkRenames looks in have.Volumes for the data of a service or stack that seems to be renamed. It refuses a plan that
// would run a service under both names, and warns of a new volume beside the data of a former stack.
func checkRenames(d *Deployment, have *revision.State) (err error) {
	for s, service := range d.written() {
		err = errors.Join(err, checkRenamed(d, s, &service.Spec, have))
	}
	return err
}

// checkRenamed is checkRenames for one service.
func checkRenamed(d *Deployment, s *skepapi.PlanStep, spec *swarm.ServiceSpec, have *revision.State) error {
	volumes := have.Volumes
	for _, m := range cluster.NamedVolumes(spec) {
		named := slices.DeleteFunc(slices.Clone(volumes), func(v skepapi.NodeVolume) bool { return v.Name != m.Source })
		if len(named) == 0 {
			if former := formerVolume(d.Stack, m, volumes); former != "" {
				start := "empty"
				if len(cluster.MountedImages([]mount.Mount{m})) > 0 {
					start = "with its seed"
				}
				s.Warn(fmt.Sprintf("the volume %s is new and starts %s. If it should have the data of %s, run "+
					"'skep volume rename %[3]s %[1]s'", m.Source, start, former))
			}
			continue
		}
		// A renamed service shows as a new one that mounts an existing kept volume.
		kept := slices.ContainsFunc(named, func(v skepapi.NodeVolume) bool { return v.Kept })
		if s.Verb != skepapi.Create || labels.Parse(spec.Labels).ShareData || !kept {
			continue
		}
		for _, old := range have.Services {
			notPruned := slices.ContainsFunc(d.Steps, func(x skepapi.PlanStep) bool {
				return x.Kind == skepapi.KindService && x.Name == old.Spec.Name && x.Verb == skepapi.Keep
			})
			inFiles := d.Service(old.Spec.Name) != nil
			if notPruned && !inFiles && writesAlike(&old.Spec, spec, m) {
				return errs.Conflictf("service %s would write to the volume %s beside %s, which is in none of the files. If you have renamed it, "+
					"deploy with --prune. If both can safely write there, set the label %s=true", s.Name, m.Source, old.Spec.Name, labels.ShareData)
			}
		}
	}
	return nil
}

// writesAlike reports whether old runs the image of spec, and both write to the volume of m at its path.
func writesAlike(old, spec *swarm.ServiceSpec, m mount.Mount) bool {
	r := old.Mode.Replicated
	return !m.ReadOnly && r != nil && (r.Replicas == nil || *r.Replicas > 0) && cluster.ImageName(old) == cluster.ImageName(spec) &&
		slices.ContainsFunc(cluster.NamedVolumes(old), func(x mount.Mount) bool { return x.Source == m.Source && x.Target == m.Target && !x.ReadOnly })
}

// formerVolume returns the volume that m may have mounted before its stack was renamed, such as old_db for new_db, or "".
// That volume is kept, and no active replica has its data there.
func formerVolume(stack string, m mount.Mount, volumes []skepapi.NodeVolume) string {
	key, scoped := strings.CutPrefix(m.Source, compose.Scoped(stack, ""))
	for _, v := range volumes {
		if v.Kept && scoped && !v.HoldsReplica() && v.Name == compose.Scoped(v.Labels[compose.LabelStack], key) {
			return v.Name
		}
	}
	return ""
}
