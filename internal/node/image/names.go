package image

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// Tag adds a name to an image.
func (s *Store) Tag(ctx context.Context, ref, target string) error {
	defer s.metrics.Observe(counters.Images, "tag", time.Now())
	ctx = s.withNamespace(ctx)
	named, err := parseTarget(target)
	if err != nil {
		return err
	}
	f, err := s.tag(ctx, ref, named.String())
	if err != nil {
		return err
	}
	s.event(events.ActionTag, f.id.String(), reference.FamiliarString(named), f.config.Config.Labels)
	return nil
}

// tag finds an image and adds a name. It holds nameLock, so that the image cannot be removed
// meanwhile.
func (s *Store) tag(ctx context.Context, ref, name string) (found, error) {
	if err := s.nameLock.LockContext(ctx); err != nil {
		return found{}, err
	}
	defer s.nameLock.Unlock()
	f, err := s.index.find(ctx, ref)
	if err != nil {
		return f, err
	}
	return f, s.setRecord(ctx, images.Image{Name: name, Target: f.target})
}

// parseTarget parses a new name for an image.
func parseTarget(target string) (reference.Named, error) {
	named, err := reference.ParseNormalizedNamed(target)
	if err != nil {
		return nil, errs.Invalidf("%v", err)
	}
	if _, ok := named.(reference.Digested); ok {
		return nil, errs.Invalidf("refusing to create a tag with a digest reference")
	}
	if reference.FamiliarName(named) == string(digest.Canonical) {
		return nil, errs.Invalidf("refusing to create an ambiguous tag using digest algorithm as name")
	}
	return reference.TagNameOnly(named), nil
}

// setName sets the image of a name. If the name's previous image has no other name, it becomes a
// dangling one.
func (s *Store) setName(ctx context.Context, name string, target ocispec.Descriptor) error {
	if err := s.nameLock.LockContext(ctx); err != nil {
		return err
	}
	defer s.nameLock.Unlock()
	return s.setRecord(ctx, images.Image{Name: name, Target: target})
}

// setRecord creates or replaces a record, and deletes the image's dangling record, if any. The caller holds nameLock.
func (s *Store) setRecord(ctx context.Context, rec images.Image) error {
	if err := NewSwarmStore(s).noteOwner(ctx, rec.Target.Digest); err != nil {
		return err
	}
	imageService := s.client.ImageService()
	rec.Target.Annotations = nil
	old, err := imageService.Get(ctx, rec.Name)
	switch {
	case errdefs.IsNotFound(err):
		_, err = imageService.Create(ctx, rec)
	case err == nil && old.Target.Digest != rec.Target.Digest:
		if err = s.keepAsDangling(ctx, old); err == nil {
			_, err = imageService.Update(ctx, rec, "target", "labels")
		}
	case err == nil && (isShared(old) || !strings.Contains(rec.Name, "@")):
		// The target is the same. For a shared record, the update replaces labelShared. For a tag (no "@"), it renews
		// UpdatedAt: if managers have different images for a tag, the one that was tagged last is used.
		_, err = imageService.Update(ctx, rec, "labels")
	}
	if err != nil {
		return err
	}
	return ignoreNotFound(imageService.Delete(ctx, danglingPrefix+rec.Target.Digest.String()))
}

// setNameless creates a dangling record for an image that has no name.
func (s *Store) setNameless(ctx context.Context, target ocispec.Descriptor) error {
	if err := s.nameLock.LockContext(ctx); err != nil {
		return err
	}
	defer s.nameLock.Unlock()
	if err := NewSwarmStore(s).noteOwner(ctx, target.Digest); err != nil {
		return err
	}
	named, err := s.client.ImageService().List(ctx, "target.digest=="+target.Digest.String())
	if err != nil || len(named) > 0 {
		return err
	}
	return s.createDangling(ctx, target)
}

// keepAsDangling creates a dangling record for the image of rec, if rec is its last name.
func (s *Store) keepAsDangling(ctx context.Context, rec images.Image) error {
	all, err := s.index.entries(ctx)
	if err != nil {
		return err
	}
	for _, e := range all {
		i := slices.IndexFunc(e.records, func(r images.Image) bool { return r.Name == rec.Name })
		if i < 0 || len(e.records) > 1 {
			continue
		}
		return s.createDangling(ctx, rec.Target)
	}
	return nil
}

func (s *Store) createDangling(ctx context.Context, target ocispec.Descriptor) error {
	target.Annotations = nil
	_, err := s.client.ImageService().Create(ctx, images.Image{Name: danglingPrefix + target.Digest.String(), Target: target})
	if errdefs.IsAlreadyExists(err) {
		return nil
	}
	return err
}

func ignoreNotFound(err error) error {
	if errdefs.IsNotFound(err) {
		return nil
	}
	return err
}

// event publishes an event. Events can be filtered by the labels, if they are given.
func (s *Store) event(action events.Action, id, name string, labels map[string]string) {
	attrs := map[string]string{}
	maps.Copy(attrs, labels)
	attrs["name"] = name
	s.publish(events.ImageEventType, action, events.Actor{ID: id, Attributes: attrs})
}

// short returns the short form of an id, with twelve digits.
func short(id string) string {
	if d, err := digest.Parse(id); err == nil {
		id = d.Encoded()
	}
	return id[:min(12, len(id))]
}
