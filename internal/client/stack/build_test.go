package stack

import (
	"context"
	"io"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
)

// baseBuilder builds on the base image that it has, or on a patched one if it pulls.
type baseBuilder struct{ Builder }

func (baseBuilder) Build(_ context.Context, _ command.Cli, b *compose.Build, _ string, _ bool) (string, error) {
	if b.Pull {
		return digest.FromString("patched").String(), nil
	}

	return digest.FromString("old").String(), nil
}

func (baseBuilder) Sum(_ context.Context, b *compose.Build) (string, error) {
	if b.Pull {
		return "", nil
	}

	return "source", nil
}

func (baseBuilder) Includes(*compose.Build, []string) ([]string, error) { return nil, nil }

func TestARebuildPullsAndLaterDeploysKeepItsImage(t *testing.T) {
	facts := &swarmFacts{state: &revision.State{}}
	user := caller{out: io.Discard, notes: io.Discard}
	deploy := func(rebuild bool) string {
		want := stackOf(t, "services: {web: {build: {context: ., dockerfile_inline: FROM base}}}")
		f := buildFlags{builder: baseBuilder{}, rebuild: rebuild, done: map[string]string{}}
		f.before = func() error { return nil }
		if err := f.buildImage(t.Context(), user, &want.Services[0], buildSite{}, facts, nil); err != nil {
			t.Fatal(err)
		}

		image := want.Services[0].Spec.TaskTemplate.ContainerSpec.Image
		facts.state.Contents = append(facts.state.Contents, revision.Content{Stack: want})
		facts.images = append(facts.images, image)

		return image
	}

	first := deploy(false)
	rebuilt := deploy(true)
	if next := deploy(false); rebuilt == first || next != rebuilt {
		t.Errorf("the images are %s, %s and %s", first, rebuilt, next)
	}
}
