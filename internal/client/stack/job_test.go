package stack

import (
	"cmp"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
)

func TestACommitDoesNotDropTheValuesOfAMissingEnvFile(t *testing.T) {
	p := newProject(t, ".env=IP=127.0.0.1\nPASSWORD=x")
	p.deploy(`services: {db: {image: i, ports: ["${IP}:3306:3306"], environment: {PASSWORD: $PASSWORD, DEBUG: $DEBUG}}}`)
	for env, refused := range map[string]bool{
		"PASSWORD=x": true, "IP=127.0.0.1": true, "IP=127.0.0.1\nPASSWORD=y": false, "IP=\nPASSWORD=\nDEBUG=": false,
	} {
		p.write(".env=" + env)
		files, loadErr := reader.Load(t.Context(), "app", compose.Source{})
		plan, err := p.plan(compose.Source{})
		if err := cmp.Or(loadErr, err); err != nil {
			t.Fatal(err)
		}
		_, _, unset := files.Remarks()
		plan.FindRisks(&p.swarm.State, nil, unset)
		if _, err := (Job{}).hold(plan.Risks, false); (err != nil) != refused {
			t.Errorf("with %q: %v", env, err)
		}
	}
}
