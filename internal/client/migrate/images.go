package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/client/migrate/dockerstate"
)

// isNamed reports whether the image reference ref refers to img. With a digest, the tag does not count.
func isNamed(img image.Summary, ref string) bool {
	named, err := reference.ParseDockerRef(ref)
	return err == nil && (slices.Contains(slices.Concat(img.RepoTags, img.RepoDigests), reference.FamiliarString(named)) ||
		strings.HasSuffix(ref, "@"+img.ID))
}

func tagsOf(img image.Summary) []string {
	return only(img.RepoTags, func(tag string) bool { return tag != "<none>:<none>" && !strings.Contains(tag, "@") })
}

// movedImages returns the images of services and containers, and those that may be in no registry.
func (n *node) movedImages(inv *inventory) []image.Summary {
	return only(n.images, func(img image.Summary) bool {
		return n.needsCopy(inv, img) || slices.ContainsFunc(inv.Services, func(s *service) bool { return isNamed(img, s.container().Image) })
	})
}

// needsCopy reports whether an image must be copied from Docker: it may be in no registry, a service names it
// without a digest, or a container uses it.
func (n *node) needsCopy(inv *inventory, img image.Summary) bool {
	byTag := func(s *service) bool {
		return !strings.Contains(s.container().Image, "@") && isNamed(img, s.container().Image)
	}
	return n.hasLocalTag(img) || slices.ContainsFunc(inv.Services, byTag) ||
		slices.ContainsFunc(n.Containers, func(c container.InspectResponse) bool { return c.Image == img.ID })
}

// hasLocalTag reports whether an image has a tag that is not known to be from a registry. With containerd's image store
// none is, since it gives a digest to every name.
func (n *node) hasLocalTag(img image.Summary) bool {
	isContainerd := slices.Contains(n.info.DriverStatus, [2]string{"driver-type", "io.containerd.snapshotter.v1"})
	return slices.ContainsFunc(tagsOf(img), func(tag string) bool {
		repository := tag[:max(0, strings.LastIndex(tag, ":"))]
		return isContainerd || !slices.ContainsFunc(img.RepoDigests, func(d string) bool { return strings.HasPrefix(d, repository+"@") })
	})
}

func (r *report) reviewImages(inv *inventory, n *node) {
	if left := len(n.images) - len(n.movedImages(inv)); left > 0 {
		add(&r.differs, "%s: skep does not get %s without a tag or from a registry.", n.Name, english.Count(left, "unused image"))
	}
}

// copyImages gives skep on each host the images that Docker has there. An export loses the registry's digest, so an
// image that a service names by its digest is pulled instead. If the pull fails, the image is copied, and m.Repinned
// gets its new reference.
func (m *migration) copyImages(ctx context.Context, state *dockerstate.State) error {
	for _, s := range m.Services {
		ref := s.container().Image
		if !strings.Contains(ref, "@") {
			continue
		}
		holders := only(m.Nodes, func(n *node) bool { return n.find(ref) != nil })
		var err error
		if m.Repinned[ref] == "" {
			err = each(holders, func(n *node) error { return n.pull(ctx, ref, state.Credentials[s.ID]) })
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			m.say("%s cannot be pulled, so the service gets Docker's copy, whose digest may differ.\n%v", ref, err)
			if m.Repinned[ref], err = repin(ctx, holders, ref); err != nil {
				return about("service", s.Spec.Name, err)
			}
		}
	}
	return each(m.Nodes, func(n *node) error {
		for _, img := range only(n.images, func(img image.Summary) bool { return n.needsCopy(m.inventory, img) }) {
			if _, err := n.copyImage(ctx, img, tagsOf(img)); err != nil {
				return err
			}
		}
		return nil
	})
}

// find returns Docker's image for a reference, or nil.
func (n *node) find(ref string) *image.Summary {
	if i := slices.IndexFunc(n.images, func(img image.Summary) bool { return isNamed(img, ref) }); i >= 0 {
		return &n.images[i]
	}
	return nil
}

func (n *node) pull(ctx context.Context, ref, credentials string) error {
	ctx, cancel := context.WithTimeout(ctx, copyTime)
	defer cancel()
	if _, err := n.Skep().ImageInspect(ctx, ref); !errdefs.IsNotFound(err) {
		return err
	}
	progress, err := n.Skep().ImagePull(ctx, ref, client.ImagePullOptions{RegistryAuth: credentials})
	if err != nil {
		return err
	}
	defer progress.Close()
	return progress.Wait(ctx)
}

// repin copies an image from Docker on the hosts that have it, and returns the reference with its digest in skep.
func repin(ctx context.Context, holders []*node, ref string) (string, error) {
	name, _, _ := strings.Cut(ref, "@")
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(holders, func(n *node) bool { return n.info.Architecture != holders[0].info.Architecture }) {
		return "", errors.New("its image runs on several architectures, so it must come from its registry")
	}
	var ids sync.Map // by node
	err = each(holders, func(n *node) error {
		img := *n.find(ref)
		// skep finds NAME@DIGEST only if the image has a tag in that repository, and an image that Docker has pulled by
		// digest has none.
		migratedTag := fmt.Sprintf("%s:migrated-%.12s", reference.FamiliarName(named), strings.TrimPrefix(img.ID, "sha256:"))
		id, err := n.copyImage(ctx, img, append(tagsOf(img), migratedTag))
		ids.Store(n, id)
		return err
	})
	id, _ := ids.Load(holders[0]) // a node whose copy has another digest fetches this one from the others
	return fmt.Sprint(name, "@", id), err
}

// copyImage copies an image within a host unless skep has it, and names it. It returns skep's id for it.
func (n *node) copyImage(ctx context.Context, img image.Summary, tags []string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, copyTime)
	defer cancel()
	got, err := n.Skep().ImageInspect(ctx, img.ID) // skep also finds an image by Docker's id
	if errdefs.IsNotFound(err) {
		if _, err = n.Run(ctx, copyTime, nil, remoteScript, "copy_image", img.ID); err == nil {
			got, err = n.Skep().ImageInspect(ctx, img.ID)
		}
	}
	for _, tag := range tags {
		if err == nil && !slices.Contains(got.RepoTags, tag) {
			_, err = n.Skep().ImageTag(ctx, client.ImageTagOptions{Source: got.ID, Target: tag})
		}
	}
	return got.ID, about("image", append(tags, img.ID)[0], err)
}
