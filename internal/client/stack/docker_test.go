package stack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/docker/cli/cli/compose/convert"
	"github.com/docker/cli/cli/compose/loader"
	"github.com/docker/cli/cli/compose/types"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/sirupsen/logrus"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
)

// anyPayload is a swarm in which every requested secret and config exists.
type anyPayload struct{ client.APIClient }

func (anyPayload) SecretList(_ context.Context, o client.SecretListOptions) (r client.SecretListResult, err error) {
	for name := range o.Filters["name"] {
		r.Items = append(r.Items, swarm.Secret{ID: name, Spec: swarm.SecretSpec{Annotations: swarm.Annotations{Name: name}}})
	}
	return r, nil
}

func (anyPayload) ConfigList(_ context.Context, o client.ConfigListOptions) (r client.ConfigListResult, err error) {
	for name := range o.Filters["name"] {
		r.Items = append(r.Items, swarm.Config{ID: name, Spec: swarm.ConfigSpec{Annotations: swarm.Annotations{Name: name}}})
	}
	return r, nil
}

// dockersSpecs returns the services that docker's stack deploy creates from files.
func dockersSpecs(t *testing.T, dir string, env []string, files ...string) (map[string]swarm.ServiceSpec, error) {
	t.Helper()
	details := types.ConfigDetails{WorkingDir: dir, Environment: map[string]string{}}
	for _, e := range env {
		key, value, _ := strings.Cut(e, "=")
		details.Environment[key] = value
	}
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		config, err := loader.ParseYAML(text)
		if err != nil {
			return nil, err
		}
		details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Filename: f, Config: config})
	}
	config, err := loader.Load(details)
	if err != nil {
		return nil, err
	}
	if len(config.Services) == 0 || slices.ContainsFunc(config.Services, func(s types.ServiceConfig) bool { return s.Image == "" }) {
		return nil, errors.New("there is nothing to deploy")
	}
	for _, s := range config.Secrets {
		if _, err := os.Stat(s.File); err != nil && !s.External.External {
			return nil, err
		}
	}
	return convert.Services(t.Context(), convert.NewNamespace("app"), config, anyPayload{})
}

// comparesWithDocker converts files with docker's code and with ours, and compares the services field by
// field. It returns the number of services.
func comparesWithDocker(t *testing.T, dir string, env []string, files ...string) int {
	t.Helper()
	theirs, err := dockersSpecs(t, dir, env, files...)
	if err != nil {
		t.Logf("docker refuses it: %v", err)
		return 0
	}
	src := compose.Source{Files: files, Environ: env}
	p, err := reader.Load(t.Context(), "app", src)
	if err != nil {
		t.Errorf("docker accepts the stack, but skep refuses it: %v", err)
		return 0
	}
	ours, err := p.Stack("app")
	if err != nil {
		t.Errorf("docker accepts the stack, but skep refuses it: %v", err)
		return 0
	}
	for _, s := range ours.Services {
		want, ok := theirs[s.Name]
		if !ok {
			t.Errorf("%s: docker has no such service", s.Name)
			continue
		}
		for _, c := range specdiff.Changes(specdiff.Fields(want, nil), specdiff.Fields(s.Spec, nil)) {
			t.Errorf("%s: %s: docker has %s, this stack %s", s.Name, c.Field, c.From, c.To)
		}
		if a, b := userSettings(&want), userSettings(&s.Spec); a != b {
			t.Errorf("%s: docker has %s, this stack %s", s.Name, a, b)
		}
	}
	if len(ours.Services) != len(theirs) {
		t.Errorf("docker has %d services, this stack %d", len(theirs), len(ours.Services))
	}
	readsItsOwnConfig(t, p, ours)
	changesNothingTheSecondTime(t, ours)
	return len(theirs)
}

// userSettings returns the settings of a service that have user-defined names. It does not use fields,
// which is under test too.
func userSettings(s *swarm.ServiceSpec) string {
	c, options := s.TaskTemplate.ContainerSpec, map[string]string{}
	if s.TaskTemplate.LogDriver != nil {
		options = s.TaskTemplate.LogDriver.Options
	}
	return fmt.Sprintf("labels %q, sysctls %q, log options %q", c.Labels, c.Sysctls, options)
}

