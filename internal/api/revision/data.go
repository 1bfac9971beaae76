package revision

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Databases returns the volumes with the files of a database server that a service writes to.
func (s *State) Databases(service string) (names []string) {
	live := s.Service(service)
	for _, v := range s.Volumes {
		if live == nil || v.Database == "" {
			continue
		}
		m, named := MountOf(&live.Spec, v.Name)
		usedAnonymously := !named && UsedBy(v, service)
		if named && !m.ReadOnly || usedAnonymously {
			names = append(names, v.Name)
		}
	}
	return names
}

// UsedBy reports whether a replica of a service has a volume now.
func UsedBy(v skepapi.NodeVolume, service string) bool {
	return v.HoldsReplica() && slices.Contains(v.Services, service)
}

// MountOf returns the mount by which a spec names a volume or has it as the writable copy of uploaded files. It does not
// find anonymous volumes, which a spec does not name.
func MountOf(spec *swarm.ServiceSpec, volume string) (m mount.Mount, found bool) {
	for _, m := range slices.Concat(cluster.MountsOf(spec), cluster.Copies(spec)) {
		if m.Type == mount.TypeVolume && m.Source == volume {
			return m, true
		}
	}
	return m, false
}

// IsDatabase reports whether a service runs a database server, and will do so on the same volume. A site that is built
// from the project is an application, whatever else its volume has. It needs Volumes.
func (s *State) IsDatabase(want *compose.Service) bool {
	isBuiltSite := want.Built && route.Meant(want.Spec.Labels)
	return !isBuiltSite && slices.ContainsFunc(s.Databases(want.Spec.Name), func(volume string) bool {
		_, named := MountOf(&s.Service(want.Spec.Name).Spec, volume)
		_, stays := MountOf(&want.Spec, volume)
		return stays || !named // a spec does not name an anonymous volume, which counts as staying
	})
}

// HoldsData reports whether a volume is kept or has a database, and does not just stand for a directory of its node.
func HoldsData(v skepapi.NodeVolume) bool { return (v.Kept || v.Database != "") && v.Directory == "" }

// IsPublic reports whether a spec publishes a port of its tasks at an address other than the loopback.
func IsPublic(spec *swarm.ServiceSpec, target uint32) bool {
	publishing, _ := cluster.PublishingOf(spec.Labels) // the managers refuse a bad label

	return slices.ContainsFunc(cmp.Or(spec.EndpointSpec, &swarm.EndpointSpec{}).Ports, func(port swarm.PortConfig) bool {
		addrs := publishing.Where(port) // empty for all addresses
		return port.TargetPort == target && (len(addrs) == 0 || slices.ContainsFunc(addrs, func(a netip.Addr) bool { return !a.IsLoopback() }))
	})
}
