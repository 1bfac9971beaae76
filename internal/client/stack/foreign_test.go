package stack

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/skepapi"
)

// setByDev returns variables that a limited client has stored, given as words NAME=VALUE.
func setByDev(pairs string) (in skepapi.DeployInput) {
	in.Variables, in.Foreign = map[string]string{}, map[string]string{}
	for _, pair := range strings.Fields(pairs) {
		name, value, _ := strings.Cut(pair, "=")
		in.Variables[name], in.Foreign[name] = value, "dev"
	}
	return in
}

func TestForeignVariablesSteerNoDeploy(t *testing.T) {
	web := func(fields string) string { return "services: {web: {image: web, " + fields + "}}\n" }
	for _, c := range []struct{ variable, file, field string }{
		{"X=bank", web("") + "name: ${X:-app}", "name"},
		{"COMPOSE_PROFILES=debug", web("profiles: [debug]"), "profiles"},
		{"DATA=../private", "include: [sub/compose.yaml]", "secrets.key.file"},
		{"X=private/bank", web(`build: {args: {BASE: "${X:-alpine}"}}`), "services.web.build.args.BASE"},
		{"X=private/bank", web(`build: {args: [X]}`), "services.web.build.args"},
		{"X=private/bank", `services: {web: {image: "${X:?}"}}`, "services.web.image"},
		{"X=5000/bank", `services: {web: {image: "web:$X"}}`, "services.web.image"},
		{"X=private", web(`volumes: ["./$Y:/data"]`), "services.web.volumes.0.source"},
		{"X=54321", web(`volumes: ["./${X:?}:/data"]`), "services.web.volumes.0.source"},
		{"X=private", web(`env_file: ["${X:-sub}/.env"]`), "services.web.env_file"},
		{"X=TOKEN", web(`environment: [TOKEN=none, "${X:-A=1}"]`), "services.*.environment"},
		{"X=private", `services: {web: {build: $X}}`, "services.web.build"},
		{"X=private", web(`build: {additional_contexts: [more=$X]}`), "services.web.build.additional_contexts"},
		{"X=true", web(`privileged: "${X:-false}"`), "services.web.privileged"},
		{"X=skep.author=admin", web(`deploy: {labels: ["${X:-skep.http.host=a}"]}`), "services.web.deploy.labels.skep.author"},
		{"X=private", web("") + `secrets: {key: {x-command: [cat, $X/.env]}}`, "secrets.key.x-command"},
		{"X=private", `include: [$X/compose.yaml]`, "how the files are read"},
		{"X=private", `include: [{path: private/compose.yaml, env_file: "${X:-sub}/.env"}]`, "include.env_file"},
		{"X=b", web(`extends: {file: private/compose.yaml, service: "${X:-a}"}`), "services.*.extends.service"},
		{"FILE=private/compose.yaml", web(""), "files"},
	} {
		t.Run(c.field, func(t *testing.T) {
			const dotEnv = "\nY=$X\nCOMPOSE_FILE=$FILE"
			p := newProject(t, "compose.yaml="+c.file, ".env="+dotEnv, "private/.env=A=1",
				"private/compose.yaml=services: {a: {image: a}, b: {image: a, environment: [A]}}",
				"sub/compose.yaml="+web("")+"secrets: {key: {file: $KEY}}", "sub/.env=KEY=${DATA:-../conf}/mark")
			load := func(in skepapi.DeployInput, shell ...string) string {
				_, err := reader.Load(t.Context(), "", compose.Source{Stored: in, Environ: shell})
				return fmt.Sprint(err)
			}
			in := setByDev("B=1 Z=1 " + c.variable)
			name, _, _ := strings.Cut(c.variable, "=")
			checkWords(t, load(in), "variable "+name+" was set by dev, and would choose "+c.field)
			checkWords(t, load(in, c.variable), "<nil>")
			own := in
			own.Foreign = map[string]string{"B": "dev"}
			checkWords(t, load(own), "<nil>")
			p.write(".env=" + c.variable + dotEnv)
			checkWords(t, load(in), "<nil>")
		})
	}
}

func TestForeignVariablesFillHarmlessFields(t *testing.T) {
	in := setByDev("PW=secret TAG=2 N=3 PORT=8080 MEMORY=1g HOST=shop.test MORE=1 DIR=/etc")
	checkWords(t, withStored(t, in, ".env=URL=db://${PW:?}", `compose.yaml=
x-shared: &shared {PW: "${PW:?}"}
services:
  web:
    image: registry.test:5000/web:${TAG:?}
    environment: *shared
    env_file: .env
    command: serve $PW
    ports: ["$PORT:80"]
    deploy: {replicas: $N, resources: {limits: {memory: $MEMORY}}, labels: [skep.http.host=$HOST]}
  db: {image: "db:$TAG", environment: [PW, A=$N], secrets: [key]}
  off: {image: off, profiles: [debug], volumes: ["${DIR:-.}:/data"]}
secrets: {key: {environment: PW}}
configs: {settings: {content: n=$N}}`), "MORE=1", "URL=db://secret", "db [A=3 PW=secret]", "app_key=secret", "host=shop.test")
}

func TestValuesOfASealedStackStayInIt(t *testing.T) {
	load := func(in skepapi.DeployInput, stack string, cloned bool) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var answer any = in
			if strings.HasSuffix(r.URL.Path, "/seals") {
				answer = []skepapi.SealStatus{{Stack: "app"}}
			}
			_ = json.NewEncoder(w).Encode(answer)
		}))
		defer server.Close()
		api, err := client.New(client.WithHost("tcp://" + server.Listener.Addr().String()))
		if err != nil {
			t.Fatal(err)
		}

		const file = `{name: "${X:-app}", services: {web: {image: "${X:-web}"}}}`
		c := Client{API: api, Read: reader.Read}
		src := c.pasted(file)
		src.Cloned = cloned
		_, err = src.loadStored(t.Context(), c.caller(file, io.Discard), stack)
		return fmt.Sprint(err)
	}
	in := setByDev("X=bank")
	checkWords(t, load(in, "", false), "would choose name")
	checkWords(t, load(in, "app", true), "<nil>")
	checkWords(t, load(in, "unsealed", true), "would choose services.web.image")
	clear(in.Foreign)
	checkWords(t, load(in, "", false), "would change its name to bank")
	checkWords(t, load(in, "unsealed", false), "<nil>")
}
