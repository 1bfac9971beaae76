package reader

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
)

// files writes files to a temporary directory and returns it.
func files(t testing.TB, named map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range named {
		at := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(at, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// load loads c.yml from the given files as the stack app.
func load(t testing.TB, named map[string]string, change func(*compose.Source)) (*compose.Stack, *Project, error) {
	t.Helper()
	dir := files(t, named)
	src := compose.Source{Files: []string{filepath.Join(dir, "c.yml")}, Environ: []string{"SHELL_HAS=it", "B=shell", "KEY=from shell"}}
	if change != nil {
		change(&src)
		for i, f := range src.Files {
			if f != "-" && !filepath.IsAbs(f) {
				src.Files[i] = filepath.Join(dir, f)
			}
		}
		for i, f := range src.EnvFiles {
			src.EnvFiles[i] = filepath.Join(dir, f)
		}
	}
	p, err := Load(t.Context(), "app", src)
	if err != nil {
		return nil, nil, err
	}
	s, err := p.Stack("app")
	return s, p, err
}

func read1(t *testing.T, text string) *compose.Stack {
	t.Helper()
	s, _, err := load(t, map[string]string{"c.yml": text}, nil)
	if err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	return s
}

func service(t *testing.T, s *compose.Stack, name string) compose.Service {
	t.Helper()
	i := slices.IndexFunc(s.Services, func(s compose.Service) bool { return s.Name == name })
	if i < 0 {
		t.Fatalf("no service %s in %+v", name, s.Services)
	}
	return s.Services[i]
}

func ports(s compose.Service) (out []string) {
	for _, p := range s.Spec.EndpointSpec.Ports {
		out = append(out, fmt.Sprintf("%d:%d/%s %s", p.PublishedPort, p.TargetPort, p.Protocol, p.PublishMode))
	}
	return out
}

func equal(t *testing.T, what string, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func TestPorts(t *testing.T) {
	for text, want := range map[string][]string{
		`[{target: 80, published: "8081"}]`:              {"8081:80/tcp ingress"},
		`[{target: 80, published: 8081, mode: host}]`:    {"8081:80/tcp host"},
		`[{target: 80, published: "8081-8083"}]`:         {"8081:80/tcp ingress", "8082:80/tcp ingress", "8083:80/tcp ingress"},
		`["8081-8082:80-81"]`:                            {"8081:80/tcp ingress", "8082:81/tcp ingress"},
		`["53:53/udp", "53:53/tcp"]`:                     {"53:53/tcp ingress", "53:53/udp ingress"},
		`["80"]`:                                         {"0:80/tcp ingress"},
		`[{target: 53, published: "53", protocol: udp}]`: {"53:53/udp ingress"},
	} {
		s := read1(t, "services: {a: {image: busybox, ports: "+text+"}}")
		got := ports(service(t, s, "a"))
		slices.Sort(got)
		equal(t, text, got, want)
	}
	for text, has := range map[string]string{
		`["99999:80"]`:                           "99999",
		`[{target: 80, published: "9000-8000"}]`: "9000-8000",
		`[{target: 80, published: "1-65535"}]`:   "at most 1000 ports",
		`[{target: 70000}]`:                      "70000",
	} {
		refused(t, "services: {a: {image: busybox, ports: "+text+"}}", has)
	}
}

func TestMounts(t *testing.T) {
	s := read1(t, `
services:
  a:
    image: b
    volumes:
      - {type: image, source: data:1, target: /i, image: {subpath: etc}}
      - {type: volume, target: /own, volume: {labels: {x: y}}}
      - {type: volume, source: v, target: /v, volume: {nocopy: true, labels: {x: y}}}
volumes: {v: {driver: comb, driver_opts: {a: b}, labels: {z: w}}}
`)
	equal(t, "mounts", service(t, s, "a").Spec.TaskTemplate.ContainerSpec.Mounts, []mount.Mount{
		{Type: mount.TypeImage, Source: "data:1", Target: "/i", ImageOptions: &mount.ImageOptions{Subpath: "etc"}},
		{Type: mount.TypeVolume, Target: "/own", VolumeOptions: &mount.VolumeOptions{Labels: map[string]string{"x": "y"}}},
		{Type: mount.TypeVolume, Source: "app_v", Target: "/v", VolumeOptions: &mount.VolumeOptions{
			NoCopy: true, Labels: map[string]string{"x": "y", "z": "w", compose.LabelStack: "app"}, DriverConfig: &mount.Driver{Name: "comb", Options: map[string]string{"a": "b"}},
		}},
	})
}

func refused(t *testing.T, text, has string) {
	t.Helper()
	if _, _, err := load(t, map[string]string{"c.yml": text}, nil); err == nil || !strings.Contains(err.Error(), has) {
		t.Errorf("got %v, want %q for\n%s", err, has, text)
	}
}

// The output of `docker compose config` is a valid Compose file.
func TestOutputOfComposeConfig(t *testing.T) {
	s := read1(t, `
name: shop
services:
  web:
    command: null
    entrypoint: null
    image: nginx:1
    networks: {default: null}
    ports: [{mode: ingress, target: 80, published: "8081", protocol: tcp}]
    secrets: [{source: k, target: /run/secrets/k}]
    volumes: [{type: volume, source: data, target: /data, volume: {}}]
networks: {default: {name: shop_default}}
volumes: {data: {name: shop_data}}
secrets: {k: {name: shop_k, environment: KEY}}
`)
	equal(t, "network", s.Networks[0].Name, "shop_default")
	equal(t, "secret", s.Secrets[0].Name, "shop_k")
	web := service(t, s, "web").Spec
	equal(t, "service", web.Name, "app_web")
	equal(t, "attachment", web.TaskTemplate.Networks, []swarm.NetworkAttachmentConfig{{Target: "shop_default", Aliases: []string{"web"}}})
	equal(t, "secret's file", web.TaskTemplate.ContainerSpec.Secrets[0].File.Name, "k")
	equal(t, "volume", web.TaskTemplate.ContainerSpec.Mounts[0].Source, "shop_data")
	equal(t, "default: null", read1(t, "services: {a: {image: b}}\nnetworks: {default: null}").Networks[0].Name, "app_default")
}

// The output of config can be deployed and yields the same stack.
func TestConfigIsAFixedPoint(t *testing.T) {
	text := map[string]string{"c.yml": `
services:
  a: {image: "busybox:${TAG:-1}", env_file: e.env, environment: [KEY], ports: ["80:80", "53:53/udp"], networks: [x, default], secrets: [k], deploy: {resources: {limits: {cpus: "0.1"}}}}
  b: {image: busybox, depends_on: [a], volumes: ["data:/data", "./c.yml:/c.yml:ro"], configs: [c], tmpfs: /run}
networks: {x: {driver_opts: {a: "1"}}}
volumes: {data: }
secrets: {k: {environment: KEY}}
configs: {c: {content: "x $$ y"}}
`, "e.env": "A=1\n"}
	s, p, err := load(t, text, nil)
	if err != nil {
		t.Fatal(err)
	}
	out, err := p.YAML()
	if err != nil {
		t.Fatal(err)
	}
	again, _, err := load(t, nil, func(src *compose.Source) { src.Files, src.Stdin = []string{"-"}, strings.NewReader(string(out)) })
	if err != nil {
		t.Fatalf("%v in\n%s", err, out)
	}
	s.Services[0].EnvFiles, s.Services[0].FileVariables = nil, nil // the result has their content
	x, _ := json.MarshalIndent(s, "", " ")
	y, _ := json.MarshalIndent(again, "", " ")
	equal(t, string(out), string(y), string(x))
	equal(t, "content", string(again.Configs[0].Data), "x $ y")
}

func TestDependencies(t *testing.T) {
	s := read1(t, `
services:
  a: {image: busybox, depends_on: {z: {condition: service_healthy, restart: true}, m: {condition: service_started, required: false}, gone: {condition: service_started, required: false}}}
  m: {image: busybox, depends_on: [z]}
  z: {image: busybox}
  gone: {image: busybox, profiles: [other]}
`)
	var order []string
	for _, s := range s.Services {
		order = append(order, s.Name)
	}
	equal(t, "order", order, []string{"z", "m", "a"})
	equal(t, "after", service(t, s, "a").After, []compose.After{{Service: "m", Optional: true}, {Service: "z", Healthy: true, Restart: true}})
	refused(t, "services: {a: {image: b, depends_on: [c]}, c: {image: b, depends_on: [a]}}", "cycle")
	for text, note := range map[string]string{
		"services: {a: {image: b, depends_on: [c]}, c: {image: b, deploy: {replicas: 0}}}":                                                   "which has no replicas",
		"services: {a: {image: b, depends_on: [elsewhere]}}":                                                                                 "there is no such service",
		"services: {a: {image: b, depends_on: {c: {condition: service_healthy}}}, c: {image: b, healthcheck: {disable: true}}}":              "its health check is disabled",
		"services: {a: {image: b, depends_on: {c: {condition: service_healthy}}}, c: {image: b, healthcheck: {test: [NONE], interval: 3s}}}": "its health check is disabled",
	} {
		s, p, err := load(t, map[string]string{"c.yml": text}, nil)
		if err != nil || !strings.Contains(strings.Join(p.Notes, "\n"), note) {
			t.Errorf("%v, %v, want %q for\n%s", p, err, note, text)
		} else if waits := len(service(t, s, "a").After) > 0; waits != strings.Contains(note, "health") {
			t.Errorf("waits: %t for\n%s", waits, text)
		}
	}
}

func TestInterpolation(t *testing.T) {
	s := read1(t, `services: {a: {image: busybox, environment: {A: "${NO:-${NEITHER:-c}}", B: "${B+x}", C: "$$HOME", D: "${NO+x}", E: "${B:?it is}"}}}`)
	equal(t, "values", service(t, s, "a").Spec.TaskTemplate.ContainerSpec.Env, []string{"A=c", "B=x", "C=$HOME", "D=", "E=shell"})
	refused(t, `services: {a: {image: "${NOT_SET:?please set - it is needed}"}}`, "please set - it is needed")
	refused(t, `services: {a: {image: "busybox:${TAG"}}`, "invalid interpolation format")
	_, p, err := load(t, map[string]string{"c.yml": `services: {a: {image: "busybox", command: "${NOBODY}"}}`}, nil)
	if err != nil || len(p.Notes) != 1 || !strings.Contains(p.Notes[0], `"NOBODY" variable is not set`) {
		t.Errorf("an unset variable: %v, %v", p, err)
	}
}

func TestEnvFiles(t *testing.T) {
	named := map[string]string{
		"c.yml": `services: {a: {image: "busybox:${TAG}", env_file: [a.env, {path: none.env, required: false}, {path: raw.env, format: raw}], environment: {OVER: file}}}`,
		"a.env": "# a comment\nexport A='one $B'\nB=\nC=\"two # 2\" # said\nSHELL_HAS\nOVER=env\nNOBODY_HAS\n", "raw.env": "R='as it is' $B\n",
		".env": "TAG=beside\nB=never\n", "other.env": "TAG=named\n",
	}
	s, _, err := load(t, named, nil)
	if err != nil {
		t.Fatal(err)
	}
	c := service(t, s, "a").Spec.TaskTemplate.ContainerSpec
	equal(t, "image", c.Image, "busybox:beside")
	equal(t, "values", c.Env, []string{"A=one $B", "B=", "C=two # 2", "OVER=file", "R='as it is' $B", "SHELL_HAS=it"})
	s, _, err = load(t, named, func(src *compose.Source) { src.EnvFiles = []string{"other.env"} })
	if err != nil || service(t, s, "a").Spec.TaskTemplate.ContainerSpec.Image != "busybox:named" {
		t.Errorf("--env-file: %+v, %v", s, err)
	}
	refused(t, "services: {a: {image: b, env_file: none.env}}", "none.env")
}

func TestConfigsAndSecrets(t *testing.T) {
	s := read1(t, `
services: {a: {image: busybox, configs: [c, {source: e, target: /etc/e, uid: "5", mode: 0400}], secrets: [k, {source: k, target: /etc/k}]}}
configs: {c: {content: "x: ${KEY}\n"}, e: {environment: B}}
secrets: {k: {environment: KEY}}
`)
	equal(t, "content", string(s.Configs[0].Data), "x: from shell\n")
	equal(t, "environment", string(s.Configs[1].Data), "shell")
	equal(t, "secret", string(s.Secrets[0].Data), "from shell")
	c := service(t, s, "a").Spec.TaskTemplate.ContainerSpec
	equal(t, "config", *c.Configs[1].File, swarm.ConfigReferenceFileTarget{Name: "/etc/e", UID: "5", GID: "0", Mode: 0o400})
	equal(t, "secret's file", []string{c.Secrets[0].File.Name, c.Secrets[1].File.Name}, []string{"k", "/etc/k"})
	refused(t, "services: {a: {image: b, secrets: [k]}}\nsecrets: {k: {environment: NOBODY}}", "secret k: the variable NOBODY is not set")
	refused(t, "services: {a: {image: b, secrets: [k]}}\nsecrets: {k: {file: ./none}}", "none: no such file")
	refused(t, "services: {a: {image: b, secrets: [k]}}", "undefined secret k")
	refused(t, "services: {a: {image: b, configs: [k]}}\nconfigs: {k: {file: /dev/zero}}", "larger than")
	if text, _ := json.Marshal(s); strings.Contains(string(text), "from shell") {
		t.Errorf("the stored revision contains a secret value: %s", text)
	}
}

func TestFilesOfSeveralParts(t *testing.T) {
	named := map[string]string{
		"c.yml": `
x-common: &common {init: true, labels: {x: y}}
include: [sub/more.yml]
services:
  a: {<<: *common, image: busybox, extends: {file: base.yml, service: base}, ports: ["80:80"], command: one}
  off: {image: busybox, profiles: [debug]}
`,
		"over.yml":     "services: {a: {ports: !override [\"81:81\"], command: !reset null, environment: {D: 2}}}",
		"base.yml":     "services: {base: {environment: {BASE: 1}, stop_grace_period: 3s}}",
		"sub/more.yml": "services: {b: {image: busybox, env_file: b.env}}",
		"sub/b.env":    "FROM=sub\n",
	}
	s, _, err := load(t, named, func(src *compose.Source) { src.Files = []string{"c.yml", "over.yml"} })
	if err != nil {
		t.Fatal(err)
	}
	a := service(t, s, "a")
	equal(t, "services", len(s.Services), 2)
	equal(t, "override", ports(a), []string{"81:81/tcp ingress"})
	equal(t, "extends", a.Spec.TaskTemplate.ContainerSpec.Env, []string{"BASE=1", "D=2"})
	equal(t, "reset", len(a.Spec.TaskTemplate.ContainerSpec.Args), 0)
	equal(t, "merge", *a.Spec.TaskTemplate.ContainerSpec.Init, true)
	equal(t, "include", service(t, s, "b").Spec.TaskTemplate.ContainerSpec.Env, []string{"FROM=sub"})
	s, _, err = load(t, named, func(src *compose.Source) { src.Profiles = []string{"debug"} })
	if err != nil || len(s.Services) != 3 {
		t.Errorf("with a profile: %+v, %v", s, err)
	}
}

// TestJobs checks that a service is a job if another waits for its completion, whatever mode the file
// gives it.
func TestJobs(t *testing.T) {
	s, p, err := load(t, map[string]string{"c.yml": `
services:
  app: {image: b, depends_on: {migrate: {condition: service_completed_successfully}, clean: {condition: service_completed_successfully, required: false}}}
  migrate: {image: b, deploy: {update_config: {order: start-first}}}
  clean: {image: b, deploy: {mode: global, restart_policy: {condition: on-failure}}}
  rows: {image: b, deploy: {mode: replicated-job, replicas: 3}}
  each: {image: b, restart: "no", deploy: {mode: global-job}}
`}, nil)
	if err != nil {
		t.Fatal(err)
	}
	one, three := uint64(1), uint64(3)
	for name, want := range map[string]swarm.ServiceMode{
		"migrate": {ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: &one, TotalCompletions: &one}},
		"rows":    {ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: &three, TotalCompletions: &three}},
		"clean":   {GlobalJob: &swarm.GlobalJob{}},
		"each":    {GlobalJob: &swarm.GlobalJob{}},
		"app":     {Replicated: &swarm.ReplicatedService{Replicas: &one}},
	} {
		equal(t, name, service(t, s, name).Spec.Mode, want)
	}
	equal(t, "after", service(t, s, "app").After, []compose.After{{Service: "clean", Completed: true, Optional: true}, {Service: "migrate", Completed: true}})
	equal(t, "default restart policy of a job", service(t, s, "migrate").Spec.TaskTemplate.RestartPolicy.Condition, swarm.RestartPolicyConditionNone)
	equal(t, "explicit restart policy of a job", service(t, s, "clean").Spec.TaskTemplate.RestartPolicy.Condition, swarm.RestartPolicyConditionOnFailure)
	equal(t, "restart policy of a job with restarts disabled", service(t, s, "each").Spec.TaskTemplate.RestartPolicy.Condition, swarm.RestartPolicyConditionNone)
	equal(t, "update config of a job", service(t, s, "migrate").Spec.UpdateConfig, (*swarm.UpdateConfig)(nil))
	equal(t, "ignored fields", p.Ignored, []string{"services.migrate.deploy.update_config"})
	refused(t, "services: {a: {image: b, deploy: {mode: global-job, replicas: 2}}}", "replicas can only be used with replicated or replicated-job mode")
}

// A file yields the same stack whatever the order of its fields.
func TestFieldOrderDoesNotMatter(t *testing.T) {
	one := `services: {a: {image: b, environment: {X: 1, Y: 2}, ports: ["53:53/udp", "53:53/tcp"], networks: [n, m], extra_hosts: ["x:1.1.1.1", "y:2.2.2.2"], ulimits: {nofile: 5, nproc: 6}}, b: {image: b}}
networks: {n: , m: }`
	other := `networks: {m: , n: }
services: {b: {image: b}, a: {ulimits: {nproc: 6, nofile: 5}, networks: [m, n], ports: ["53:53/tcp", "53:53/udp"], extra_hosts: ["y:2.2.2.2", "x:1.1.1.1"], environment: ["Y=2", "X=1"], image: b}}`
	want, _ := json.Marshal(read1(t, one))
	for range 5 { // the order of maps is random
		got, _ := json.Marshal(read1(t, other))
		equal(t, "stack", string(got), string(want))
	}
}

func TestFieldsThatASwarmCannotHonour(t *testing.T) {
	s, p, err := load(t, map[string]string{"c.yml": `
services:
  a:
    image: busybox
    build: {context: ., privileged: true}
    container_name: foo
    privileged: true
    links: [b, nobody]
    x-mine: {any: thing}
    expose: [80]
    ports: ["127.0.0.1:80:80"]
  b: {image: busybox, network_mode: "service:c", devices: [/dev/fuse], gpus: all}
  c: {image: busybox}
`}, nil)
	if err != nil {
		t.Fatal(err)
	}
	equal(t, "ignored", p.Ignored, strings.Fields("services.a.build.privileged services.b.gpus services.b.network_mode"))
	equal(t, "warning", p.Notes[1], "service b: gpus is ignored: its tasks get no GPU; the label skep.devices gives them one")
	equal(t, "published at", service(t, s, "a").Spec.Labels["skep.publish.address"], "127.0.0.1:80/tcp")
	equal(t, "network", service(t, s, "b").Spec.TaskTemplate.Networks[0].Target, "app_default")
	equal(t, "host", service(t, read1(t, "services: {a: {image: b, network_mode: host}}"), "a").Spec.TaskTemplate.Networks, []swarm.NetworkAttachmentConfig{{Target: "host"}})
	refused(t, "services: {a: {image: b, bogus: 1}}", "services.a Additional property bogus is not allowed")
	refused(t, "services: {a: {command: ls}}", "invalid image reference for service a: no image specified")
	refused(t, "services: {a: {image: b, deploy: {replicas: many}}}", `services.a.deploy.replicas has a value of the wrong type: "many"`)
	refused(t, "services: [oops", "yaml: line 2: did not find expected ',' or ']'")
	refused(t, "services: [", "yaml: line 2: did not find expected node content")
	refused(t, "services:\n  a:\n\t  image: b\n", "line 3 is indented with a tab")
	refused(t, "services:\n  a:\n    image:\u00a0b\n    command:\u00a0c\n", "line 3 has a no-break space")
	refused(t, "```yaml\nservices: {a: {image: b}}\n```", "line 1 is Markdown")
	refused(t, "web: {image: b}", "at the top of the file: Additional property web is not allowed")
	refused(t, "web: {image: b}\ndb: {image: b}", "' are not allowed")
	refused(t, "services:\n  a:\n    image: b\n    image: c\n", `yaml: line 4: mapping key "image" already defined at line 3`)
	refused(t, "jobs: {a: {image: b}}\nservices: {a: {image: b}}", "jobs")
}

func TestUnknownKeyInASecondFile(t *testing.T) {
	named := map[string]string{"c.yml": "services: {a: {image: b}}", "more.yml": "services: {a: {portz: 1}}"}
	_, _, err := load(t, named, func(src *compose.Source) { src.Files = append(src.Files, "more.yml") })
	if want := "more.yml: services.a Additional property portz is not allowed"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

// TestNullDeviceAsEnvFile: scripts name it so that .env is not read.
func TestNullDeviceAsEnvFile(t *testing.T) {
	dir := files(t, map[string]string{"c.yml": "services: {a: {image: 'b:${TAG:-default}'}}", ".env": "TAG=unwanted"})
	p, err := Load(t.Context(), "app", compose.Source{Files: []string{filepath.Join(dir, "c.yml")}, EnvFiles: []string{os.DevNull}})
	if err != nil {
		t.Fatal(err)
	}
	s, err := p.Stack("app")
	if err != nil {
		t.Fatal(err)
	}
	equal(t, "image", service(t, s, "a").Spec.TaskTemplate.ContainerSpec.Image, "b:default")
}

// Compose files may come from untrusted sources.
func TestHostileFiles(t *testing.T) {
	bomb := "x-a: &a [1,1,1,1,1,1,1,1,1,1]\n"
	for c := 'b'; c < 'm'; c++ {
		bomb += fmt.Sprintf("x-%c: &%c [%s]\n", c, c, strings.Repeat(fmt.Sprintf("*%c,", c-1), 10))
	}
	grows := "A0=0123456789\n"
	for i := range 12 {
		grows += fmt.Sprintf("A%d=%s\n", i+1, strings.Repeat(fmt.Sprintf("$A%d", i), 10))
	}
	many := "services:\n"
	for i := range maxServices + 1 {
		many += fmt.Sprintf("  s%d: {image: b}\n", i)
	}
	for name, text := range map[string]string{
		"bomb": bomb + "services: {a: {image: b}}", "list": "[1]", "text": "hello", "empty": " \n", "open": "services: [oops", "itself": "include: [c.yml]",
		"extends itself": "services: {a: {extends: a}}", "endless": "include: [/dev/zero]", "env": "services: {a: {image: b, env_file: /dev/zero}}",
		"labels": "services: {a: {image: b, label_file: /dev/zero}}", "services": "services: 5", "null": "services: {a: null}", "image": "services: {a: {image: 'A B'}}",
		"too large": "services: {a: {image: b}}\n#" + strings.Repeat("x", maxFile), "too many": many, "binary": "\x00\x01\xff",
		"profile": "services: {a: {image: b, security_opt: ['seccomp:/dev/zero']}}", "tmpfs": "services: {a: {image: b, tmpfs: '/x:size=much'}}",
		"variables": "services: {a: {image: b, env_file: grows.env}}", "variables of an include": "include: [{path: sub/d.yml, env_file: '${NONE}grows.env'}]",
		"one of several": "include: [{path: sub/d.yml, env_file: [few.env, grows.env]}]", "beside an include": "include: [grows/d.yml]",
		"of an include's include":     "include: [sub/e.yml]",
		"of the same name as another": "include: [sub/f.yml, large/f.yml]",
		"of a project":                "include: [{path: sub/d.yml, project_directory: grows}]",
		"references":                  "services: {a: {image: b, command: '" + strings.Repeat("$PATH", 1<<17) + "'}}",
	} {
		all := map[string]string{
			"c.yml": text, "grows.env": grows, "grows/.env": grows, "few.env": "A=1", "sub/d.yml": "services: {a: {image: b}}", "grows/d.yml": "services: {a: {image: b}}",
			"sub/f.yml": "include: [g.yml]", "sub/g.yml": "services: {a: {image: b}}",
			"large/f.yml": "include: [g.yml]", "large/g.yml": "services: {c: {image: b}}\n#" + strings.Repeat("x", maxFile),
			"sub/e.yml": "include: [{path: d.yml, env_file: ../grows.env}]",
		}
		if strings.Contains(text, "include") {
			if _, _, err := load(t, all, func(s *compose.Source) { s.Literal = true }); err == nil && !strings.Contains(text, "$") {
				t.Errorf("%s: accepted without interpolation, want an error", name)
			}
		}
		if s, _, err := load(t, all, nil); err == nil {
			t.Errorf("%s: loaded as %+v, want an error", name, s)
		} else if strings.Contains(err.Error(), "/c.yml:") {
			t.Errorf("%s: %v", name, err)
		} else {
			t.Logf("%s: %.200v", name, err)
		}
	}
	s, _, err := load(t, map[string]string{"c.yml": "include: [{path: sub/d.yml, env_file: few.env}]", "few.env": "A=c", "sub/d.yml": "services: {a: {image: 'b:$A'}}"}, nil)
	if err != nil || service(t, s, "a").Spec.TaskTemplate.ContainerSpec.Image != "b:c" {
		t.Errorf("variables of an include: %+v, %v", s, err)
	}
	if _, err := Load(t.Context(), "app", compose.Source{}); err == nil || !strings.Contains(err.Error(), "specify a Compose file") {
		t.Errorf("no file: %v", err)
	}
}

func FuzzLoad(f *testing.F) {
	f.Add("services: {a: {image: b, ports: ['80:80'], deploy: {replicas: 2}}}")
	f.Add("services: {a: {image: b, tmpfs: ['/x:size=5'], security_opt: [no-new-privileges]}}\nnetworks: {n: {ipam: {config: [{subnet: 10.0.0.0/8}]}}}")
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "/") && (strings.Contains(text, "include") || strings.Contains(text, "extends")) {
			return // reads files of this host
		}
		p, err := Load(t.Context(), "app", compose.Source{Files: []string{"-"}, Stdin: strings.NewReader(text)})
		if err == nil {
			_, _ = p.Stack("app")
			_, _ = p.YAML()
		}
	})
}

// TestSwap checks the conversion of the swap limit, which includes memory in a Compose file but not in a
// swarm.
func TestSwap(t *testing.T) {
	for text, want := range map[string]int64{"mem_limit: 64m, memswap_limit: 96m": 32 << 20, "mem_limit: 64m, memswap_limit: 64m": 0, "memswap_limit: -1": -1} {
		got := read1(t, "services: {a: {image: busybox, "+text+"}}").Services[0].Spec.TaskTemplate.Resources.SwapBytes
		if got == nil || *got != want {
			t.Errorf("%s: %v, want %d", text, got, want)
		}
	}
	for _, text := range []string{"memswap_limit: 64m", "mem_limit: 64m, memswap_limit: 32m"} {
		if _, _, err := load(t, map[string]string{"c.yml": "services: {a: {image: busybox, " + text + "}}"}, nil); err == nil || !strings.Contains(err.Error(), "memory and swap together") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestAnchorThatContainsItselfIsRefused(t *testing.T) {
	refused(t, "services: {a: {image: b}}\nx-a: &a {<<: *a}", `line 2: the anchor "a" contains itself`)
}
