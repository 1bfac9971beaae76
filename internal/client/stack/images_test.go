package stack

import (
	"cmp"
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
	_, err = pinImages(t.Context(), nil, plan.Stack, &p.swarm.State.State, true /* sealed */, resolveChanged)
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

func TestADeployKeepsNoImageThatItHasNotChecked(t *testing.T) {
	const file = `{services: {app: {%s, volumes: ["data:/d"]}}, volumes: {data: {}}}`
	const tag = `image: "i:1"`
	old, moved := "i:1@"+digest.FromString("old").String(), "i:1@"+digest.FromString("new").String()
	down, denied := errors.New("connection refused"), errors.New("unauthorized")

	for name, c := range map[string]struct {
		fields, runs, mode string
		database           bool
		errs               []error // of the first requests
		want               string  // empty if the deploy fails
		unchecked          bool
		requests           int
	}{
		"no login":       {fields: tag, runs: old, errs: []error{denied}, requests: 1},
		"an outage":      {fields: tag, runs: old, errs: []error{down, down, down}, requests: 3},
		"a short outage": {fields: tag, runs: old, errs: []error{down}, want: moved, requests: 2},
		"only nodes have it": {
			fields: tag, runs: "i:1", errs: []error{down}, want: "i:1", unchecked: true, requests: 1,
		},
		"another tag":          {fields: `image: "i:2"`, runs: old, errs: []error{down}, want: "i:2", requests: 1},
		"a digest in the file": {fields: "image: " + old, runs: old, want: old},
		"only changed images":  {fields: tag, runs: old, mode: resolveChanged, want: old},
		"a database":           {fields: tag, runs: old, database: true, want: old},
		"a database that pulls": {
			fields: tag + ", pull_policy: always", runs: old, database: true, errs: []error{denied}, requests: 1,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := plantest.New()
			deploy(t, s, fmt.Sprintf(file, tag), false)
			s.Services[0].Spec.TaskTemplate.ContainerSpec.Image = c.runs
			if c.database {
				s.Volumes = []skepapi.NodeVolume{{Name: "app_data", Database: "MySQL"}}
			}

			requests := 0
			resolve := func(_ context.Context, image string) resolvedImage {
				requests++
				if requests <= len(c.errs) {
					return resolvedImage{image: image, err: c.errs[requests-1]}
				}
				return resolvedImage{image: moved, known: true}
			}

			want := stackOf(t, fmt.Sprintf(file, c.fields))
			mode := cmp.Or(c.mode, resolveAlways)
			unchecked, err := pinImages(t.Context(), resolve, want, &s.State.State, false /* sealed */, mode)
			got := want.Services[0].Spec.TaskTemplate.ContainerSpec.Image
			if errors.As(err, new(uncheckedError)) {
				got = ""
			}

			if got != c.want || (len(unchecked) > 0) != c.unchecked || requests != c.requests {
				t.Errorf("%s: image %q, unchecked %v, %d requests, error %v", name, got, unchecked, requests, err)
			}
		})
	}
}
