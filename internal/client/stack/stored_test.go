package stack

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// withStored returns the labels, variables, ports and secrets that a commit gets with stored values, or the error.
func withStored(t *testing.T, in skepapi.DeployInput, files ...string) (text string) {
	p := newProject(t, files...)
	p.facts.Stored = in
	plan, err := p.plan(compose.Source{Stored: in, Cloned: true})
	if err != nil {
		return err.Error()
	}
	for _, s := range plan.Stack.Services {
		for label, value := range s.Spec.Labels {
			text += fmt.Sprintf("%s %s=%s\n", s.Name, label, value)
		}
		text += fmt.Sprintf("%s %v\n%[1]s ports=%[3]d\n", s.Name, s.Spec.TaskTemplate.ContainerSpec.Env, len(s.Spec.EndpointSpec.Ports))
	}
	for _, s := range plan.Stack.Secrets {
		text += fmt.Sprintf("%s=%s\n", s.Name, s.Data)
	}
	return text
}

// checkWords checks that a text has each of the words, and lacks those that begin with "!".
func checkWords(t *testing.T, text string, all ...string) {
	t.Helper()
	for _, words := range all {
		if words, absent := strings.CutPrefix(words, "!"); strings.Contains(text, words) == absent {
			t.Errorf("%q should be absent: %t, in:\n%s", words, absent, text)
		}
	}
}

func TestStoredValuesCompleteAProject(t *testing.T) {
	const file = `compose.yaml=
services:
  web: {image: web, ports: ["80:3000"], env_file: .env, environment: {B: file, URL: $SKEP_HOST}, secrets: [key, outer]}
  db: {image: db, volumes: ["./data:/data"], environment: [A]}
secrets: {key: {file: missing}, outer: {external: true}}`
	in := skepapi.DeployInput{StackValues: cluster.StackValues{
		Variables: map[string]string{"A": "pa$word", "B": "stack"}, Secrets: map[string][]byte{"key": []byte("one"), "outer": []byte("two")},
		Site: cluster.StackSite{HostName: "shop.test"}, Backup: "@daily",
	}}
	checkWords(t, withStored(t, in, file), "web [A=pa$word B=file URL=shop.test]", "db [A=pa$word]", "app_key=one", "app_outer=two",
		"web skep.http.host=shop.test", "web skep.http.port=3000", "web ports=0", "db skep.backup=@daily", "!web skep.backup")
	checkWords(t, withStored(t, in, file, ".env=A=development\nC=committed"), "web [A=pa$word B=file C=committed ")
	checkWords(t, withStored(t, skepapi.DeployInput{}, file), "skep stack set app --env-file")
	checkWords(t, withStored(t, in, strings.Replace(file, "image: db", "image: adminer, ports: ['8080:8080']", 1)), "--http-service")
}

func TestAPreviewHasItsOwnNamesAndNoSchedules(t *testing.T) {
	const file = `compose.yaml=
services:
  web: {image: web, ports: ["80:3000"], deploy: {labels: {skep.http.host: "shop.test,www.shop.test/a", skep.http.login: all}}}
  api: {image: api, deploy: {labels: {traefik.enable: "true", traefik.http.routers.api.rule: 'Host("api.other.test")',
    traefik.http.services.api.loadbalancer.server.port: "80"}}}
  db: {image: db, ports: ["5432:5432"], deploy: {labels: {skep.backup: "@daily", skep.backup.method: stop}}}
  mail: {image: mail, deploy: {mode: replicated-job, labels: {skep.schedule: "@hourly"}}}`
	in := skepapi.DeployInput{Preview: &cluster.StackPreview{HostName: "p.test", Login: "editor"}}
	in.Site.HostName = "p.test"
	checkWords(t, withStored(t, in, file), "web skep.http.host=p.test,www.p.test/a", "web skep.http.port=3000", "web skep.http.login=editor",
		`Host("api-other-test.p.test")`, "api skep.http.login=editor", "mail skep.schedule.paused=true", "!skep.backup", "!ports=1")
}

