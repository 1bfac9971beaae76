package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
)

// The values of --resolve-image are Docker's.
const (
	resolveAlways  = "always"
	resolveChanged = "changed"
	resolveNever   = "never"
)

const maxRequests = 6 // about images at the same time; with a deploy's idle connections, fewer than sshd allows

// resolvedImage is the answer of a registry about an image.
type resolvedImage struct {
	image     string // with its digest; without an answer, as in the file
	platforms []swarm.Platform
	known     bool // the registry has answered
	// refusal says why a sealed stack cannot get the image, unless a service has it already.
	refusal error
}

// pinImages adds to each image the digest that its registry returns, so that a plan shows what will
// run. If the registry does not answer, or mode skips it, the service keeps its present image,
// unless the file names another one.
func pinImages(ctx context.Context, resolve func(context.Context, string) resolvedImage, want *compose.Stack, have *revision.State,
	sealed bool, mode string,
) error {
	found := map[string]*resolvedImage{}
	// A moved tag must not upgrade a database, since that cannot be undone.
	pinned := func(s *compose.Service) bool {
		return !s.PullAlways && have.IsDatabase(s) && keepsImage(sealed, have.Service(s.Spec.Name), &s.Spec)
	}

	ask, askCtx := errgroup.WithContext(ctx)
	ask.SetLimit(maxRequests)
	for _, s := range want.Services {
		name, old := s.Spec.TaskTemplate.ContainerSpec.Image, have.Service(s.Spec.Name)
		unchanged := keepsImage(sealed, old, &s.Spec)
		// No registry is asked about an image that is built, that the service already runs by its digest, that was
		// asked about for another service, or that mode skips.
		if s.Built || pinned(&s) || runsDigest(old, name) || found[name] != nil || mode == resolveNever || mode == resolveChanged && unchanged {
			continue
		}
		p := &resolvedImage{}
		found[name] = p
		ask.Go(func() error {
			*p = resolve(askCtx, name)
			return nil
		})
	}
	if err := ask.Wait(); err != nil {
		return err
	}
	for i := range want.Services {
		s := &want.Services[i]
		t, old := &s.Spec.TaskTemplate, have.Service(s.Spec.Name)
		p := found[t.ContainerSpec.Image]
		if pinned(s) {
			p = nil
		}
		switch {
		case s.Built:
		case p != nil && p.refusal != nil && !runs(old, p.image) && (p.known || !keepsImage(sealed, old, &s.Spec)):
			return fmt.Errorf("service %s: %w", s.Name, p.refusal)
		case p != nil && p.known && !runsDigest(old, t.ContainerSpec.Image):
			t.ContainerSpec.Image, t.Placement.Platforms = p.image, p.platforms
		case keepsImage(sealed, old, &s.Spec):
			t.ContainerSpec.Image = old.Spec.TaskTemplate.ContainerSpec.Image
			if old.Spec.TaskTemplate.Placement != nil {
				t.Placement.Platforms = old.Spec.TaskTemplate.Placement.Platforms
			}
		default:
			t.ContainerSpec.Image = withTag(t.ContainerSpec.Image)
		}
	}
	return ctx.Err()
}

// keepsImage reports whether a service may keep the digest that it has. An image that a limited client has chosen is
// not kept if the wanted spec would give it more rights: the host's network, a new mount, or anything else that the
// client's rights forbid and that the old spec lacks. A sealed stack needs no such check, since its seal forbids those.
func keepsImage(sealed bool, old *swarm.Service, want *swarm.ServiceSpec) bool {
	if runs(old, want.TaskTemplate.ContainerSpec.Image) {
		return true
	}
	if old == nil || old.Spec.TaskTemplate.ContainerSpec == nil || old.Spec.Labels[compose.LabelImage] != want.Labels[compose.LabelImage] {
		return false
	}
	a := cluster.AuthorOf(old.Spec.Labels)
	if !a.Limited() || sealed {
		return true
	}
	onHost := slices.ContainsFunc(want.TaskTemplate.Networks, func(n swarm.NetworkAttachmentConfig) bool { return n.Target == "host" })
	newVolume := slices.ContainsFunc(want.TaskTemplate.ContainerSpec.Mounts,
		func(m mount.Mount) bool { // a volume that is new to the service may be a host path
			return !slices.ContainsFunc(old.Spec.TaskTemplate.ContainerSpec.Mounts, func(x mount.Mount) bool { return x.Source == m.Source })
		})
	return !onHost && !newVolume &&
		len(confine.Tasks(&want.TaskTemplate, &a.ClientRights).Without(confine.Tasks(&old.Spec.TaskTemplate, &a.ClientRights))) == 0
}

// runs reports whether a service has exactly this image. old may be nil.
func runs(old *swarm.Service, image string) bool {
	return old != nil && old.Spec.TaskTemplate.ContainerSpec != nil && old.Spec.TaskTemplate.ContainerSpec.Image == image
}

// runsDigest reports whether a service has this image, and its digest is given. A registry can add nothing then, but
// its platforms may differ from the list that Docker has stored.
func runsDigest(old *swarm.Service, image string) bool {
	return strings.Contains(image, "@") && runs(old, image)
}

// withTag returns an image's name with its tag, which is latest by default.
func withTag(image string) string {
	if ref, err := reference.ParseNormalizedNamed(image); err == nil {
		return reference.FamiliarString(reference.TagNameOnly(ref))
	}
	return image
}

func resolveImage(ctx context.Context, api client.APIClient, cfg *configfile.ConfigFile, image string) resolvedImage {
	out := resolvedImage{image: withTag(image)}
	auth, err := command.RetrieveAuthTokenFromImage(cfg, image)
	if err != nil {
		return out
	}
	r, err := api.DistributionInspect(ctx, out.image, client.DistributionInspectOptions{EncodedRegistryAuth: auth})
	if err != nil {
		return out
	}
	return resolvedAs(image, r.DistributionInspect)
}

// resolvedAs returns an image with the digest and the platforms that the daemon has found.
func resolvedAs(image string, r registry.DistributionInspect) resolvedImage {
	out := resolvedImage{image: withTag(image)}
	ref, err := reference.ParseNormalizedNamed(out.image)
	if err != nil {
		return out
	}
	if _, has := ref.(reference.Digested); !has {
		if full, err := reference.WithDigest(ref, r.Descriptor.Digest); err == nil {
			out.image = cluster.OwnBuild(reference.FamiliarString(full)) // the form in which the swarm stores it
		}
	}
	out.known = true
	for _, p := range r.Platforms {
		if p.OS == "unknown" || p.Architecture == "unknown" { // attestations
			continue
		}
		platform := swarm.Platform{OS: p.OS, Architecture: p.Architecture}
		if strings.EqualFold(p.Architecture, "arm") {
			platform.Architecture = "" // match any, since nodes report armv7l and the like, never arm
		}
		if !slices.Contains(out.platforms, platform) {
			out.platforms = append(out.platforms, platform)
		}
	}
	return out
}

// unpinned returns Docker's warning about an image without a digest.
func unpinned(image string) string {
	return fmt.Sprintf("image %s could not be accessed on a registry to record\nits digest. Each node will access %s independently,\npossibly leading to different nodes running different\nversions of the image.\n", image, image)
}
