package plan

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
)

// keepVolumes returns the service with the present drivers and options of its volumes, and a
// warning if the files have others. A node rejects tasks whose volume options differ from those of
// the existing volume, so such a change would stop the service.
func keepVolumes(want *compose.Service, have *State) (_ *compose.Service, warning string) {
	var unchangedVolumes []string
	mounts := slices.Clone(want.Spec.TaskTemplate.ContainerSpec.Mounts)
	for i, m := range mounts {
		currentDriver, used := volumeInUse(have, &want.Spec, m.Source)
		if m.Type != mount.TypeVolume || m.Source == "" || !used || sameDriver(currentDriver, DriverOf(m)) {
			continue
		}
		options := mount.VolumeOptions{}
		if m.VolumeOptions != nil {
			options = *m.VolumeOptions
		}
		options.DriverConfig = currentDriver
		mounts[i].VolumeOptions = &options
		unchangedVolumes = append(unchangedVolumes, m.Source)
	}
	if len(unchangedVolumes) == 0 {
		return want, ""
	}
	out, container := *want, *want.Spec.TaskTemplate.ContainerSpec
	container.Mounts = mounts
	out.Spec.TaskTemplate.ContainerSpec = &container
	return &out, "volume " + strings.Join(unchangedVolumes, ", ") + " stays as it is: a volume cannot be changed, " +
		"and the file differs in its driver or options; for a new, empty volume, give it another name"
}

// volumeInUse returns the driver options that the stack's services have for a volume of a wanted service, and whether
// any of them mounts it. It skips other services that a client limited to another part of the swarm has put into the
// stack, since that client could otherwise choose where the volume's data goes.
func volumeInUse(have *State, want *swarm.ServiceSpec, name string) (*mount.Driver, bool) {
	for _, s := range have.Services {
		foreign := s.Spec.Name != want.Name && cluster.Squatter(s.Spec.Name, s.Spec.Labels, want.Labels) != nil
		if foreign || s.Spec.TaskTemplate.ContainerSpec == nil {
			continue
		}
		mounts := s.Spec.TaskTemplate.ContainerSpec.Mounts
		if i := slices.IndexFunc(mounts, func(m mount.Mount) bool { return m.Type == mount.TypeVolume && m.Source == name }); i >= 0 {
			return DriverOf(mounts[i]), true
		}
	}
	return nil, false
}

// DriverOf returns the volume driver of a mount, or nil.
func DriverOf(m mount.Mount) *mount.Driver {
	if m.VolumeOptions == nil {
		return nil
	}
	return m.VolumeOptions.DriverConfig
}

func sameDriver(a, b *mount.Driver) bool {
	x, y := cmp.Or(a, &mount.Driver{}), cmp.Or(b, &mount.Driver{})
	return cmp.Or(x.Name, "local") == cmp.Or(y.Name, "local") && maps.Equal(x.Options, y.Options)
}
