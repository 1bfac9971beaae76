package migrations

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

type (
	// project has the contents of files by their names.
	project map[string]string
	vars    = map[string]string
)

// read returns the files of the stack shop, and their stack.
func (p project) read(t *testing.T, stored vars) (*reader.Project, *compose.Stack) {
	t.Helper()
	dir := t.TempDir()
	src := compose.Source{Stored: skepapi.DeployInput{StackValues: cluster.StackValues{Variables: stored}}}

	for _, name := range slices.Sorted(maps.Keys(p)) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(p[name]), 0o600); err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(name, "compose") {
			src.Files = append(src.Files, filepath.Join(dir, name))
		}
	}

	files, err := reader.Load(t.Context(), "shop", src)
	if err != nil {
		t.Fatal(err)
	}
	stack, err := files.Stack("shop")
	if err != nil {
		t.Fatal(err)
	}

	return files, stack
}

// former returns the content that release 1.3 stored for the files.
func (p project) former(t *testing.T, stored vars) *revision.Content {
	t.Helper()
	files, stack := p.read(t, stored)
	file, err := files.YAML()
	if err != nil {
		t.Fatal(err)
	}

	stack.Fixed = nil
	for i := range stack.Services {
		s := &stack.Services[i]
		s.AllVariables, s.OwnVariables, s.NamesReplicas = false, nil, false
	}

	return &revision.Content{Stack: stack, File: string(file), Texts: files.Texts()}
}

// formerShop is the stack shop with the contents of an earlier release. Its services are those of the last content.
type formerShop struct {
	stored   vars
	contents []*revision.Content
	// byHand changes each service. It may be nil.
	byHand func(*cluster.Service)
	others []store.Change
}

func (f formerShop) converted(t *testing.T) *keptStack {
	t.Helper()
	record := &cluster.Stack{Name: "shop", Values: cluster.StackValues{Variables: f.stored}}
	changes := append(slices.Clone(f.others), store.Stacks.Create(record))

	for i, c := range f.contents {
		c.Number = i + 1
		spec, err := c.Spec()
		if err != nil {
			t.Fatal(err)
		}
		changes = append(changes, store.Configs.Create(&cluster.Config{ID: spec.Name, Spec: &spec}))
	}

	for _, deployed := range f.contents[len(f.contents)-1].Stack.Services {
		s := &cluster.Service{ID: deployed.Name, Spec: new(decoded[swarm.ServiceSpec](encoded(t, deployed.Spec)))}
		if f.byHand != nil {
			f.byHand(s)
		}
		changes = append(changes, store.Services.Create(s))
	}

	return keptStacks(oldStack{others: changes}.converted(t))[0]
}

// bound returns the texts of a stack with some values.
func bound(stack *compose.Stack, values cluster.BoundValues) (lines []string) {
	for _, s := range revision.Bind(stack, values, &revision.State{}).Services {
		for at, text := range references.Texts(s.Spec) {
			if at.Key != labels.StackReferences {
				lines = append(lines, fmt.Sprintf("%s %s=%s", s.Name, at, text))
			}
		}
	}
	slices.Sort(lines)

	return lines
}

