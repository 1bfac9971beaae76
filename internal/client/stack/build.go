package stack

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/errs"
)

// Builder builds the images of services.
type Builder interface {
	// Build builds an image and returns its digest. If node is empty, the daemon of docker builds it.
	Build(ctx context.Context, docker command.Cli, b *compose.Build, node string, quiet bool) (digest string, err error)
	// BuildSealed is Build for a sealed stack.
	BuildSealed(ctx context.Context, docker command.Cli, stack string, b *compose.Build, node string, quiet bool) (digest string, err error)
	// Sum returns a checksum of what a build reads on this computer, or "" if the build also has other inputs.
	Sum(ctx context.Context, b *compose.Build) (string, error)
	// Includes returns those of the files that are part of the build's context.
	Includes(b *compose.Build, files []string) ([]string, error)
}

// buildFlags are the flags about builds.
type buildFlags struct {
	builder Builder
	all     bool   // --build
	node    string // --build-node

	named   bool         // services with both build and image are built too, if their source has changed
	rebuild bool         // what is built is built again, on the newest base images
	before  func() error // is called before each build
	warn    func(string)
	done    map[string]string // the digests of this deploy's builds; see buildKey

	dryRun, quiet bool
	diff          bool   // the plan is only shown, to a client that need not be able to deploy
	commit        string // git commit of the build context of the first service that is built
}

// unbuiltTag stands in a plan for the image that a deploy would build.
const unbuiltTag = ":to-be-built"

// reuses reports whether an earlier build of the same source counts.
func (f *buildFlags) reuses() bool { return !f.all && !f.rebuild }

// buildImages gives the services that are built their images. A source that a revision has built already is not built again.
func (f *buildFlags) buildImages(ctx context.Context, user caller, want *compose.Stack, facts *swarmFacts, resolve string) error {
	var todo []*compose.Service
	f.done = map[string]string{}
	for i := range want.Services {
		switch s := &want.Services[i]; {
		case s.Build == nil:
		case !s.Build.Named || f.all || f.named && hasSource(s.Build) && !strings.Contains(s.Build.Image, "@") || needsBuild(ctx, user, s, facts, resolve):
			todo = append(todo, s)
		default:
			fmt.Fprintf(user.notes, "Service %s runs the image %s. To build it first, add --build.\n", s.Name, s.Build.Image)
		}
	}
	for _, s := range todo {
		if facts.Seal != nil {
			fitSealedBuild(want, s)
		}
	}
	if len(want.Obstacles) > 0 {
		return f.before() // it returns the obstacles together with the errors of the plan
	}
	if len(todo) > 1 && f.reuses() {
		facts.images = availableBuilds(ctx, user.api, facts)
	}
	for _, s := range todo {
		site, err := chooseSite(s, facts.Nodes, facts.self, f.node)
		if err == nil {
			err = f.buildImage(ctx, user, s, site, facts, want.SecretFiles)
		}
		if refusal, early := errors.AsType[earlyError](err); early {
			return refusal.error
		} else if err != nil {
			return fmt.Errorf("service %s: %w", s.Name, err)
		}
		for i := range want.Services { // those that only name the image
			if other := &want.Services[i]; other.Build == nil && withTag(other.Spec.Labels[compose.LabelImage]) == withTag(s.Build.Image) {
				from, to := s.Spec.TaskTemplate, other.Spec.TaskTemplate
				to.ContainerSpec.Image, to.Placement.Platforms, other.Built = from.ContainerSpec.Image, from.Placement.Platforms, true
			}
		}
	}
	if len(todo) > 0 && f.commit == "" {
		f.commit = gitCommit(ctx, todo[0].Build.Context)
	}
	return nil
}

// fitSealedBuild removes the cache hints from a service's build, and adds an obstacle to want if the build has options
// that a sealed stack may not use.
func fitSealedBuild(want *compose.Stack, s *compose.Service) {
	if dropCacheHints(s.Build) {
		want.Explain("service", s.Spec.Name, "the hints for caches are ignored, since a sealed stack builds only with its own cache")
	}
	if err := checkSealedBuild(s.Build); err != nil {
		want.Obstacles = append(want.Obstacles, fmt.Errorf("service %s: %w", s.Name, err))
	}
}

