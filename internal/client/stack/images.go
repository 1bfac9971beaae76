package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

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
	"github.com/skep-dev/skep/internal/limit/poll"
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
	// err says why the registry has not answered.
	err error
}

// uncheckedError refuses to keep the digest of a service, since its tag may have moved.
type uncheckedError struct {
	service, image string // image has the digest
	cause          error
}

func (e uncheckedError) Error() string {
	name, _, _ := strings.Cut(e.image, "@")

	return fmt.Sprintf("service %s: nothing was changed, because the registry has not said whether %s has a newer "+
		"image: %s\nIf that needs a login, add one. To keep the image that runs, write it as %s",
		e.service, name, Message(e.cause), e.image)
}

// registryPauses are the pauses between the requests to a registry that seems to be down.
var registryPauses = []time.Duration{2 * time.Second, 8 * time.Second}

// registryPatience is the time after which a registry is not asked again, since each request may take long to fail.
const registryPatience = 10 * time.Second

// resolver asks about an image.
type resolver func(ctx context.Context, image string) resolvedImage

// patiently asks about an image, and asks again while its registry seems to be down.
func (resolve resolver) patiently(ctx context.Context, image string) resolvedImage {
	began := time.Now()
	answer := resolve(ctx, image)

	for _, pause := range registryPauses {
		down := answer.err != nil && revision.IsRegistryOutage("registry: "+answer.err.Error())
		if !down || time.Since(began) > registryPatience || poll.Sleep(ctx, pause) != nil {
			break
		}

		answer = resolve(ctx, image)
	}

	return answer
}

// pinImages adds to each image the digest that its registry returns, so that a plan shows what will run. If mode skips
// an image, the service keeps its present one, unless the file names another. If the registry does not answer, a digest
// is not kept: the error is an uncheckedError. It returns the images that then stay without a digest, as they were.
func pinImages(ctx context.Context, resolve resolver, want *compose.Stack, have *revision.State, sealed bool,
	mode string,
) (unchecked []string, _ error) {
	found := lookUpImages(ctx, resolve, want, have, sealed, mode)
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	for i := range want.Services {
		s := &want.Services[i]
		t, old := &s.Spec.TaskTemplate, have.Service(s.Spec.Name)
		p, keeps := found[t.ContainerSpec.Image], keepsImage(sealed, old, &s.Spec)
		if keepsDatabase(s, have, sealed) {
			p = nil
		}

		if p != nil && p.err != nil && followsTag(s, have, sealed, mode) {
			present := old.Spec.TaskTemplate.ContainerSpec.Image
			if strings.Contains(present, "@") {
				return nil, uncheckedError{service: s.Name, image: present, cause: p.err}
			}
			unchecked = append(unchecked, present)
		}

		refused := p != nil && p.refusal != nil && !runs(old, p.image)
		switch {
		case s.Built:
		case refused && (p.known || !keeps):
			return nil, fmt.Errorf("service %s: %w", s.Name, p.refusal)
		case p != nil && p.known && !runsDigest(old, t.ContainerSpec.Image):
			t.ContainerSpec.Image, t.Placement.Platforms = p.image, p.platforms
		case keeps:
			t.ContainerSpec.Image = old.Spec.TaskTemplate.ContainerSpec.Image
			if old.Spec.TaskTemplate.Placement != nil {
				t.Placement.Platforms = old.Spec.TaskTemplate.Placement.Platforms
			}
		default:
			t.ContainerSpec.Image = withTag(t.ContainerSpec.Image)
		}
	}
	slices.Sort(unchecked)

	return slices.Compact(unchecked), nil
}

// lookUpImages asks about the images of a stack, and returns the answers by the names in its files.
func lookUpImages(ctx context.Context, resolve resolver, want *compose.Stack, have *revision.State, sealed bool,
	mode string,
) map[string]*resolvedImage {
	needed := map[string]bool{} // by image; true if the deploy fails without an answer
	for i := range want.Services {
		s := &want.Services[i]
		name, old := s.Spec.TaskTemplate.ContainerSpec.Image, have.Service(s.Spec.Name)
		settled := s.Built || keepsDatabase(s, have, sealed) || runsDigest(old, name)
		skipped := mode == resolveNever || mode == resolveChanged && keepsImage(sealed, old, &s.Spec)
		if settled || skipped {
			continue
		}

		pinned := followsTag(s, have, sealed, mode) && strings.Contains(old.Spec.TaskTemplate.ContainerSpec.Image, "@")
		needed[name] = needed[name] || pinned
	}

	var ask errgroup.Group
	ask.SetLimit(maxRequests)
	found := map[string]*resolvedImage{}
	for name, needsAnswer := range needed {
		answer, lookUp := &resolvedImage{}, resolve
		if needsAnswer {
			lookUp = resolve.patiently
		}

		found[name] = answer
		ask.Go(func() error {
			*answer = lookUp(ctx, name)
			return nil
		})
	}
	_ = ask.Wait() // each answer has its error

	return found
}

// keepsDatabase reports whether a service is a database that keeps its digest. A moved tag must not upgrade it, since
// that cannot be undone.
func keepsDatabase(s *compose.Service, have *revision.State, sealed bool) bool {
	return !s.PullAlways && have.IsDatabase(s) && keepsImage(sealed, have.Service(s.Spec.Name), &s.Spec)
}

// followsTag reports whether a service runs the tag that its file names, so that only the registry knows whether it has
// to change.
func followsTag(s *compose.Service, have *revision.State, sealed bool, mode string) bool {
	hasTag := !s.Built && !strings.Contains(s.Spec.TaskTemplate.ContainerSpec.Image, "@")

	return hasTag && mode == resolveAlways && keepsImage(sealed, have.Service(s.Spec.Name), &s.Spec)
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
	tagged := withTag(image)
	auth, err := command.RetrieveAuthTokenFromImage(cfg, image)
	if err != nil {
		return resolvedImage{image: tagged, err: err}
	}

	r, err := api.DistributionInspect(ctx, tagged, client.DistributionInspectOptions{EncodedRegistryAuth: auth})
	if err != nil {
		return resolvedImage{image: tagged, err: err}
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
