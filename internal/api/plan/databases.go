package plan

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// keepData adapts the older version of a service, to which a rollback returns, to the present data, and adds what it
// changes to p.Exceptions. The service keeps volumes that have been renamed since. A database keeps its newer image,
// because an older one may refuse files that the newer one has opened.
func (p *Plan) keepData(old *compose.Service, have *State) *compose.Service {
	live := have.Service(old.Spec.Name)
	if live == nil || live.Spec.TaskTemplate.ContainerSpec == nil {
		return old
	}
	want, c := new(*old), new(*old.Spec.TaskTemplate.ContainerSpec)
	want.Spec.TaskTemplate.ContainerSpec, c.Mounts = c, slices.Clone(c.Mounts)
	for i, m := range c.Mounts {
		for _, present := range cluster.NamedVolumes(&live.Spec) {
			if have.swapsForEmpty(present, m) {
				c.Mounts[i] = present
				p.Exceptions = append(p.Exceptions,
					fmt.Sprintf("service %s keeps the volume %s, since %s no longer exists", live.Spec.Name, present.Source, m.Source))
			}
		}
	}
	image := live.Spec.TaskTemplate.ContainerSpec.Image
	getsOldFiles := p.Data && have.restores(live.Spec.Name, cluster.BackupVolumes) && !have.restores(live.Spec.Name, cluster.BackupDump)
	if image == c.Image {
		return want
	}
	if p.sparesImage(live, have) {
		return p.keepImage(want, live, "service", "since it is healthy and may have upgraded its data")
	}

	// No other major version of PostgreSQL can read the files, however badly the present one works.
	if version := have.dataVersion(&live.Spec); version != 0 && have.IsDatabase(want) && !getsOldFiles {
		if postgresVersion(&live.Spec) == version && postgresVersion(&want.Spec) != version {
			return p.keepImage(want, live, "database", "whose files no other major version can read")
		}
	}

	// The older image returns if it gets the files that it wrote, or if the newer one does not work and no data is restored.
	works := have.imageWorks(live) || p.Cause == cluster.ByAutoRollback && have.imageServedAfter(live, p.BackTo)
	if !have.IsDatabase(want) || getsOldFiles || !p.Data && !works {
		return want
	}

	return p.keepImage(want, live, "database", "which has opened its data")
}

// sparesImage reports whether an undo leaves a service on its newer image, because it keeps data and has done nothing wrong.
func (p *Plan) sparesImage(live *swarm.Service, have *State) bool {
	name := live.Spec.Name
	if p.Cause != cluster.ByAutoRollback || name == p.Culprit || len(have.Databases(name)) > 0 {
		return false
	}

	writes := func(v skepapi.NodeVolume) bool {
		m, named := revision.MountOf(&live.Spec, v.Name)
		return revision.HoldsData(v) && revision.UsedBy(v, name) && (!named || !m.ReadOnly)
	}
	serves := func(t swarm.Task) bool {
		return t.Status.State == swarm.TaskStateRunning && t.Spec.ContainerSpec.Image == live.Spec.TaskTemplate.ContainerSpec.Image
	}

	return slices.ContainsFunc(have.Volumes, writes) && slices.ContainsFunc(have.Tasks[live.ID], serves) && have.imageWorks(live)
}

// keepImage gives want, which must have its own container, the image of live, and adds an exception with the reason.
func (p *Plan) keepImage(want *compose.Service, live *swarm.Service, noun, reason string) *compose.Service {
	image := live.Spec.TaskTemplate.ContainerSpec.Image
	want.Spec.TaskTemplate.ContainerSpec.Image = image

	name, _, _ := strings.Cut(image, "@")
	p.Exceptions = append(p.Exceptions, fmt.Sprintf("the %s %s stays on its newer image (%s), %s", noun, live.Spec.Name, name, reason))

	return withLabel(want, compose.LabelImage, live.Spec.Labels[compose.LabelImage])
}

// swapsForEmpty reports whether the mount next replaces present, whose volume has data, with a named volume that does
// not exist yet.
func (s *State) swapsForEmpty(present, next mount.Mount) bool {
	isNamedVolume := cluster.OnNodeDisk(next) && next.Source != ""
	return isNamedVolume && !cluster.IsCopy(present.Source) && path.Clean(next.Target) == path.Clean(present.Target) &&
		slices.ContainsFunc(s.Volumes, func(v skepapi.NodeVolume) bool { return v.Name == present.Source && revision.HoldsData(v) }) &&
		!slices.ContainsFunc(s.Volumes, func(v skepapi.NodeVolume) bool { return v.Name == next.Source })
}

// imageWorks reports whether the present image of a service works: a task with it has been running for a minute, or one
// has started and none has failed.
func (s *State) imageWorks(live *swarm.Service) bool {
	started, crashed := false, false
	for _, t := range s.Tasks[live.ID] {
		if t.Spec.ContainerSpec == nil || t.Spec.ContainerSpec.Image != live.Spec.TaskTemplate.ContainerSpec.Image {
			continue
		} else if t.Status.State == swarm.TaskStateRunning && s.Now.Sub(t.Status.Timestamp) > time.Minute {
			return true
		}
		started, crashed = started || t.Status.ContainerStatus != nil && t.Status.ContainerStatus.ContainerID != "", crashed || failed(t)
	}
	return started && !crashed
}

// imageServedAfter reports whether a revision after the one with a number has served with the present image of a service.
func (s *State) imageServedAfter(live *swarm.Service, number int) bool {
	image := live.Spec.TaskTemplate.ContainerSpec.Image
	for r, c := range s.applied() {
		service := c.Service(live.Spec.Name)
		hasImage := service != nil && service.Spec.TaskTemplate.ContainerSpec.Image == image
		if hasImage && r.Number > number && r.HasServed() {
			return true
		}
	}
	return false
}

// restores reports whether a rollback with data restores a backup of a kind for a service.
func (s *State) restores(service string, kind cluster.BackupKind) bool {
	return slices.ContainsFunc(s.Restores, func(b cluster.Backup) bool { return b.Kind == kind && cmp.Or(b.Owner, b.Service) == service })
}
