package access

import (
	"slices"

	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
)

// Images has the rights of a request's client that concern images.
type Images struct{ id *Identity }

// ImagesOf returns the Images of a request.
func ImagesOf(r *Request) Images { return Images{r.id} }

// SeesAll reports whether the client can list all images of a host.
func (r Images) SeesAll() bool { return !r.id.Scoped() }

// SealedStacks returns the stacks of a sealed stack's client, and nil for other clients.
func (r Images) SealedStacks() []string {
	if !r.id.Sealed() {
		return nil
	}
	return r.id.Stacks
}

// Permit returns an error unless the client may build and look up images for a sealed stack.
func (r Images) Permit(stack string) error {
	if !r.id.Scoped() || slices.Contains(r.id.Stacks, stack) {
		return nil
	}
	return errs.Deniedf("%s may not use the images of the stack %.255s: its role is%s. %s", r.id.Name, stack, r.id.describeScope(),
		confine.Hint(r.id.Name, "--stack-add", stack))
}

// imageSupply has the routes by which clients bring images to a swarm.
var imageSupply = []string{"POST /build", "POST /grpc", "POST /session", "POST /images/load", "POST /images/{name...}/push"}

// refuseImageSupply returns an error if a client of stacks uses one of these routes. It says how such a client gets images.
func (id *Identity) refuseImageSupply(pattern string) error {
	if len(id.Stacks) == 0 || !slices.Contains(imageSupply, pattern) {
		return nil
	}
	if id.Confined {
		return errs.Deniedf("%s is a client of a sealed stack, and %s is outside of it: 'skep stack deploy' builds the services that have 'build'",
			id.Name, pattern)
	}
	return errs.Deniedf("%s needs the role %s for the whole swarm: %s has the role %s%s. An admin can seal the stack, so that "+
		"'skep stack deploy' builds its images: skep stack seal %s", pattern, RightOf(pattern).Role, id.Name, id.Role, id.describeScope(), id.Stacks[0])
}
