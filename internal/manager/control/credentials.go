package control

import (
	"cmp"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
)

// inheritedAuth returns the stored registry credentials for an update that brings none. They may be an admin's, so a limited
// client does not get them sent to another registry. from is ServiceOptions.AuthFrom.
func inheritedAuth(s *cluster.Service, spec *swarm.ServiceSpec, from string) string {
	old, auth := s.Written()
	previous := from == string(swarm.RegistryAuthFromPreviousSpec) // always checked: a client can ask for these without becoming the author
	if previous {
		old, auth = s.Previous, s.PreviousAuth
	}
	if a := cluster.AuthorOf(spec.Labels); auth == "" || !previous && !a.Limited() && !a.Scoped() {
		return auth
	}
	oldContainer := cmp.Or(old, &swarm.ServiceSpec{}).TaskTemplate.ContainerSpec
	if newContainer := spec.TaskTemplate.ContainerSpec; oldContainer == nil || newContainer == nil ||
		!confine.SameRegistry(oldContainer.Image, newContainer.Image) {
		return ""
	}
	return auth
}
