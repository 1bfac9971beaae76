package builder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/opts"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/front/stack/compose"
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
		outputs: []string{"type=moby," + cluster.BuildForSwarm + "=true"},
		node:    node, secretValues: map[string][]byte{},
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
