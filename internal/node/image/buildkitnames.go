package image

import (
	"context"
	"strings"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
)

// Dangling is the prefix of the names of images without a name.
const Dangling = "dangling"

// Names returns an image store that BuildKit writes to. As with all other ways to name an image,
// the previous image of a name becomes a dangling one.
func (s *Store) Names() images.Store { return names{s} }

// names is the images.Store that Names returns.
type names struct{ s *Store }

// Get also finds an image by its id, which BuildKit has converted to the form of a name.
func (n names) Get(ctx context.Context, name string) (images.Image, error) {
	ctx = n.s.withNamespace(ctx)
	img, err := n.s.client.ImageService().Get(ctx, name)
	if !errdefs.IsNotFound(err) {
		return img, err
	}
	named, perr := reference.ParseNormalizedNamed(name)
	if perr != nil {
		return img, err
	}
	id := strings.TrimSuffix(reference.FamiliarString(named), ":latest")
	if f, ferr := n.s.index.findID(ctx, id); hexID(id) && ferr == nil {
		return f.records[0], nil
	}
	return img, err
}

func (n names) List(ctx context.Context, filters ...string) ([]images.Image, error) {
	return n.s.client.ImageService().List(n.s.withNamespace(ctx), filters...)
}

func (n names) Create(ctx context.Context, img images.Image) (images.Image, error) {
	return n.Update(ctx, img)
}

func (n names) Delete(ctx context.Context, name string, opts ...images.DeleteOpt) error {
	return n.s.client.ImageService().Delete(n.s.withNamespace(ctx), name, opts...)
}

// Update sets a name, which need not exist.
func (n names) Update(ctx context.Context, img images.Image, _ ...string) (images.Image, error) {
	ctx = n.s.withNamespace(ctx)
	if ctx.Value(forSwarm{}) != nil && n.s.built != nil {
		n.s.built(img.Target.Digest.String())
	}
	if strings.HasPrefix(img.Name, danglingPrefix) {
		return img, n.s.setNameless(ctx, img.Target)
	}
	if err := n.s.setName(ctx, img.Name, img.Target); err != nil {
		return img, err
	}
	if m, err := n.s.index.meta(ctx, img.Target); err == nil {
		if named, err := reference.ParseNormalizedNamed(img.Name); err == nil {
			n.s.event(events.ActionTag, m.id.String(), reference.FamiliarString(named), m.config.Config.Labels)
		}
	}
	return img, nil
}

// Hosts returns the hosts of a registry, mirrors first. The caller adds credentials.
func (s *Store) Hosts(host string) ([]docker.RegistryHost, error) {
	hosts, err := s.hosts(context.Background(), host, nil)
	for _, h := range hosts {
		if t, ok := h.Client.Transport.(limitedTransport); ok {
			t.caller = "" // the user is not known here, so rate limits go by each request's credentials
			h.Client.Transport = t
		}
	}
	return hosts, err
}

// Triggers returns the number of an image's ONBUILD instructions.
func (s *Store) Triggers(ctx context.Context, ref string) int {
	f, err := s.index.find(s.withNamespace(ctx), ref)
	if err != nil {
		return 0
	}
	return len(f.config.Config.OnBuild)
}

// ShortID returns the short id of an image, or "" if it does not exist.
func (s *Store) ShortID(ctx context.Context, ref string) string {
	f, err := s.index.find(s.withNamespace(ctx), ref)
	if err != nil {
		return ""
	}
	return short(f.id.String())
}
