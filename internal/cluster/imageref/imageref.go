// Package imageref brings references to images into the form in which managers and nodes compare them.
package imageref

import (
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// Of returns the images that the tasks of a spec need, in their full form. spec may be nil.
func Of(spec *swarm.ServiceSpec) (refs []string) {
	if spec == nil || spec.TaskTemplate.ContainerSpec == nil {
		return nil
	}
	c := spec.TaskTemplate.ContainerSpec
	add := func(image string) {
		if ref := Full(image); ref != "" {
			refs = append(refs, ref)
		}
	}
	add(c.Image)
	for _, image := range cluster.MountedImages(c.Mounts) {
		add(image)
	}
	return refs
}

// Full returns a reference with its registry and either a digest or a tag. It returns "" for an id or an
// invalid reference.
func Full(image string) string {
	named, err := reference.ParseDockerRef(image)
	if err != nil || reference.FamiliarName(named) == "sha256" { // an id sha256:HEX parses as a name with a tag
		return ""
	}
	return named.String()
}

// IsShipped reports whether a reference in its full form names an image that is part of skep on every node.
func IsShipped(ref string) bool {
	return ref == Full(cluster.ShippedImage) || ref == Full(cluster.GatewayImage)
}
