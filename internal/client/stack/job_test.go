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
		emptied := slices.ContainsFunc(plan.Risks, func(r cluster.DeployRisk) bool { return r.Code == cluster.VariableEmptied })
		if emptied != refused {
			t.Errorf("with %q: %v", env, plan.Risks)
		}
	}
}

func TestAVariableIsARiskUnlessItWasBlankBefore(t *testing.T) {
	const text = `services: {web: {image: web, command: "serve $MODE"}}`
	s := newSwarmed()
	s.deploy(t, text, false, "MODE=live")
	s.Revisions[0].Texts = []compose.Text{{Content: text}}
	plan := deploy.NewPlan(stackOf(t, text), &s.State, false)

	plan.FindRisks(&s.State, nil, []string{"MODE"})
	if len(plan.Risks) != 1 || plan.Risks[0].Code != cluster.VariableBlank {
		t.Errorf("after a value: %v", plan.Risks)
	}

	s.Revisions[0].Unset = []string{"MODE"}
	plan.FindRisks(&s.State, nil, []string{"MODE"})
	if len(plan.Risks) > 0 {
		t.Errorf("after a blank: %v", plan.Risks)
	}
}

func TestOnlyAnOutageOfARegistryRepeatsACommit(t *testing.T) {
	for text, want := range map[string]bool{
		"unexpected status from HEAD request to https://r.test/v2/base/manifests/1: 503 Service Unavailable":       true,
		"failed to resolve source metadata for r.test/base:1: dial tcp 192.0.2.1:443: connect: connection refused": true,
		"failed to resolve source metadata for r.test/base:9: not found":                                           false,
		`process "/bin/sh -c git fetch --timeout 5" did not complete successfully: exit code: 1`:                   false,
		"service shop_registry: its tasks answer GET / on port 80 with status 503":                                 false,
	} {
		if deploy.IsRegistryOutage(text) != want {
			t.Errorf("%s: want %t", text, want)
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
