package stack

import (
	"context"
	"errors"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestASealedStackKeepsItsDigestWhenAFileChanges(t *testing.T) {
	p := newProject(t, "php.ini")
	p.deploy(`services: {web: {image: i, volumes: ["./php.ini:/php.ini:ro"]}}`)
	old, author := &p.swarm.Services[0].Spec, cluster.Author{Name: "ci", ClientRights: cluster.ClientRights{Role: cluster.RoleOperate}}
	old.TaskTemplate.ContainerSpec.Image, old.Labels[labels.Author], p.swarm.Sealed = "i@sha256:1", author.Label(), true
	p.write("php.ini=changed")
	plan, err := p.plan(compose.Source{})
	if err != nil {
		t.Fatal(err)
	}
	down := func(context.Context, string) resolvedImage {
		return resolvedImage{refusal: errors.New("the registry is down")}
	}
	err = pinImages(t.Context(), down, plan.Stack, &p.swarm.State, resolveAlways)
	if got := plan.Stack.Services[0].Spec.TaskTemplate.ContainerSpec.Image; err != nil || got != "i@sha256:1" {
		t.Errorf("the image is %s: %v", got, err)
	}
}
