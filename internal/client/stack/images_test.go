package stack

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestASealedStackKeepsItsDigestWhenAFileChanges(t *testing.T) {
	p := newProject(t, "php.ini")
	p.deploy(`services: {web: {image: i, volumes: ["./php.ini:/php.ini:ro"]}}`)
	old, author := &p.swarm.Services[0].Spec, cluster.Author{Name: "ci", ClientRights: cluster.ClientRights{Role: cluster.RoleOperate}}
	old.TaskTemplate.ContainerSpec.Image, old.Labels[labels.Author] = "i@sha256:1", author.Label()
	p.write("php.ini=changed")
	plan, err := p.plan(compose.Source{})
	if err != nil {
		t.Fatal(err)
	}
	down := func(context.Context, string) resolvedImage {
		return resolvedImage{refusal: errors.New("the registry is down")}
	}
	err = pinImages(t.Context(), down, plan.Stack, &p.swarm.State.State, true /* sealed */, resolveAlways)
	if got := plan.Stack.Services[0].Spec.TaskTemplate.ContainerSpec.Image; err != nil || got != "i@sha256:1" {
		t.Errorf("the image is %s: %v", got, err)
	}
}

func TestADeployDoesNotUpgradeADatabaseByItsTag(t *testing.T) {
	const file = `{services: {db: {%s, volumes: ["data:/d"]}, tool: {image: "i:1"}}, volumes: {data: {}}}`
	old, moved := digest.FromString("old"), digest.FromString("new")

	for fields, want := range map[string]string{
		`image: "i:1"`:                      "i:1@" + old.String(),
		`image: "i:1", pull_policy: always`: "i:1@" + moved.String(),
		`image: "i:1.1"`:                    "i:1.1@" + moved.String(),
	} {
		synctest.Test(t, func(t *testing.T) {
			s := plantest.New()
			deploy(t, s, fmt.Sprintf(file, `image: "i:1"`), false)
			for _, live := range s.Services {
				live.Spec.TaskTemplate.ContainerSpec.Image = "i:1@" + old.String()
			}
			s.Volumes = []skepapi.NodeVolume{{Name: "app_data", Database: "MySQL"}}

			d := managerOf(t, s)
			for _, image := range []string{"i:1", "i:1.1"} {
				d.answers["/distribution/"+image+"/json"] = registry.DistributionInspect{Descriptor: ocispec.Descriptor{Digest: moved}}
			}
			got, err := Client{API: d.start(t), Read: reader.Read}.Deploy(t.Context(), "app", fmt.Sprintf(file, fields), "", false)
			if err != nil {
				t.Fatal(err)
			}

			db, tool := got.Service("app_db").Spec.TaskTemplate.ContainerSpec, got.Service("app_tool").Spec.TaskTemplate.ContainerSpec
			if db.Image != want || tool.Image != "i:1@"+moved.String() {
				t.Errorf("%s: the database has %s, and the tool %s", fields, db.Image, tool.Image)
			}
		})
	}
}