// changesNothingTheSecondTime deploys a stack twice.
func changesNothingTheSecondTime(t *testing.T, want *compose.Stack) {
	t.Helper()
	s := plantest.New()
	own := map[string]bool{}
	for i, p := range want.Secrets {
		want.Secrets[i].Sum, own[p.Name] = revision.ConfigSum(p.Data), true
	}
	for i, p := range want.Configs {
		want.Configs[i].Sum = revision.ConfigSum(p.Data)
	}
	for _, service := range want.Services {
		for _, ref := range service.Spec.TaskTemplate.ContainerSpec.Secrets {
			if !own[ref.SecretName] { // an object that exists before the stack
				s.Secrets, own[ref.SecretName] = append(s.Secrets, revision.Payload{ID: ref.SecretName, Name: ref.SecretName}), true
			}
		}
	}
	s.Apply(t, s.Plan(want, false))
	if again := s.Plan(want, false); again.Changes() {
		t.Errorf("a second deploy changes something:\n%s", told(again))
	}
}

// readsItsOwnConfig checks that the output of config yields the same stack.
func readsItsOwnConfig(t *testing.T, p *reader.Project, want *compose.Stack) {
	t.Helper()
	text, err := p.YAML()
	if err != nil {
		t.Fatal(err)
	}
	again, err := reader.Load(t.Context(), "app", compose.Source{Files: []string{"-"}, Stdin: strings.NewReader(string(text))})
	if err != nil {
		t.Errorf("the output of config does not load: %v\n%s", err, text)
		return
	}
	got, err := again.Stack("app")
	if err != nil {
		t.Errorf("the output of config does not load: %v\n%s", err, text)
		return
	}
	for i, s := range got.Services {
		for _, c := range specdiff.Changes(specdiff.Fields(want.Services[i].Spec, nil), specdiff.Fields(s.Spec, nil)) {
			t.Errorf("%s: %s: %s in the files, %s in what config prints", s.Name, c.Field, c.From, c.To)
		}
		want.Services[i].EnvFiles, want.Services[i].FileVariables = nil, nil // the output has their content
	}
	x, _ := json.Marshal(want)
	y, _ := json.Marshal(got)
	if string(x) != string(y) && !t.Failed() {
		t.Errorf("the output of config describes a different stack:\n%s\n%s", x, y)
	}
}

// A file that docker's stack deploy accepts yields the same services here.
func TestServicesMatchDockers(t *testing.T) {
	logrus.SetOutput(io.Discard)
	var files []string
	for _, pattern := range []string{
		"testdata/*.yml", "../../../examples/*/stack.yml", "../../../test/transcripts/testdata/*/*.yml",
		"../../../test/hosts/*/testdata/*.yml", "../../../test/hosts/*/testdata/*/*.yml", "../../../test/hosts/*/testdata/*/*/*.y*ml",
	} {
		found, _ := filepath.Glob(pattern) // the patterns are valid
		if len(found) == 0 {
			t.Errorf("no file matches %s", pattern)
		}
		files = append(files, found...)
	}
	services := 0
	for _, f := range files {
		t.Run(filepath.Base(f), func(t *testing.T) {
			abs, err := filepath.Abs(f)
			if err != nil {
				t.Fatal(err)
			}
			services += comparesWithDocker(t, filepath.Dir(abs), []string{"TAG=1", "DB_HOST=a"}, abs)
		})
	}
	if services < 20 {
		t.Errorf("only %d services were compared", services)
	}
}

