package stackcopy

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
)

// unrecorded returns a side whose revision does not record its env files. fields are those of its service in the file.
func unrecorded(name, fields string, env ...string) Side {
	s := compose.Service{Name: "web"}
	s.Spec.Name, s.Spec.TaskTemplate.ContainerSpec = "shop_web", &swarm.ContainerSpec{Env: env}
	texts := []compose.Text{{Name: "compose.yaml", Content: "services: {web: {" + fields + "}}"}}
	stack := &compose.Stack{Services: []compose.Service{s}}

	return Side{Name: name, Content: &revision.Content{Stack: stack, Texts: texts}}
}

func promoted(from, to Side) (env string, _ error) {
	stack := Clone(from.Content.Stack)
	_, err := (&Promotion{From: from, To: to, Have: &revision.State{}}).Apply(stack)

	return strings.Join(stack.Services[0].Spec.TaskTemplate.ContainerSpec.Env, " "), err
}

func TestARevisionThatMayHaveUnrecordedEnvFilesIsNotPromoted(t *testing.T) {
	for fields, isRefused := range map[string]bool{
		"image: a":                            false,
		"env_file: ./.env":                    false,
		"env_file: [{path: .env}]":            false,
		"env_file: app.env":                   true,
		"env_file: [.env, {path: a.env.age}]": true,
		"extends: {file: a.yaml, service: a}": true,
	} {
		_, err := promoted(unrecorded("staging", fields), unrecorded("shop", fields))
		if (err != nil) != isRefused || isRefused && !strings.Contains(err.Error(), "deploy staging again") {
			t.Errorf("%s: %v", fields, err)
		}
	}
}

func TestATargetKeepsItsUnrecordedEnvFiles(t *testing.T) {
	from := unrecorded("staging", "", "URL=staging", "VERSION=2")
	from.stack().RecordsEnvFiles = true
	web := &from.stack().Services[0]
	web.EnvFiles, web.FileVariables = []string{"app.env"}, []string{"URL"}

	const fields = "env_file: app.env, environment: {VERSION: 1, GONE: 1}"
	env, err := promoted(from, unrecorded("shop", fields, "GONE=1", "ONLY=shop", "URL=shop", "VERSION=1"))
	if err != nil || env != "ONLY=shop URL=shop VERSION=2" {
		t.Errorf("it has %q: %v", env, err)
	}
}
