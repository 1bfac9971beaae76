package stack

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// checkSealedBuild returns an error that names the options of a build which a sealed stack cannot have.
func checkSealedBuild(b *compose.Build) error {
	var options []string
	add := func(name string, used bool) {
		if used {
			options = append(options, name)
		}
	}
	on := func(value string) bool { return value != "" && value != "false" }
	add("a remote context", !filepath.IsAbs(b.Context))
	add("additional_contexts", len(b.Contexts) > 0)
	add("extra_hosts", len(b.Hosts) > 0)
	add("network", b.Network != "" && b.Network != "default")
	add("no_cache_filter", len(b.NoCacheStages) > 0)
	add("provenance", on(b.Provenance))
	add("sbom", on(b.SBOM))
	add("shm_size", b.ShmSize != 0)
	add("ssh", len(b.SSH) > 0)
	add("tags", slices.ContainsFunc(b.Tags, func(tag string) bool { return tag != b.Image }))
	add("ulimits", len(b.Ulimits) > 0)
	if len(options) > 0 {
		return errs.Invalidf("a build of a sealed stack cannot use %s", strings.Join(options, ", "))
	}
	return nil
}

// dropCacheHints removes the options of a build that only affect its speed, and reports whether it had any.
func dropCacheHints(b *compose.Build) bool {
	argsBefore, hadCaches := len(b.Args), len(b.CacheFrom)+len(b.CacheTo) > 0
	b.CacheFrom, b.CacheTo = nil, nil
	b.Args = slices.DeleteFunc(b.Args, func(a string) bool { return strings.HasPrefix(a, "BUILDKIT_INLINE_CACHE=") })
	return hadCaches || len(b.Args) < argsBefore
}

const maxAnswer = 1 << 20 // about an image

// inspectSealed returns the image that a sealed stack would get for a name. It has no digest if nodes use the name as it is.
func inspectSealed(ctx context.Context, api client.APIClient, stack, image, auth string) (d registry.DistributionInspect, err error) {
	answer, err := rawapi.DoWithHeader(ctx, api, http.MethodGet, "/distribution/"+image+"/json", url.Values{"stack": {stack}},
		http.Header{registry.AuthHeader: {auth}}, nil)
	if err != nil {
		return d, err
	}
	defer answer.Close()
	return d, json.NewDecoder(io.LimitReader(answer, maxAnswer)).Decode(&d)
}

// checkSealedBuilds returns an error if the rollback of a sealed stack needs a built image that the stack no longer has.
func checkSealedBuilds(ctx context.Context, api client.APIClient, steps []skepapi.PlanStep, target *compose.Stack) error {
	seal, err := readSeal(ctx, api, target.Name)
	if seal == nil {
		return err
	}

	for s, service := range writtenIn(steps, target) {
		if !service.Built || s.Verb == skepapi.Update && !s.ImageChanges() {
			continue
		}
		_, err := inspectSealed(ctx, api, target.Name, service.Spec.TaskTemplate.ContainerSpec.Image, "")
		if rawapi.IsNoAnswer(err) { // which says nothing about the image
			return err
		} else if err != nil {
			return errs.NotFoundf("the image that this revision built for service %s is not available to the stack (%s): deploy its files, "+
				"which builds it again", s.Name, Message(err))
		}
	}
	return nil
}

// resolveSealed is resolveImage for a sealed stack. withholdsAuth means that the managers will not get the client's login.
func resolveSealed(ctx context.Context, user caller, stack, image string, withholdsAuth bool) resolvedImage {
	refuse := func(format string, args ...any) error {
		return errs.Invalidf("the stack %s is sealed, and cannot pull the image %s%s", stack, image, fmt.Sprintf(format, args...))
	}
	auth, _ := command.RetrieveAuthTokenFromImage(user.logins, image) // without a login, only a public image is found
	d, err := inspectSealed(ctx, user.api, stack, withTag(image), auth)
	switch {
	case err != nil:
		refusal := refuse(": %s\nIf only the nodes have that image, an admin can allow it with --image "+
			"of 'skep stack seal'.", strings.TrimPrefix(err.Error(), "Error response from daemon: "))
		return resolvedImage{image: withTag(image), refusal: refusal, err: err}
	case d.Descriptor.Digest == "":
		return resolvedImage{image: withTag(image)}
	}
	out := resolvedAs(image, d)
	if login, err := authconfig.Decode(auth); err == nil && *login != (registry.AuthConfig{ServerAddress: login.ServerAddress}) && withholdsAuth {
		if _, err := inspectSealed(ctx, user.api, stack, out.image, ""); err != nil {
			out.refusal = refuse(" without your login: add --with-registry-auth")
		}
	}
	return out
}
