package stack

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/skepapi"
)

func stackOf(t testing.TB, text string, env ...string) *compose.Stack {
	t.Helper()
	p, err := reader.Load(t.Context(), "app", compose.Source{Files: []string{"-"}, Stdin: strings.NewReader(text), Environ: env})
	if err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	s, err := p.Stack("app")
	if err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	for i, p := range s.Secrets {
		s.Secrets[i].Sum = revision.ConfigSum(p.Data) // the real checksums are slow on purpose
	}
	for i, p := range s.Configs {
		s.Configs[i].Sum = revision.ConfigSum(p.Data)
	}
	return s
}

func deploy(t testing.TB, s *plantest.Swarm, text string, prune bool, env ...string) *plan.Plan {
	t.Helper()
	p := s.Plan(stackOf(t, text, env...), prune)
	s.Apply(t, p)
	return p
}

// planFor plans a deploy to a swarm without a history.
func planFor(want *compose.Stack, have *revision.State, prune bool) *plan.Plan {
	s := plantest.Swarm{State: plan.State{State: *have}}
	return s.Plan(want, prune)
}

// deploymentOf returns a plan as the client gets it, but without its risks.
func deploymentOf(p *plan.Plan) *Deployment {
	d := &Deployment{Plan: skepapi.Plan{Stack: p.Stack.Name}, Want: p.Stack}
	for _, s := range p.Steps {
		d.Steps = append(d.Steps, s.Shown())
	}
	return d
}

func told(p *plan.Plan) string {
	var b strings.Builder
	printPlan(deploymentOf(p), &b, false)
	return b.String()
}

const shop = `
services:
  web: {image: "nginx:${TAG:-1}", ports: ["80:80"], secrets: [k], networks: [front], depends_on: {db: {condition: service_started, restart: true}}}
  db: {image: mysql, environment: {PASSWORD: "${PW:-a}", MODE: "${MODE:-x}"}, configs: [c], deploy: {replicas: 1}}
  old: {image: busybox, command: "sleep 5"}
networks: {front: {internal: true}}
secrets: {k: {environment: KEY}}
configs: {c: {content: "${KEY}"}}
`

func TestPlanSaysWhatItDoes(t *testing.T) {
	s := plantest.New()
	want := `+ network  app_default
+ network  app_front
+ secret   app_k
+ config   app_c
+ service  app_db
+ service  app_old
+ service  app_web
New public ports: 80/tcp (app_web)

Stack app: 7 to create.
`
	if got := told(deploy(t, s, shop, false, "KEY=1")); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if got := told(deploy(t, s, shop, false, "KEY=1")); !strings.HasSuffix(got, "\nNothing to change in stack app.\n") {
		t.Errorf("a second deploy should change nothing, got:\n%s", got)
	}
	changed := strings.Replace(shop, `  old: {image: busybox, command: "sleep 5"}`, "", 1)
	changed = strings.Replace(changed, "internal: true", "internal: false", 1)
	changed = strings.Replace(changed, "replicas: 1", "replicas: 3", 1)
	want = `  network  app_default
  network  app_front  (stays as it is: a network cannot be changed, and the file differs in internal)
+ secret   app_k-SUM
+ config   app_c-SUM
- service  app_old
~ service  app_db
           configs.c             app_c → app_c-SUM
           environment.MODE      (hidden) → (hidden)
           environment.PASSWORD  (hidden) → (hidden)
           replicas              1 → 3
~ service  app_web
           image      nginx:1 → nginx:2
           secrets.k  app_k → app_k-SUM

Stack app: 2 to create, 2 to change, 1 to remove, 2 as they are.
`
	p := deploy(t, s, changed, true, "KEY=2", "TAG=2", "PW=b", "MODE=y")
	got := told(p)
	for _, list := range [][]compose.Payload{p.Stack.Secrets, p.Stack.Configs} {
		got = strings.ReplaceAll(got, list[0].Sum, "SUM")
	}
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if got := p.Summary(); got != "old removed; db: configs.c, environment.MODE, environment.PASSWORD, replicas; web: image, secrets.k" {
		t.Errorf("the summary is %q", got)
	}
}

// Text from files and other hosts is printed without control characters. Only the plan's own colours
// remain.
func TestPlanHasNoControlCharacters(t *testing.T) {
	s := plantest.New()
	deploy(t, s, `services: {web: {image: nginx, labels: {A: "x"}}}`, false)
	p := s.Plan(stackOf(t, `services: {web: {image: nginx, labels: {A: "\e[2Jy"}}}`), false)
	var b strings.Builder
	printPlan(deploymentOf(p), &b, true)
	if text := b.String(); !strings.Contains(text, "?[2Jy") || strings.Contains(text, "\x1b[2J") || !strings.Contains(text, "\x1b["+yellow+"m") {
		t.Errorf("output = %q, want colours but no control characters from the input", text)
	}
}

// TestStackDeployedByDockerIsUnchanged compares a Compose file with what Docker's swarm shows
// after docker's own deploy of it.
func TestStackDeployedByDockerIsUnchanged(t *testing.T) {
	raw, err := os.ReadFile("testdata/docker-services.json")
	if err != nil {
		t.Fatal(err)
	}
	have := &revision.State{NetworkNames: map[string]string{"whkxhb7ojyt47d3uzdgno3x0q": "app_front", "afi883z4rgy4hzikekiyiobhd": "app_back"}}
	if err := json.Unmarshal(raw, &have.Services); err != nil {
		t.Fatal(err)
	}
	p, err := reader.Load(t.Context(), "app", compose.Source{Files: []string{"testdata/app.yml"}})
	if err != nil {
		t.Fatal(err)
	}
	want, err := p.Stack("app")
	if err != nil {
		t.Fatal(err)
	}
	kept := 0
	for _, s := range planFor(want, have, false).Steps {
		if s.Kind == skepapi.KindService && s.Verb != skepapi.Keep {
			t.Errorf("%s %s: %v", s.Verb, s.Name, s.Changes)
		} else if s.Kind == skepapi.KindService {
			kept++
		}
	}
	if kept != 2 {
		t.Errorf("%d services are unchanged, want 2", kept)
	}
}