func wantTexts(t *testing.T, what string, got, want []string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s has\n%s\nwant\n%s", what, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// plainProjects use the variable PASSWORD only where it can have references.
var plainProjects = map[string]project{
	"added databases": {"compose.yaml": `
x-skep: {generate: [PASSWORD]}
services:
  web:
    image: web
    environment:
      - DATABASE_URL=postgresql://app:${PASSWORD}@postgres:5432/app
      - REDIS_URL=redis://default:${PASSWORD}@redis:6379
  postgres:
    image: postgres:18
    environment: {POSTGRES_USER: app, POSTGRES_PASSWORD: "${PASSWORD:?}"}
    deploy: {replicas: 1}
  redis:
    image: redis:8
    command: [redis-server, --appendonly, "yes", --requirepass, "${PASSWORD:?}"]
    environment:
      REDISCLI_AUTH: ${PASSWORD:?}
    healthcheck:
      test: redis-cli ping | grep -q PONG
`},
	"an env file": {"compose.yaml": `services: {web: {image: web, env_file: ./.env, environment: {OWN: "1"}}, job: {image: job, env_file: [.env]}}`},
	"all places": {"compose.yaml": `
x-common: &common
  environment: {PASSWORD: , COST: $$5, LEVEL: "${LEVEL:-info}", PORT: 80, TEMPLATE: "{{ $PASSWORD"}
services:
  web:
    <<: *common
    image: web
    entrypoint: run --key=$PASSWORD
    command: sh -c 'login ${PASSWORD:?it is needed} $$HOME'
    healthcheck: {test: "check ${PASSWORD}"}
    labels: [key=$PASSWORD]
    deploy: {labels: {key: "${PASSWORD}:${MODE:-a}"}}
  worker: {<<: *common, image: worker}
`},
	"two files": {
		"compose.a.yaml": `services: {web: {image: web, command: [a, $MODE, c], environment: {A: $MODE, B: $PASSWORD}}}`,
		"compose.b.yaml": `services: {web: {command: [b, $PASSWORD], environment: [A=production]}}`,
	},
	"adjacent variables": {"compose.yaml": `services: {web: {image: web, environment: {A: $MODE$PASSWORD}}}`},
}

func TestAFormerContentBecomesWhatADeployWouldStore(t *testing.T) {
	for name, p := range plainProjects {
		t.Run(name, func(t *testing.T) {
			stored := vars{"PASSWORD": "today$word", "MODE": "production", "UNUSED": "x"}
			k := formerShop{stored: stored, contents: []*revision.Content{p.former(t, stored)}}.converted(t)

			files, stack := p.read(t, stored)
			if got, want := k.contents[0].Stack, revision.WithReferences(stack); !revision.EqualStacks(got, want) {
				t.Errorf("the stack is\n%s\nwant\n%s", encoded(t, got), encoded(t, want))
			}
			if want, err := files.Portable(&compose.Stack{Name: "shop"}, nil); err != nil || k.contents[0].File != string(want) {
				t.Errorf("the file is\n%s\nwant\n%s%v", k.contents[0].File, want, err)
			}
			if !maps.Equal(k.Running.Variables, stored) {
				t.Errorf("%v runs, want %v", k.Running.Variables, stored)
			}
		})
	}
}

func TestFormerContentsGetTheValuesThatRun(t *testing.T) {
	for name, p := range plainProjects {
		if name == "adjacent variables" { // only the stored values tell where one ends
			continue
		}

		t.Run(name, func(t *testing.T) {
			first, running := vars{"PASSWORD": "first-word", "MODE": "trial"}, vars{"PASSWORD": "second-word", "MODE": "production"}
			stored := vars{"PASSWORD": "pending-word", "MODE": "production", "LEVEL": "debug"}
			live := p.former(t, running)
			k := formerShop{stored: stored, contents: []*revision.Content{p.former(t, first), live}}.converted(t)

			_, next := p.read(t, stored)
			for _, c := range k.contents {
				wantTexts(t, fmt.Sprint("revision ", c.Number), bound(c.Stack, k.Running), bound(live.Stack, cluster.BoundValues{}))
				wantTexts(t, "with the stored values, it", bound(c.Stack, cluster.BoundValues{Variables: stored}),
					bound(revision.WithReferences(next), cluster.BoundValues{Variables: stored}))

				if text := string(encoded(t, c.Stack)); strings.Contains(text, "-word") {
					t.Errorf("revision %d still has a password: %s", c.Number, text)
				}
			}
		})
	}
}

// stateOf says what the live content makes of a stored variable.
func stateOf(k *keptStack, name string) string {
	usage, value := revision.UsageOf(k.content(k.history.Live()).Stack), k.Values.Variables[name]

	switch {
	case !usage.Uses(name):
		return "unused"
	case usage.IsStale(name, value):
		return "needs a deploy"
	case usage.IsFixed(name):
		return "fixed"
	case k.Running.Variables[name] != value:
		return "pending"
	}

	return "live"
}

func TestAVariableOfUncertainUseGetsNoReference(t *testing.T) {
	web := func(fields string) project {
		return project{"compose.yaml": "services: {web: {image: web, " + fields + "}}"}
	}
	with := func(p project, name, text string) project {
		p[name] = text
		return p
	}

	for name, c := range map[string]struct {
		files project
		// deployed is the value of X during the deploy. If it is empty, that is the stored one.
		deployed, want string
	}{
		"not in the files":            {files: web(`user: app`), want: "unused"},
		"escaped":                     {files: web(`command: [$$X]`), want: "unused"},
		"another field":               {files: web(`hostname: "h-${X}"`), want: "fixed"},
		"another field, changed":      {files: web(`hostname: "h-${X}"`), deployed: "former", want: "needs a deploy"},
		"a build and the environment": {files: web(`build: {context: ., args: [X]}, environment: [X]`), want: "fixed"},
		"only a build":                {files: web(`build: {context: ., args: [X]}`), want: "needs a deploy"},
		"an alternative":              {files: web(`environment: {A: "${X:+on}"}`), want: "needs a deploy"},
		"a nested default":            {files: web(`environment: {A: "${Y:-${X}}", B: $X}`), want: "fixed"},
		"several words":               {files: web(`command: run $X`), deployed: "a b", want: "needs a deploy"},
		"adjacent and changed":        {files: web(`environment: {A: "$X${Y:-b}"}`), deployed: "former", want: "needs a deploy"},
		"the key of a label":          {files: web(`labels: ["$X=1"]`), want: "needs a deploy"},
		"copied by .env":              {files: with(web(`environment: {A: $X, B: $URL}`), ".env", "URL=db://$X@db"), want: "fixed"},
		"copied by an env file":       {files: with(web(`env_file: [.env, b.env]`), "b.env", "URL=db://$X@db"), want: "fixed"},
		"only in an env file":         {files: with(web(`env_file: b.env`), "b.env", "URL=db://$X@db"), deployed: "former", want: "needs a deploy"},
		"beside an env file":          {files: with(web(`env_file: b.env, environment: [X]`), "b.env", "A=1"), want: "live"},
		"in an extended file": {
			files: with(web(`extends: {file: base.yaml, service: base}, environment: [X]`), "base.yaml", "services: {base: {user: $X}}"),
			want:  "fixed",
		},
		"an env file that is reset": {
			files: with(web(`env_file: .env`), "compose2.yaml", "services: {web: {env_file: !reset []}}"), want: "needs a deploy",
		},
	} {
		t.Run(name, func(t *testing.T) {
			former := c.files.former(t, vars{"X": cmp.Or(c.deployed, "stored")})
			k := formerShop{stored: vars{"X": "stored"}, contents: []*revision.Content{former}}.converted(t)

			if got := stateOf(k, "X"); got != c.want {
				t.Errorf("X is %s, want %s: %s", got, c.want, encoded(t, k.contents[0]))
			}

			values := k.Running
			if c.want != "live" {
				values.Variables = vars{"X": "another"}
			}
			wantTexts(t, "the content", bound(k.contents[0].Stack, values), bound(former.Stack, cluster.BoundValues{}))
		})
	}
}

func TestAnEditKeepsTheReferencesOfTheTextsThatItLeft(t *testing.T) {
	p := project{"compose.yaml": `services: {web: {image: web, environment: {A: $A, B: $B}}, job: {image: job, env_file: .env}}`}
	stored := vars{"A": "first", "B": "second", "C": "third"}

	edit := p.former(t, stored)
	edit.Texts = nil
	edit.Service("shop_web").Spec.TaskTemplate.ContainerSpec.Env = []string{"A=first", "B=edited"}
	edit.Service("shop_job").Spec.TaskTemplate.ContainerSpec.Env = []string{"A=first", "B=second", "C=edited"}

	k := formerShop{stored: stored, contents: []*revision.Content{p.former(t, stored), edit}}.converted(t)
	wantTexts(t, "the edit", bound(k.contents[1].Stack, k.Running), bound(edit.Stack, cluster.BoundValues{}))
	for name, want := range (vars{"A": "live", "B": "needs a deploy", "C": "needs a deploy"}) {
		if got := stateOf(k, name); got != want {
			t.Errorf("%s is %s, want %s", name, got, want)
		}
	}

	if k := (formerShop{stored: stored, contents: []*revision.Content{edit}}).converted(t); stateOf(k, "A") != "needs a deploy" {
		t.Errorf("without the files of the edit, A is %s", stateOf(k, "A"))
	}
}

func TestTheContentOfALimitedClientGetsNoValues(t *testing.T) {
	p := project{"compose.yaml": `services: {web: {image: web, env_file: .env, command: [$X]}}`}
	stored := vars{"X": "hidden"}

	for name, c := range map[string]struct {
		rights cluster.ClientRights
		gets   bool
	}{
		"the whole stack": {cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}}, true},
		"a label":         {cluster.ClientRights{Role: cluster.RoleOperate, Labels: []string{"team=a"}}, false},
	} {
		content := p.former(t, vars{"X": "guess"})
		content.Labels = vars{labels.Author: (&cluster.Author{Name: "dev", ClientRights: c.rights}).Label()}
		content.Stack.Services[0].AllVariables = !c.gets // the earlier release has ignored it

		k := formerShop{stored: stored, contents: []*revision.Content{content}}.converted(t)
		texts := bound(k.contents[0].Stack, cluster.BoundValues{Variables: stored})
		if gets := strings.Contains(strings.Join(texts, " "), "hidden"); gets != c.gets {
			t.Errorf("the content of a client with %s has %q", name, texts)
		}
		if !c.gets && k.Running.Variables["X"] != "hidden" {
			t.Errorf("a client with %s has chosen the value %q", name, k.Running.Variables["X"])
		}
	}
}

