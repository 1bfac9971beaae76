package control

import (
	"context"
	"slices"
	"time"

	"github.com/distribution/reference"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

type imagePushed struct {
	Image  string
	Rights *cluster.ClientRights `json:",omitempty"`
}

// ImagePushed makes the services that follow an image look for a new version now. Without a tag, image means
// all tags of the repository. It returns the names of the services. Unless rights is nil, only the client's count.
func (a *Services) ImagePushed(ctx context.Context, image string, rights *cluster.ClientRights) ([]string, error) {
	if rights != nil && !rights.Scoped() {
		rights = nil
	}
	return calls.Ask(ctx, a.calls, "service.pushed", imagePushed{image, rights}, a.pushed)
}

func (a *Services) pushed(ctx context.Context, r imagePushed) (names []string, err error) {
	image, err := reference.ParseNormalizedNamed(r.Image)
	if err != nil {
		return nil, invalid("image %q: %v", r.Image, err)
	}
	tag, tagged := image.(reference.Tagged)
	follows := func(s *cluster.Service) bool {
		c := s.Spec.TaskTemplate.ContainerSpec
		if c == nil || slot.FollowOf(s, s.Spec) == nil || r.Rights != nil && !r.Rights.Owns(s.Spec.Labels) {
			return false
		}
		serviceImage, err := reference.ParseNormalizedNamed(c.Image)
		if err != nil || serviceImage.Name() != image.Name() {
			return false
		}
		serviceTag, ok := reference.TagNameOnly(serviceImage).(reference.Tagged)
		return !tagged || ok && serviceTag.Tag() == tag.Tag()
	}
	if !slices.ContainsFunc(a.store.View().Services(), follows) {
		return []string{}, nil
	}
	err = a.calls.Edit(ctx, func(v store.View) (changes []store.Change, _ error) {
		names = []string{}
		for _, s := range v.Services() {
			if follows(s) {
				n := *s
				n.ImagePushed = time.Now().UTC()
				changes, names = append(changes, store.Services.Update(&n)), append(names, s.Spec.Name)
			}
		}
		return changes, nil
	})
	return names, err
}