func TestTheGatewayReplacesOnlyItsPort(t *testing.T) {
	in := skepapi.DeployInput{LocalCA: true}
	in.Site = cluster.StackSite{HostName: "shop.test", Port: 8080}
	const file = `compose.yaml=services: {web: {image: web, ports: ["127.0.0.1:8080:80"%s]}}`
	checkWords(t, withStored(t, in, fmt.Sprintf(file, "")), "skep.http.port=80\n", "skep.http.tls=local", "ports=0", "!skep.publish")
	checkWords(t, withStored(t, in, fmt.Sprintf(file, `, "127.0.0.1:9000:9000"`)), "ports=1", "skep.publish.address=127.0.0.1", "!8080")
	if _, err := (skepapi.ValuesChange{Backup: new("daily")}).Apply(in.StackValues); err == nil {
		t.Error("an invalid schedule is stored")
	}
}

func TestAnEncryptedFileStandsInForAMissingOne(t *testing.T) {
	//lint:ignore SA1019 users have such keys
	key, _ := age.GenerateX25519Identity()
	var text strings.Builder
	w, _ := age.Encrypt(&text, key.Recipient())
	fmt.Fprint(w, "\ufeffA=secret\r\nB=secret\r\n")
	w.Close()
	files := []string{"app.env.age=" + text.String(), "later.env=B=later",
		"compose.yaml={services: {web: {image: web, env_file: [app.env, later.env]}}, secrets: {all: {file: app.env}}}"}
	in := skepapi.DeployInput{AgeKey: key.String()}
	checkWords(t, withStored(t, in, files...), "web [A=secret B=later]", "app_all=\ufeffA=secret")
	in.Preview = &cluster.StackPreview{}
	checkWords(t, withStored(t, in, files...), "commit it encrypted as app.env.preview.age")
}

func TestFoldersOfACommit(t *testing.T) {
	p := newProject(t, "storage/logs/.gitkeep", "public/.gitkeep", `prod.yaml=
services:
  web: {image: web, expose: [3000], volumes: ["./storage:/storage", "./public:/www", "/etc/localtime:/etc/localtime:ro"]}
  db: {image: db, volumes: ["data:/data"]}
volumes: {data: {}}`)
	p.facts.Cloned, p.facts.KeepData, p.facts.Seal = true, nil, &cluster.Seal{}
	p.facts.Stored.Site = cluster.StackSite{HostName: "shop.test", Service: "web"}
	src := compose.Source{Files: []string{"prod.yaml"}, Cloned: true}
	plan, err := p.plan(src)
	if err != nil {
		t.Fatal(err)
	}
	checkWords(t, fmt.Sprint(plan.Stack.Translations, p.warnings), "app_storage, which starts with these files", "port 3000", "TZ", "!localtime")
	if !plan.Stack.Services[0].KeepsData {
		t.Error("the volume of db is not kept")
	}
	p.swarm.Apply(p, plan)
	p.write("public/index.html")
	_, err = p.plan(src)
	checkWords(t, fmt.Sprint(err), "./public", "would not reach the volume")
}

func TestACommitCannotChangeASeedUnnoticed(t *testing.T) {
	p, file := newProject(t, "data/prices.csv=1", ".gitignore="), mounting("./data:/d")
	p.facts.Cloned = true
	p.deploy(file + "x-skep: {paths: {./data: seed}}")
	p.deploy(file)
	p.write("data/prices.csv=2")
	p.refuses(file, "would not reach the volume app_data")
	if p.deploy(file + "x-skep: {paths: {./data: seed}}").Changes() {
		t.Error("confirming the seed changes the service")
	}
}

func TestAFileOfASeededFolderCanFollowCommits(t *testing.T) {
	p := newProject(t, "data/prices.csv", ".gitignore=")
	p.facts.Cloned, p.facts.AcceptedSeeds = true, []string{"./data"}
	p.deploy(mounting("./data:/d") + "x-skep: {paths: {./data: seed}}")
	p.write("data/prices.csv=changed")
	p.deploy(mounting("./data:/d"))
	checkWords(t, p.warnings, "in the commit", "./data/FILE:/d/FILE:ro", "!computer")
	file := mounting("./data:/d, ./data/prices.csv:/d/prices.csv:ro")
	p.deploy(file)
	p.write("data/prices.csv=new")
	p.is(updated(p.deploy(file)), "[web]")
	p.mounts("web", "/d=app_data+seed /d/prices.csv=files")
	p.warns("")
}