// needsBuild reports whether a service with both build and image runs its build: the file prefers that, an earlier deploy
// has built it, or neither the manager nor a registry has the image.
func needsBuild(ctx context.Context, user caller, s *compose.Service, facts *swarmFacts, resolve string) bool {
	b := s.Build
	if facts.Limited && facts.Seal == nil || !hasSource(b) || strings.Contains(b.Image, "@") {
		return false
	}
	if b.Preferred || slices.ContainsFunc(facts.Deployed, func(d compose.Service) bool { return d.Built && d.Spec.Labels[compose.LabelImage] == b.Image }) {
		return true
	}
	// An image that the service has run must not be replaced because its registry is down.
	if old := facts.state.Service(s.Spec.Name); old != nil && old.Spec.Labels[compose.LabelImage] == b.Image {
		tasks, err := user.api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", old.ID)})
		if err != nil || len(tasks.Items) == 0 || slices.ContainsFunc(tasks.Items, func(t swarm.Task) bool {
			return t.Status.ContainerStatus != nil && t.Status.ContainerStatus.ContainerID != ""
		}) {
			return false
		}
	}
	if facts.Seal != nil {
		return resolveSealed(ctx, user, facts.stack, b.Image, false /* withholdsAuth */).refusal != nil
	}
	_, err := user.api.ImageInspect(ctx, b.Image)
	return err != nil && resolve != resolveNever && !resolveImage(ctx, user.api, user.logins, b.Image).known
}

// hasSource reports whether a build has its Dockerfile. Files are often deployed without the rest of their project.
func hasSource(b *compose.Build) bool {
	return b.Inline != "" || !filepath.IsAbs(b.Context) || slices.ContainsFunc([]string{"Dockerfile", "dockerfile"}, func(name string) bool {
		_, err := os.Stat(cmp.Or(b.Dockerfile, filepath.Join(b.Context, name)))
		return err == nil
	})
}

// buildImage sets the image of a service to one that is built on site, and limits the service to the architecture of
// site. Without --build it reuses an earlier build of the same source, if that image is still available.
func (f *buildFlags) buildImage(ctx context.Context, user caller, s *compose.Service, site buildSite, facts *swarmFacts, secretFiles []string) error {
	named, err := reference.ParseNormalizedNamed(s.Build.Image)
	if _, pinned := named.(reference.Digested); err != nil || pinned {
		return errs.Invalidf("a build cannot be named %s", s.Build.Image)
	}
	sum, err := f.builder.Sum(ctx, s.Build)
	if err != nil {
		return err
	}
	if len(site.excluded) > 0 {
		fmt.Fprintf(user.notes, "Service %s is built for %s, and will not run on %s.\n", s.Name, site.arch, strings.Join(site.excluded, ", "))
	}
	task := &s.Spec.TaskTemplate
	task.Placement.Platforms, s.Built = []swarm.Platform{{OS: "linux", Architecture: site.arch}}, true
	if sum != "" {
		s.Source = site.arch + ":" + sum
	}
	image := builtFrom(facts.state, s, facts.Seal != nil)
	if image != "" && f.reuses() && available(ctx, user.api, facts, image) {
		task.ContainerSpec.Image = image
		return nil
	}
	if facts.Limited && facts.Seal == nil && !f.diff {
		return errs.Deniedf("building needs the role admin, unless the stack is sealed. An admin can seal it: skep stack seal %s", facts.stack)
	}
	exposed, err := f.builder.Includes(s.Build, secretFiles)
	if err != nil {
		return err
	}
	for _, file := range exposed {
		f.warn(fmt.Sprintf("service %s: its build context has %s, which COPY can put into the image: list it in .dockerignore", s.Name, file))
	}
	if f.dryRun {
		task.ContainerSpec.Image = reference.FamiliarName(named) + unbuiltTag
		return nil
	}
	digest, err := f.build(ctx, user, s, site, facts)
	if err != nil {
		return err
	}
	name := reference.FamiliarString(reference.TagNameOnly(named))
	if !s.Build.Named { // the tag is only for display: no image has it, and nodes use the digest
		name = fmt.Sprintf("%s:%.12s", reference.FamiliarName(named), strings.TrimPrefix(digest, "sha256:"))
	}
	task.ContainerSpec.Image = name + "@" + digest
	return nil
}

