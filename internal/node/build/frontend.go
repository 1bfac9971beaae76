package build

import (
	"context"
	"regexp"

	"github.com/distribution/reference"
	dockerfile "github.com/moby/buildkit/frontend/dockerfile/builder"
	"github.com/moby/buildkit/frontend/dockerfile/version"
	gateway "github.com/moby/buildkit/frontend/gateway/client"
	"golang.org/x/mod/semver"
)

// imageFrontend is the frontend that runs another one from an image.
const imageFrontend = "gateway.v0"

// buildDockerfile is the Dockerfile frontend. Unlike BuildKit's, it downloads no version of itself that it covers.
func buildDockerfile(ctx context.Context, c gateway.Client) (*gateway.Result, error) {
	return dockerfile.Build(ctx, builtInSyntax{c})
}

// builtInSyntax takes the request with which the Dockerfile frontend passes a build on to the one that "# syntax" names.
type builtInSyntax struct{ gateway.Client }

// Solve implements gateway.Client.
func (c builtInSyntax) Solve(ctx context.Context, req gateway.SolveRequest) (*gateway.Result, error) {
	if req.Frontend != imageFrontend || !isBuiltIn(req.FrontendOpt["source"]) {
		return c.Client.Solve(ctx, req)
	}

	// These options have "cmdline", with which the frontend does not pass the build on again.
	return dockerfile.Build(ctx, withOptions{c.Client, req.FrontendOpt})
}

// withOptions replaces the options of a build.
type withOptions struct {
	gateway.Client
	options map[string]string
}

// BuildOpts implements gateway.Client.
func (c withOptions) BuildOpts() gateway.BuildOpts {
	all := c.Client.BuildOpts()
	all.Opts = c.options
	return all
}

// stableTag matches the tags of docker/dockerfile 1, without those of its labs and of release candidates.
var stableTag = regexp.MustCompile(`^1(\.\d+){0,2}$`)

// isBuiltIn reports whether the built-in frontend covers the one in an image. A digest asks for exactly that image.
func isBuiltIn(image string) bool {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil || reference.FamiliarName(named) != "docker/dockerfile" {
		return false
	}
	if _, pinned := named.(reference.Digested); pinned {
		return false
	}

	tagged, hasTag := named.(reference.Tagged)
	if !hasTag || tagged.Tag() == "latest" {
		return true
	}

	wanted, own := semver.MajorMinor("v"+tagged.Tag()), semver.MajorMinor("v"+version.Version())
	return stableTag.MatchString(tagged.Tag()) && semver.Compare(wanted, own) <= 0
}