func TestTheValuesOfAFailedDeployRunOnlyIfItsServicesDo(t *testing.T) {
	p := project{"compose.yaml": `services: {web: {image: web, environment: [X]}}`}

	for runs, want := range (vars{"first": "pending", "second": "live"}) {
		failed := p.former(t, vars{"X": "second"})
		failed.Labels = vars{outcomeLabel: "failed"}

		k := formerShop{
			stored: vars{"X": "second"}, contents: []*revision.Content{p.former(t, vars{"X": "first"}), failed},
			byHand: func(s *cluster.Service) { s.Spec.TaskTemplate.ContainerSpec.Env = []string{"X=" + runs} },
		}.converted(t)
		if got := stateOf(k, "X"); got != want {
			t.Errorf("while %s runs, X is %s, want %s", runs, got, want)
		}
	}
}

func TestLargeContentsAreConvertedInSeveralEntries(t *testing.T) {
	p := project{"compose.yaml": "services: {web: {image: web, environment: [X]}}\n#" + strings.Repeat("x", 600<<10)}
	contents := []*revision.Content{p.former(t, vars{"X": "first"}), p.former(t, vars{"X": "second"}), p.former(t, vars{"X": "third"})}
	k := formerShop{stored: vars{"X": "fourth"}, contents: contents}.converted(t)

	for _, c := range k.contents {
		if texts := bound(c.Stack, k.Running); !slices.Contains(texts, "web environment.X=third") {
			t.Errorf("revision %d has %q", c.Number, texts)
		}
	}
}

