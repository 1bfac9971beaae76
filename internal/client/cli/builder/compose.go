package builder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/opts"
	"github.com/moby/patternmatcher"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/skepapi"
)

// ForStacks builds the images of a stack's services. It implements stack.Builder.
type ForStacks struct{}

// Build builds an image and returns its digest. If node is not empty, the manager has that node build it.
func (ForStacks) Build(ctx context.Context, docker command.Cli, b *compose.Build, node string, quiet bool) (string, error) {
	o := buildOptions{
		file: b.Dockerfile, target: b.Target, network: b.Network, provenance: b.Provenance, sbom: b.SBOM, shm: opts.MemBytes(b.ShmSize),
		tags: b.Tags, args: b.Args, labels: b.Labels, hosts: b.Hosts, ssh: b.SSH, contexts: b.Contexts,
		cacheFrom: b.CacheFrom, cacheTo: b.CacheTo, noCacheOf: b.NoCacheStages, noCache: b.NoCache, pull: b.Pull,
		ulimits: opts.NewUlimitOpt(nil), progress: defaultProgress(), quiet: quiet,
		outputs: []string{"type=moby," + skepapi.BuildForSwarm + "=true"},
		node:    node, forSwarm: true, secretValues: map[string][]byte{},
	}
	if b.Excludes != nil {
		o.excludes = b.Excludes()
	}
	if b.Inline != "" {
		if remoteContext.MatchString(b.Context) {
			return "", errors.New("dockerfile_inline needs a context on this computer")
		}
		o.file = "-"
	}
	for _, c := range b.Contexts {
		if _, from, _ := strings.Cut(c, "="); strings.HasPrefix(from, "service:") {
			return "", fmt.Errorf("the additional context %s is not supported: use a stage of one Dockerfile, and target", c)
		}
	}
	for _, limit := range b.Ulimits {
		if err := o.ulimits.Set(limit); err != nil {
			return "", err
		}
	}
	for id, read := range b.Secrets {
		var err error
		if o.secretValues[id], err = read(); err != nil {
			return "", err
		}
	}
	result, err := o.build(ctx, docker, b.Context, io.NopCloser(strings.NewReader(b.Inline)))
	return imageID(result), err
}

// Includes returns those of the files, given as absolute paths, that exist in the context of a build and that its
// .dockerignore does not exclude.
func (ForStacks) Includes(b *compose.Build, files []string) ([]string, error) {
	if remoteContext.MatchString(b.Context) {
		return nil, nil
	}
	patterns, err := ignorePatterns(b)
	if err != nil {
		return nil, err
	}
	dir, err := filepath.EvalSymlinks(b.Context)
	if err != nil {
		return nil, err
	}
	var included []string
	for _, file := range files {
		path, err := filepath.EvalSymlinks(file) // a link is sent without the content of its target
		if err == nil {
			path, err = filepath.Rel(dir, path)
		}
		if err != nil || !filepath.IsLocal(path) {
			continue
		}
		ignored, err := patternmatcher.MatchesOrParentMatches(path, patterns)
		if err != nil {
			return nil, err
		}
		if !ignored {
			included = append(included, file)
		}
	}
	return included, nil
}