// variations are ways to write the common fields of a service, one line for each field.
var variations = [][]string{
	{`command: sleep 5`, `command: ["sh", "-c", "echo $$HOME"]`, `command: sh -c "echo 'a  b' $$X"`, `command: []`},
	{`entrypoint: /run.sh -x`, `entrypoint: ["/run.sh"]`},
	{`environment: {A: 1, B: "x$$y", C: , E: "", T: "true"}`, `environment: ["A=1", "B=a=b", "C"]`, `env_file: e.env`, `env_file: [e.env, f.env]`},
	{`ports: ["8080:80"]`, `ports: ["53:53/udp", "53:53"]`, `ports: ["80"]`, `ports: [8443]`, `ports: ["9000-9002:80-82"]`, `ports: [{target: 80, published: 8080, mode: host}]`,
		`ports: [{target: 80, published: 8080, protocol: udp}]`},
	{`volumes: ["data:/data"]`, `volumes: ["data:/data:ro"]`, `volumes: ["/var/run/docker.sock:/var/run/docker.sock"]`, `volumes: ["./x:/x:ro,rshared"]`, `volumes: [/anonymous]`,
		`volumes: [{type: volume, source: data, target: /d, volume: {nocopy: true}}]`, `volumes: [{type: tmpfs, target: /t, tmpfs: {size: 1000}}]`, `volumes: ["nfs:/nfs/"]`,
		`volumes: [{type: bind, source: /a, target: /b, read_only: true, bind: {propagation: slave}}]`, `volumes: ["other:/other:nocopy"]`},
	{`networks: [front]`, `networks: {front: {aliases: [x, y]}, back: }`, `networks: [default, back]`, `networks: [outside]`},
	{`restart: always`, `restart: unless-stopped`, `restart: on-failure`, `restart: "on-failure:3"`},
	{`healthcheck: {test: curl -f localhost, interval: 1m30s, timeout: 10s, retries: 3, start_period: 40s}`, `healthcheck: {test: ["CMD", "true"]}`, `healthcheck: {disable: true}`,
		`healthcheck: {test: ["NONE"]}`, `healthcheck: {test: ["CMD-SHELL", "exit 0"], start_period: 2s}`},
	{`secrets: [k]`, `secrets: [{source: k, target: t, uid: "5", gid: "6", mode: 0400}]`, `secrets: [k, outside]`},
	{`configs: [c]`, `configs: [{source: c, target: /etc/c, mode: 0440}]`, `configs: [c, {source: c, target: /c2}]`},
	{`labels: {a: 1, b: "x y"}`, `labels: {Zero: 0, No: "false", empty: ""}`, `labels: ["a=1", "b"]`, `labels: {"traefik.http.routers.x.rule": "Host(` + "`x`" + `) && Path(` + "`$$1`" + `)"}`},
	{`logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}`, `logging: {driver: syslog}`, `logging: {options: {max-size: 10m}}`, `logging: {driver: json-file, options: {compress: "false"}}`},
	{`cap_add: [NET_ADMIN, SYS_TIME]`, `cap_drop: [ALL]`, `cap_add: [ALL]`, `cap_add: [cap_chown]`},
	{`extra_hosts: ["a:1.1.1.1", "b:2.2.2.2"]`, `extra_hosts: {a: 1.1.1.1}`, `extra_hosts: ["v6:::1"]`},
	{`dns: 8.8.8.8`, `dns: [8.8.8.8, 1.1.1.1]`, `dns_search: example.com`, `dns_search: [a.example, b.example]`},
	{`ulimits: {nofile: 1024}`, `ulimits: {nofile: {soft: 5, hard: 6}, nproc: 7}`},
	{`sysctls: {net.core.somaxconn: 1024}`, `sysctls: ["net.core.somaxconn=1024"]`, `sysctls: {net.ipv4.ip_unprivileged_port_start: 0}`},
	{`stop_grace_period: 1m30s`, `stop_signal: SIGUSR1`, `stop_grace_period: 0s`},
	{`user: "1000:1000"`, `user: root`}, {`working_dir: /w`}, {`hostname: h`, `hostname: "{{.Node.Hostname}}"`}, {`init: true`, `init: false`},
	{`tty: true`, `stdin_open: true`}, {`read_only: true`}, {`depends_on: [b]`, `depends_on: [nobody]`}, {`container_name: name`}, {`expose: [80]`}, {`privileged: true`}, {`build: .`},
	{`network_mode: bridge`}, {`links: [b]`}, {`domainname: x`}, {`mac_address: "02:42:ac:11:65:43"`}, {`pid: host`}, {`userns_mode: host`},
}

// deployments are the same for the fields under deploy.
var deployments = [][]string{
	{`replicas: 3`, `replicas: 0`, `mode: global`, `mode: replicated`},
	{`labels: {a: 1}`, `labels: ["a=1", "b=x=y"]`},
	{`endpoint_mode: dnsrr`, `endpoint_mode: vip`},
	{`restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 120s}`, `restart_policy: {condition: none}`, `restart_policy: {}`, `restart_policy: {delay: 0s}`},
	{`update_config: {parallelism: 2, delay: 10s, order: start-first}`, `update_config: {parallelism: 0, failure_action: rollback, monitor: 60s, max_failure_ratio: 0.3}`, `update_config: {}`},
	{`rollback_config: {parallelism: 2, failure_action: continue}`},
	{`resources: {limits: {cpus: "0.50", memory: 50M}, reservations: {cpus: "0.25", memory: 20M}}`, `resources: {limits: {pids: 100}}`, `resources: {limits: {cpus: "1.1"}}`,
		`resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]}}`, `resources: {limits: {cpus: "0.1", memory: 1gb}}`},
	{`placement: {constraints: [node.role == manager, "node.labels.x != y"]}`, `placement: {preferences: [{spread: node.labels.zone}], max_replicas_per_node: 1}`},
}