func TestServicesOfAnEarlierReleaseGetMasks(t *testing.T) {
	p := plainProjects["all places"]
	stored, first := vars{"PASSWORD": "second-word"}, p.former(t, vars{"PASSWORD": "first-word"})

	k := formerShop{
		stored: stored, contents: []*revision.Content{first, p.former(t, stored)},
		byHand: func(s *cluster.Service) { s.Previous = &first.Service(s.Spec.Name).Spec },
	}.converted(t)

	web := k.service("shop_web")
	for _, spec := range []*swarm.ServiceSpec{web.Spec, web.Previous} {
		for at, text := range references.Texts(references.Mask(*spec)) {
			if at.Field != references.Environment && strings.Contains(text, "-word") {
				t.Errorf("%s is shown as %s", at, text)
			}
		}
	}

	_, stack := p.read(t, stored)
	next := revision.Bind(revision.WithReferences(stack), k.Running, &revision.State{})
	if want := (&revision.Content{Stack: next}).Service("shop_web").Spec; !store.Equal(web.Spec, want) {
		t.Errorf("the service is\n%s\nand the next deploy wants\n%s", encoded(t, web.Spec), encoded(t, want))
	}
}

func TestChangesByHandBecomeSettings(t *testing.T) {
	const site = `services: {web: {image: web, deploy: {%s labels: {skep.http.host: "%s"}}}}`
	ref := cluster.ServiceRef{Service: "shop_web", Site: "shop.test"}
	added := []cluster.AddedHostName{{Name: "old.test", ServiceRef: ref}}

	for name, c := range map[string]struct {
		replicas string // in the files
		update   swarm.UpdateState
		want     cluster.StackSettings
	}{
		"by hand":                 {want: cluster.StackSettings{HostNames: added, Replicas: []cluster.ServiceReplicas{{ServiceRef: ref, Replicas: 3}}}},
		"the files name replicas": {replicas: "replicas: 1,", want: cluster.StackSettings{HostNames: added}},
		"by a rollback":           {update: swarm.UpdateStateRollbackCompleted},
	} {
		first := project{"compose.yaml": fmt.Sprintf(site, "replicas: 3,", "shop.test,old.test")}.former(t, nil)
		second := project{"compose.yaml": fmt.Sprintf(site, c.replicas, "shop.test")}.former(t, nil)

		k := formerShop{contents: []*revision.Content{first, second}, byHand: func(s *cluster.Service) {
			s.Spec, s.Update = &first.Stack.Services[0].Spec, &swarm.UpdateStatus{State: c.update}
		}}.converted(t)
		if !store.Equal(k.Settings, c.want) {
			t.Errorf("%s: the settings are %+v, want %+v", name, k.Settings, c.want)
		}
	}
}

