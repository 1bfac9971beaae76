package writer

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func withEnv(env ...string) (spec swarm.ServiceSpec) {
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "nginx", Env: env}
	return spec
}

func TestPatchChangesOnlyWhatDiffers(t *testing.T) {
	for name, c := range map[string]struct{ file, want string }{
		"mapping": {
			"# shop\nservices:\n  web:\n    environment:\n      A: old # why\n      B: ${B}\n      C: c\n",
			"# shop\nservices:\n  web:\n    environment:\n      A: \"$$1\" # why\n      B: ${B}\n",
		},
		"list": {"services: {web: {environment: [A=old, B, C=c]}}", `services: {web: {environment: ["A=$$1", B]}}`},
		"merged": {
			"x-a: &a {environment: {A: old, C: c}}\nservices: {web: {<<: *a}, db: {<<: *a}}",
			"x-a: &a {environment: {A: old, C: c}}\nservices: {web: {environment: {A: \"$$1\"}}, db: {<<: *a}}",
		},
		"anchored": {
			"services: {web: {environment: &e {A: old}}, db: {environment: *e}}",
			`services: {web: {environment: {A: "$$1"}}, db: {environment: {A: old}}}`,
		},
		"null":    {"{services: {web: {environment: {A: old}}}, volumes: {data: }}", `{services: {web: {environment: {A: "$$1"}}}, volumes: {data: null}}`},
		"endless": {"services: {web: &w {a: *w, b: *w}}", ""},
		"missing": {"services: [web]", ""},
	} {
		got, err := Patch(c.file, "web", withEnv("A=old", "B=b", "C=c"), withEnv("A=$1", "B=b"))
		if strings.TrimSpace(got) != strings.TrimSpace(c.want) || (err != nil) != (c.want == "") {
			t.Errorf("%s: %v\n%s", name, err, got)
		}
	}
}