func TestStoredValuesAreFoundByTheProjectsName(t *testing.T) {
	p := newProject(t, ".env=URL=db://${PW:?}\nN=shop", `compose.yaml={name: $N, services: {web: {image: i, command: "${PW:?} $URL"}}}`)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var answer any
		if strings.HasSuffix(r.URL.Path, "/shop/values") {
			answer = cluster.StackValues{Variables: map[string]string{"PW": "stored"}}
		}
		_ = json.NewEncoder(w).Encode(answer)
	}))
	defer server.Close()
	api, err := client.New(client.WithHost("tcp://" + server.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	check := func(files compose.Files, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		text, _ := files.YAML()
		checkWords(t, string(text), "db://stored")
	}
	out := Client{API: api}.caller("", io.Discard)
	check((&sourceFlags{reader: reader.Read}).loadStored(t.Context(), out, ""))
	check((&sourceFlags{reader: reader.Read}).loadConfig(t.Context(), out))
	server.Close()
	p.write(".env=PW=x\nURL=db://stored\nN=shop")
	check((&sourceFlags{reader: reader.Read}).loadConfig(t.Context(), out))
}

func TestAnUnusedVariableIsReported(t *testing.T) {
	p := newProject(t, "a.env=X=$IN_FILE", `compose.yaml=
services: {web: {image: "i:$TAG", build: {args: [ARG]}, env_file: a.env, environment: [PASSED, FIXED=other]}}
secrets: {key: {environment: KEY}}`)
	in := setByDev("TAG=1 ARG=1 IN_FILE=1 PASSED=1 KEY=1 COMPOSE_PROFILES=x FIXED=1 IDLE=1")
	in.Foreign = nil
	_, err := p.plan(compose.Source{Stored: in})
	p.is(err, "<nil>")
	checkWords(t, p.warnings, "FIXED is not used", "IDLE is not used")
	p.is(strings.Count(p.warnings, "is not used"), "2")
}

func TestAnEnvFileLosesNoPartOfAValue(t *testing.T) {
	p := newProject(t, "bad.env=A=1\nPW=ab$cd", "good.env=A=1\nPW='ab$cd'\nB=$A${C:-}")
	_, err := reader.ReadEnv("bad.env")
	checkWords(t, fmt.Sprint(err), "bad.env: line 2", "single quotes", "!cd")
	p.is(fmt.Sprint(reader.ReadEnv("good.env")), "map[A:1 B:1 PW:ab$cd] <nil>")
}

func TestALabelFillsABlankHostVariable(t *testing.T) {
	const file = `compose.yaml=services: {web: {image: i, environment: ["U=%s"], deploy: {labels: {skep.http.host: "%s"}}%s}}`
	var none skepapi.DeployInput
	checkWords(t, withStored(t, none, fmt.Sprintf(file, "$SKEP_HOST", "www.a.test,a.test/x", "")), "[U=a.test]")
	checkWords(t, withStored(t, none, fmt.Sprintf(file, "${SKEP_HOST:-own}", "a.test", "")), "[U=own]")
	checkWords(t, withStored(t, none, fmt.Sprintf(file, "$SKEP_HOST", "${SKEP_HOST:-a.test,b.test}", "")), "a.test,b.test")
	foreign := setByDev("H=bank.test")
	checkWords(t, withStored(t, foreign, fmt.Sprintf(file, "$SKEP_HOST", "$H", "")), "[U=bank.test]")
	checkWords(t, withStored(t, foreign, fmt.Sprintf(file, "$SKEP_HOST", "$H", ", env_file: a$SKEP_HOST"), "a=", "abank.test=K=1"), "[U=]")
}