func TestAFollowedStackThatWasRemovedStaysSo(t *testing.T) {
	served := ran("a", 1, 0, "served", nil)

	for name, c := range map[string]struct {
		old     oldStack
		removed bool
	}{
		"removed":        {oldStack{runs: []fields{served}, paused: true}, true},
		"deployed":       {oldStack{runs: []fields{served}, paused: true, configs: map[int]fields{1: nil}}, false},
		"never deployed": {oldStack{runs: []fields{ran("a", 0, 0, "failed", nil)}, paused: true}, false},
		"pushed since":   {oldStack{runs: []fields{served, ran("b", 0, 5, "queued", nil)}, paused: true}, false},
		"asked for":      {oldStack{runs: []fields{served}}, false},
	} {
		if s := store.Stacks.Get(c.old.converted(t), "shop"); s.IsRemoved() != c.removed {
			t.Errorf("%s: the record is %+v", name, s)
		}
	}
}

// FuzzInterpolation checks that the results of a match yield the text that was matched.
func FuzzInterpolation(f *testing.F) {
	f.Add("db://${USER:-app}:$PASSWORD@$$host", "db://app:a:b@$host")
	f.Add("${A:?${B}} 'a $C'", "a")

	f.Fuzz(func(t *testing.T, written, text string) {
		_, _ = splitLine(written)
		_, _ = parseFiles(compose.Text{Content: written})

		in, plain := parseInterpolation(written)
		if !plain || !in.match(text, vars{"USER": "app"}) {
			return
		}

		filled := in.literals[0]
		for i, use := range in.uses {
			filled += use.result + in.literals[i+1]
		}
		if strings.ToValidUTF8(text, "") == text && filled != text {
			t.Errorf("%q has matched %q as %q", written, text, filled)
		}
	})
}
