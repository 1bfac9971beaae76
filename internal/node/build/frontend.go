package build

import (
	"context"
	"maps"
	"regexp"

	"github.com/distribution/reference"
	"github.com/moby/buildkit/client/llb/sourceresolver"
	dockerfile "github.com/moby/buildkit/frontend/dockerfile/builder"
	"github.com/moby/buildkit/frontend/dockerfile/version"
	gateway "github.com/moby/buildkit/frontend/gateway/client"
	"github.com/moby/buildkit/solver/pb"
	"github.com/opencontainers/go-digest"
	"golang.org/x/mod/semver"

	"github.com/skep-dev/skep/internal/skepapi"
)

// imageFrontend is the frontend that runs another one from an image.
const imageFrontend = "gateway.v0"

// buildDockerfile is the Dockerfile frontend. Unlike BuildKit's, it downloads no version of itself that it covers.
func (cfg Config) buildDockerfile(ctx context.Context, c gateway.Client) (*gateway.Result, error) {
	options := c.BuildOpts().Opts
	if cfg.FetchBase == nil || options[skepapi.BuildForSwarm] == "" {
		return dockerfile.Build(ctx, builtInSyntax{c})
	}

	// swarmBases decides for each image whether it is pulled. The steps then name it by its digest.
	const mode = "image-resolve-mode"
	bases := swarmBases{cfg: cfg, pull: options[mode] == pb.AttrImageResolveModeForcePull}
	options = maps.Clone(options)
	options[mode] = pb.AttrImageResolveModePreferLocal
	bases.Client = withOptions{c, options}

	return dockerfile.Build(ctx, builtInSyntax{bases})
}

// swarmBases lets the build of a deploy use the images of other nodes.
type swarmBases struct {
	gateway.Client
	cfg  Config
	pull bool // the registries are asked for all other images, also if this host has them
}

// ResolveImageConfig implements gateway.Client.
func (c swarmBases) ResolveImageConfig(ctx context.Context, ref string, opt sourceresolver.Opt) (string, digest.Digest, []byte, error) {
	if c.pull && opt.ImageOpt != nil && !c.cfg.IsSwarmImage(ctx, ref) {
		opt.ImageOpt = new(*opt.ImageOpt)
		opt.ImageOpt.ResolveMode = pb.AttrImageResolveModeForcePull

		return c.Client.ResolveImageConfig(ctx, ref, opt)
	}

	if err := c.cfg.FetchBase(ctx, ref); err != nil {
		return "", "", nil, err
	}

	return c.Client.ResolveImageConfig(ctx, ref, opt)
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
