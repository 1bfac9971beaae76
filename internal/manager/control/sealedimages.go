package control

import (
	"cmp"
	"context"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// AdmitImage records the image of a spec in a sealed stack, if the stack can pull it with the credentials of the request.
// It adds the digest to the spec. old is nil for a new service.
func (a *Services) AdmitImage(ctx context.Context, spec *swarm.ServiceSpec, old *cluster.Service, auth string) error {
	v := a.store.View()
	stack, image := v.SealedStackOf(&cluster.Service{Spec: spec}), cluster.OwnBuild(imageOf(spec))
	if a.Registry == nil || stack == nil || image == "" || seal.MayRun(stack, image) {
		return nil
	}
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil || imageref.Full(image) == "" {
		return errs.Invalidf("the stack %s is sealed: its images need names, and %.255q is not one", stack.Name, image)
	}
	_, pinned := named.(reference.Digested)
	digest, err := a.Registry(ctx, seal.ImageRights(v, stack), image, auth)
	if err != nil && !pinned && old != nil { // the service keeps its image while the registry is down
		written, _ := old.Written()
		if tag, last, found := strings.Cut(imageOf(written), "@"); found && imageref.Full(tag) == imageref.Full(image) {
			digest, err = last, nil
		}
	}
	if err != nil {
		return errs.Invalidf("the stack %s is sealed, and has neither built nor can pull the image %s: %v", stack.Name, image, err)
	}
	if !pinned {
		c := *spec.TaskTemplate.ContainerSpec
		c.Image = reference.FamiliarString(reference.TagNameOnly(named)) + "@" + digest
		spec.TaskTemplate.ContainerSpec = &c
	}
	return a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		if stack := v.SealedStackOf(&cluster.Service{Spec: spec}); stack != nil {
			return seal.AddImage(v, stack, digest), nil
		}
		return nil, nil
	})
}

// imageOf returns the image of a spec, which may be nil.
func imageOf(spec *swarm.ServiceSpec) string {
	return cmp.Or(cmp.Or(spec, &swarm.ServiceSpec{}).TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Image
}

// changesRepository reports whether spec has another repository than the one whose credentials it would inherit. from is
// ServiceOptions.AuthFrom.
func changesRepository(s *cluster.Service, spec *swarm.ServiceSpec, from string) bool {
	old, _ := s.Written()
	if from == string(swarm.RegistryAuthFromPreviousSpec) {
		old = s.Previous
	}
	x, errX := reference.ParseNormalizedNamed(imageOf(old))
	y, errY := reference.ParseNormalizedNamed(imageOf(spec))
	return errX != nil || errY != nil || x.Name() != y.Name()
}
