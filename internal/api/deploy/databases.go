package deploy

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
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// databases returns the volumes with the files of a database server that a service writes to.
func (s *State) databases(service string) (names []string) {
	live := s.Service(service)
	for _, v := range s.Volumes {
		if live == nil || v.Database == "" {
			continue
		}
		m, named := mountOf(&live.Spec, v.Name)
		usedAnonymously := !named && usedBy(v, service)
		if named && !m.ReadOnly || usedAnonymously {
			names = append(names, v.Name)
		}
	}
	return names
}

// usedBy reports whether a replica of a service has a volume now.
func usedBy(v skepapi.NodeVolume, service string) bool {
	return v.HoldsReplica() && slices.Contains(v.Services, service)
}

// mountOf returns the mount by which a spec names a volume or has it as the writable copy of uploaded files. It does not
// find anonymous volumes, which a spec does not name.
func mountOf(spec *swarm.ServiceSpec, volume string) (m mount.Mount, found bool) {
	for _, m := range slices.Concat(cluster.MountsOf(spec), cluster.Copies(spec)) {
		if m.Type == mount.TypeVolume && m.Source == volume {
			return m, true
		}
	}
	return m, false
}

// IsDatabase reports whether a service runs a database server, and will do so on the same volume. A site that is built
// from the project is an application, whatever else its volume has. It needs ReadData.
func (s *State) IsDatabase(want *compose.Service) bool {
	isBuiltSite := want.Built && route.Meant(want.Spec.Labels)
	return !isBuiltSite && slices.ContainsFunc(s.databases(want.Spec.Name), func(volume string) bool {
		_, named := mountOf(&s.Service(want.Spec.Name).Spec, volume)
		_, stays := mountOf(&want.Spec, volume)
		return stays || !named // a spec does not name an anonymous volume, which counts as staying
	})
}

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
	// The older image returns if it gets the files that it wrote, or if the newer one does not work and no data is restored.
	if image == c.Image || !have.IsDatabase(want) || getsOldFiles || !p.Data && !have.imageWorks(live) {
		return want
	}
	c.Image = image
	name, _, _ := strings.Cut(image, "@")
	p.Exceptions = append(p.Exceptions, fmt.Sprintf("the database %s stays on its newer image (%s), which has opened its data", live.Spec.Name, name))
	return withLabel(want, compose.LabelImage, live.Spec.Labels[compose.LabelImage])
}

// swapsForEmpty reports whether the mount next replaces present, whose volume has data, with a named volume that does
// not exist yet.
func (s *State) swapsForEmpty(present, next mount.Mount) bool {
	isNamedVolume := cluster.OnNodeDisk(next) && next.Source != ""
	return isNamedVolume && !cluster.IsCopy(present.Source) && path.Clean(next.Target) == path.Clean(present.Target) &&
		slices.ContainsFunc(s.Volumes, func(v skepapi.NodeVolume) bool { return v.Name == present.Source && holdsData(v) }) &&
		!slices.ContainsFunc(s.Volumes, func(v skepapi.NodeVolume) bool { return v.Name == next.Source })
}

// holdsData reports whether a volume is kept or has a database, and does not just stand for a directory of its node.
func holdsData(v skepapi.NodeVolume) bool { return (v.Kept || v.Database != "") && v.Directory == "" }

// imageWorks reports whether the present image of a service works: a task with it has been running for a minute, or one
// has started and none has failed.
func (s *State) imageWorks(live *swarm.Service) bool {
	started, crashed := false, false
	for _, t := range s.tasks[live.ID] {
		if t.Spec.ContainerSpec == nil || t.Spec.ContainerSpec.Image != live.Spec.TaskTemplate.ContainerSpec.Image {
			continue
		} else if t.Status.State == swarm.TaskStateRunning && s.readAt.Sub(t.Status.Timestamp) > time.Minute {
			return true
		}
		started, crashed = started || t.Status.ContainerStatus != nil && t.Status.ContainerStatus.ContainerID != "", crashed || failed(t)
	}
	return started && !crashed
}

// restores reports whether a rollback with data restores a backup of a kind for a service.
func (s *State) restores(service string, kind cluster.BackupKind) bool {
	return slices.ContainsFunc(s.Restores, func(b cluster.Backup) bool { return b.Kind == kind && cmp.Or(b.Owner, b.Service) == service })
}