const surroundings = `
  b: {image: "busybox:${TAG}"}
networks: {front: , back: {driver: overlay, attachable: true}, outside: {external: true, name: there}}
volumes: {data: , other: {driver: local, labels: {x: y}}, nfs: {driver_opts: {type: nfs, o: "addr=1.2.3.4,rw", device: ":/x"}}}
secrets: {k: {file: e.env}, outside: {external: true}}
configs: {c: {file: e.env, name: "c-${TAG}"}}
`

// overrides are fields that a second file sets for a service.
var overrides = [][]string{
	{`ports: [{target: 80, published: 8080, mode: host}]`, `ports: [{target: 81, published: 8080}]`, `ports: ["8080:80", "8081:81"]`, `ports: ["53:54/udp"]`},
	{`environment: {A: 2, NEW: x}`, `environment: ["B=2"]`}, {`labels: {a: 2}`}, {`user: other`}, {`restart: always`}, {`read_only: true`},
	{`volumes: ["other:/data"]`, `volumes: ["./x:/x"]`}, {`image: "busybox:2"`}, {`networks: [back]`}, {`stop_grace_period: 3s`},
}

// someLines writes some of the lines, each in one of its variants.
func someLines(r *rand.Rand, lines [][]string, indent string) string {
	var b strings.Builder
	for _, ways := range lines {
		if r.IntN(4) == 0 {
			fmt.Fprintf(&b, "%s%s\n", indent, ways[r.IntN(len(ways))])
		}
	}
	return b.String()
}

// For any fields in any syntax, the service is the same as docker's, and the output of config yields the
// same service.
func TestEveryServiceSyntaxMatchesDocker(t *testing.T) {
	logrus.SetOutput(io.Discard)
	dir := t.TempDir()
	write := func(name, text string) string {
		at := filepath.Join(dir, name)
		if err := os.WriteFile(at, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return at
	}
	write("e.env", "FROM=file\nA=file\n# comment\nURL=http://x/?a=b\n")
	write("f.env", "FROM=other\n")
	var alone []string // one service for each variant
	for _, ways := range variations {
		for _, way := range ways {
			alone = append(alone, "    "+way+"\n")
		}
	}
	for _, ways := range deployments {
		for _, way := range ways {
			alone = append(alone, "    deploy:\n      "+way+"\n")
		}
	}
	r := rand.New(rand.NewPCG(7, 2))
	var together, changed []string // services with several fields, and overrides in a second file
	for range 80 {
		text := someLines(r, variations, "    ")
		if d := someLines(r, deployments, "      "); d != "" {
			text += "    deploy:\n" + d
		}
		together, changed = append(together, text), append(changed, someLines(r, overrides, "    "))
	}
	// When docker merges files, it keeps one port for each number, whatever its protocol, and one target
	// for each config.
	lost := strings.NewReplacer(`"53:53/udp", `, "", `[c, {`, `[{`)
	var kept []string
	for _, s := range together {
		kept = append(kept, lost.Replace(s))
	}
	file := func(name, image, rest string, services []string) string {
		text := "version: \"3.9\"\nservices:\n"
		for i, s := range services {
			text += fmt.Sprintf("  s%d:\n%s%s", i, image, s)
			if image+s == "" {
				text += "    image: busybox:1\n"
			}
		}
		return write(name, text+rest)
	}
	const image = "    image: busybox:1\n"
	for name, files := range map[string][]string{
		"a field each":   {file("1.yml", image, surroundings, alone)},
		"several fields": {file("2.yml", image, surroundings, together)},
		"two files":      {file("4.yml", image, surroundings, kept), file("3.yml", "", "", changed)},
	} {
		t.Run(name, func(t *testing.T) {
			if n := comparesWithDocker(t, dir, []string{"TAG=1", "C=shell"}, files...); n < 40 && !t.Failed() {
				t.Errorf("only %d services were compared", n)
			}
			if t.Failed() {
				text, _ := os.ReadFile(files[0])
				t.Logf("%s", text)
			}
		})
	}
}
