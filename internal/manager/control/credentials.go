package control

import (
	"slices"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// inheritedAuth returns the stored registry credentials for an update that brings none. They may be an admin's, so a limited
// client does not get them sent to another registry.
func inheritedAuth(s *cluster.Service, spec *swarm.ServiceSpec, from string) string {
	old, auth := s.Written()
	if from == string(swarm.RegistryAuthFromPreviousSpec) {
		old, auth = s.Previous, s.PreviousAuth
	}
	if auth == "" || cluster.AuthorOf(spec.Labels) == nil {
		return auth
	}
	known := registriesOf(old)
	if slices.ContainsFunc(registriesOf(spec), func(host string) bool { return !slices.Contains(known, host) }) {
		return ""
	}
	return auth
}

// registriesOf returns the registries from which nodes pull for a service. A name that is not valid yet, such as one with a
// template, stands for itself.
func registriesOf(spec *swarm.ServiceSpec) (hosts []string) {
	if spec == nil || spec.TaskTemplate.ContainerSpec == nil {
		return nil
	}
	images := []string{spec.TaskTemplate.ContainerSpec.Image}
	for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
		if m.Type == mount.TypeImage {
			images = append(images, m.Source)
		}
	}
	for _, image := range images {
		if named, err := reference.ParseNormalizedNamed(image); err == nil {
			image = reference.Domain(named)
		}
		hosts = append(hosts, image)
	}
	return hosts
}
