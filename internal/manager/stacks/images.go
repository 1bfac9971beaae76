package stacks

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

func sealedStack(v store.View, name string) (*cluster.Stack, error) {
	if s := store.Stacks.Get(v, name); s != nil && s.Seal != nil {
		return s, nil
	}
	return nil, errs.Conflictf("the stack %.255s is not sealed. An admin can seal it: skep stack seal %.255[1]s", name)
}

// ImageRights returns the rights of a sealed stack.
func (a *API) ImageRights(ctx context.Context, stack string) (nodeapi.ImageRights, error) {
	return calls.Ask(ctx, a.calls, "stack.images", stack, a.imageRights)
}

func (a *API) imageRights(_ context.Context, stack string) (nodeapi.ImageRights, error) {
	v := a.calls.Store.View()
	s, err := sealedStack(v, stack)
	if err != nil {
		return nodeapi.ImageRights{}, err
	}
	return seal.ImageRights(v, s), nil
}

type builtImage struct{ Stack, Digest string }

// Built lets a sealed stack run the result of its build. The digest must come from the node that has built it.
func (a *API) Built(ctx context.Context, stack, digest string) error {
	_, err := calls.Ask(ctx, a.calls, "stack.built", builtImage{stack, digest}, a.built)
	return err
}

func (a *API) built(ctx context.Context, r builtImage) (none struct{}, err error) {
	if err := digest.Digest(r.Digest).Validate(); err != nil {
		return none, errs.Invalidf("the built image %.100q: %v", r.Digest, err)
	}
	return none, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		s, err := sealedStack(v, r.Stack)
		if err != nil {
			return nil, err
		}
		return seal.AddImage(v, s, r.Digest), nil
	})
}
