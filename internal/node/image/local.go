package image

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
)

type keepsLocal struct{}

// KeepLocal returns a context in which tags that were built, loaded or set on this host are neither replaced nor removed. A
// limited client may own the registry that such a name leads to.
func KeepLocal(ctx context.Context) context.Context {
	return context.WithValue(ctx, keepsLocal{}, true)
}

// protectedTag returns a tag of the image that ctx protects, or nil. A tag is local if its repository has no name with
// a digest, which pulls and pushes record. If only is not empty, other tags do not count.
func (e *entry) protectedTag(ctx context.Context, only string) reference.Named {
	for _, t := range e.tags {
		if ctx.Value(keepsLocal{}) != nil && !e.pulled(t) && (only == "" || t.String() == only) {
			return t
		}
	}
	return nil
}

// LocalID returns the id of the image ref, or "" if ref is an id or the image has been pulled from or pushed to the
// repository of ref.
func LocalID(ctx context.Context, s *Store, ref string) (string, error) {
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return "", nil // it is an id
	}
	name := named.String()
	if d, pinned := named.(reference.Digested); pinned { // look it up by id: the image may have lost its name
		name = d.Digest().String()
	}
	f, err := s.index.findWithAllNames(s.withNamespace(ctx), name)
	if err != nil || f.pulled(named) {
		return "", err
	}
	return f.id.String(), nil
}

// checkRemove returns an error if ctx protects the tag by which f was found or, if it was found by its id, any of its
// tags; see KeepLocal.
func (f found) checkRemove(ctx context.Context) error {
	only := ""
	if f.record != nil {
		only = f.record.Name
	}
	return refuseLocal("removing", f.protectedTag(ctx, only))
}

// checkReplace returns an error if ctx protects the tag named, and a pull would move it to another image, newID.
func checkReplace(ctx context.Context, s *Store, named reference.Named, newID digest.Digest) error {
	if ctx.Value(keepsLocal{}) == nil || !isTagged(named) {
		return nil
	}
	f, err := s.index.findWithAllNames(ctx, named.String())
	if errdefs.IsNotFound(err) || err == nil && f.id == newID {
		return nil
	}
	if err != nil {
		return err
	}
	return refuseLocal("replacing", f.protectedTag(ctx, named.String()))
}

// trustedTarget returns the descriptor to use for what a registry has answered. Under KeepLocal the registry is not
// trusted: for an image that is present, the result is the stored descriptor, which all its names share. local means
// that the image has a protected tag in that repository, so no digest may be recorded there: the tag would then count
// as pulled.
func trustedTarget(ctx context.Context, s *Store, named reference.Named, desc ocispec.Descriptor) (_ ocispec.Descriptor, local bool, err error) {
	if ctx.Value(keepsLocal{}) == nil {
		return desc, false, nil
	}
	all, err := s.index.entries(ctx)
	e := all[desc.Digest]
	if e == nil {
		return desc, false, err
	}
	return e.target, slices.ContainsFunc(e.tags, func(t reference.NamedTagged) bool {
		return t.Name() == named.Name() && e.protectedTag(ctx, t.String()) != nil
	}), nil
}

// refuseLocal returns the error for an action on a protected tag, or nil if tag is nil.
func refuseLocal(action string, tag reference.Named) error {
	if tag == nil {
		return nil
	}
	return errs.Deniedf("%s %s, which this host has not pulled, needs the role admin. An admin can do this instead", action, reference.FamiliarString(tag))
}
