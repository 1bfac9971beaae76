package image

import (
	"context"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/moby/moby/api/types/events"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// labelParent is a label of an image's index or manifest. It has the id of the image from which
// this one was created on this host.
const labelParent = "skep.parent"

func (s *Store) setParent(ctx context.Context, id digest.Digest, parent string) error {
	defer s.index.invalidate(id)
	_, err := s.client.ContentStore().Update(ctx, content.Info{Digest: id, Labels: map[string]string{labelParent: parent}}, "labels."+labelParent)
	return err
}

// PublishCreated publishes the event of a new image that was built.
func (s *Store) PublishCreated(id string) { s.event(events.ActionCreate, id, id, nil) }

// SetParent sets the parent of a built image: the image with the longest history that is the
// beginning of the built image's history.
func (s *Store) SetParent(ctx context.Context, id string) error {
	ctx = s.withNamespace(ctx)
	all, err := s.index.entries(ctx)
	if err != nil {
		return err
	}
	child := all[digest.Digest(id)]
	if child == nil {
		return nil // the build had another output, or the image was removed
	}
	var parent *entry
	for _, e := range sorted(all) {
		steps := e.config.History
		if n := len(steps); n > 0 && n < len(child.config.History) && slices.EqualFunc(steps, child.config.History[:n], sameStep) &&
			(parent == nil || n > len(parent.config.History)) {
			parent = e
		}
	}
	if parent == nil {
		return nil
	}
	return ignoreNotFound(s.setParent(ctx, child.id, parent.id.String())) // it may have been pruned
}

func sameStep(a, b ocispec.History) bool {
	orZero := func(t *time.Time) time.Time {
		if t == nil {
			return time.Time{}
		}
		return *t
	}
	return a.CreatedBy == b.CreatedBy && a.EmptyLayer == b.EmptyLayer && orZero(a.Created).Equal(orZero(b.Created))
}
