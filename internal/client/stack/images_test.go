package stack

import (
	"context"
	"errors"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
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

func TestACommitDoesNotUpgradeADatabaseByItsTag(t *testing.T) {
	for policy, want := range map[string]string{"missing": "i@sha256:old", "always": "i@sha256:new"} {
		p := newProject(t)
		plan := p.deploy(`{services: {db: {image: i, pull_policy: ` + policy + `, volumes: ["d:/d"]}, tool: {image: i}}, volumes: {d: {}}}`)
		p.spec("db").TaskTemplate.ContainerSpec.Image = "i@sha256:old"
		p.swarm.Volumes = []skepapi.NodeVolume{{Name: "app_d", Database: "MySQL"}}
		moved := func(context.Context, string) resolvedImage { return resolvedImage{image: "i@sha256:new", known: true} }
		err := pinImages(t.Context(), moved, plan.Stack, &p.swarm.State, resolveButDatabases)
		db, tool := plan.Stack.Services[0].Spec.TaskTemplate.ContainerSpec.Image, plan.Stack.Services[1].Spec.TaskTemplate.ContainerSpec.Image
		if err != nil || db != want || tool != "i@sha256:new" {
			t.Errorf("%s: the database has %s, and the tool %s: %v", policy, db, tool, err)
		}
	}
}