// earlyError is an error of buildFlags.before, which is not about one service.
type earlyError struct{ error }

// build returns the digest of a service's image. Equal builds run once.
func (f *buildFlags) build(ctx context.Context, user caller, s *compose.Service, site buildSite, facts *swarmFacts) (digest string, err error) {
	key := buildKey(*s.Build, site)
	if digest := f.done[key]; digest != "" {
		return digest, nil
	} else if err := f.before(); err != nil {
		return "", earlyError{err}
	}
	fmt.Fprintf(user.out, "Building %s on %s\n", s.Name, site.hostname)
	facts.freshUntil = time.Time{} // a build takes long, so the plan must read the swarm's state again

	// The service keeps its own options, so that later deploys of the same source reuse this image.
	b := *s.Build
	b.Pull = b.Pull || f.rebuild
	if facts.Seal != nil {
		digest, err = f.builder.BuildSealed(ctx, user.docker, facts.stack, &b, site.nodeID, f.quiet)
	} else {
		digest, err = f.builder.Build(ctx, user.docker, &b, site.nodeID, f.quiet)
	}
	if err != nil {
		return "", asBuildError(ctx, facts.stack, s, err)
	}

	f.done[key] = digest
	return digest, nil
}

// buildKey is equal for builds with the same result. A name counts only if the files have chosen it, or if the build has
// secrets, which cannot be compared.
func buildKey(b compose.Build, site buildSite) string {
	if !b.Named && len(b.Secrets) == 0 {
		b.Tags = slices.DeleteFunc(slices.Clone(b.Tags), func(tag string) bool { return tag == b.Image })
		b.Image = ""
	}
	key, _ := json.Marshal(b) // it has only strings and numbers
	return site.arch + string(key)
}

// availableBuilds returns the built images of the live revision that the stack can still run.
func availableBuilds(ctx context.Context, api client.APIClient, facts *swarmFacts) []string {
	var images []string
	for _, s := range cmp.Or(facts.state.Live().Stack, &compose.Stack{}).Services {
		if image := builtFrom(facts.state, &s, facts.Seal != nil); image != "" && !slices.Contains(images, image) {
			images = append(images, image)
		}
	}
	limit := maxRequests
	if facts.Seal != nil { // each request has its own connection, which sshd still counts while it closes
		limit /= 2
	}
	return rawapi.FilterConcurrently(images, limit, func(image string) bool { return available(ctx, api, facts, image) })
}

// available reports whether the stack can still run an image that it has built.
func available(ctx context.Context, api client.APIClient, facts *swarmFacts, image string) bool {
	if slices.Contains(facts.images, image) {
		return true
	}
	if facts.Seal != nil {
		_, err := inspectSealed(ctx, api, facts.stack, image, "")
		return err == nil
	}
	_, err := api.DistributionInspect(ctx, image, client.DistributionInspectOptions{})
	return err == nil
}

// builtFrom returns the image that was last built from the source of a service, or "". Revisions of limited clients could
// claim any image, so they count only in a sealed stack, whose record decides what may run.
func builtFrom(s *revision.State, want *compose.Service, sealed bool) string {
	for _, r := range slices.Backward(s.Contents) {
		trusted := r.Author == "" || sealed // only the revisions of limited clients have an Author
		for _, old := range r.Stack.Services {
			if trusted && want.Source != "" && old.Source == want.Source {
				return old.Spec.TaskTemplate.ContainerSpec.Image
			}
		}
	}
	return ""
}

// gitCommit returns the commit that a directory has, with "-dirty" if files differ from it, or "".
func gitCommit(ctx context.Context, dir string) string {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	commit, err := exec.CommandContext(ctx, "git", "-C", dir, "rev-parse", "--short", "HEAD").Output()
	if err != nil {
		return ""
	}
	changes, err := exec.CommandContext(ctx, "git", "-C", dir, "--no-optional-locks", "status", "--porcelain", ".").Output()
	if err != nil || len(changes) > 0 {
		return strings.TrimSpace(string(commit)) + "-dirty"
	}
	return strings.TrimSpace(string(commit))
}
