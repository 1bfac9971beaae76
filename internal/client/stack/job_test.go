package stack

import (
	"cmp"
	"path/filepath"
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/cluster"
)

func TestACommitDoesNotDropTheValuesOfAMissingEnvFile(t *testing.T) {
	p := newProject(t, ".env=IP=127.0.0.1\nPASSWORD=x")
	p.deploy(`services: {db: {image: i, ports: ["${IP}:3306:3306"], environment: {PASSWORD: $PASSWORD, DEBUG: $DEBUG}}}`)
	for env, refused := range map[string]bool{
		"PASSWORD=x": true, "IP=127.0.0.1": true, "IP=127.0.0.1\nPASSWORD=y": false,
		"IP=\nPASSWORD=x\nDEBUG=": false, "IP=127.0.0.1\nPASSWORD=": true,
	} {
		p.write(".env=" + env)
		files, loadErr := reader.Load(t.Context(), "app", compose.Source{})
		plan, err := p.plan(compose.Source{})
		if err := cmp.Or(loadErr, err); err != nil {
			t.Fatal(err)
		}
		_, _, unset := files.Remarks()
		plan.Content.Unset = unset
		emptied := slices.ContainsFunc(plan.Risks(), func(r cluster.Risk) bool { return r.Code == cluster.VariableEmptied })
		if emptied != refused {
			t.Errorf("with %q: %v", env, plan.Risks())
		}
	}
}

func TestOnlyAMissingFileThatIsUsedFailsACommit(t *testing.T) {
	p := newProject(t, "conf/a.conf", "key", "design/logo.psd")
	p.write(`compose.yaml={services: {web: {image: i, secrets: [k], volumes: ["./conf:/conf:ro"]}}, secrets: {k: {file: key}}}`)
	plan, err := p.plan(compose.Source{})
	if err != nil {
		t.Fatal(err)
	}
	for file, used := range map[string]bool{"conf/a.conf": true, "key": true, "design/logo.psd": false, "con": false} {
		f := sourceFlags{missing: map[string]string{filepath.Join(p.dir, file): "it is in LFS"}}
		if err := f.checkMissing(plan.Stack); (err != nil) != used {
			t.Errorf("%s: %v", file, err)
		}
	}
}
