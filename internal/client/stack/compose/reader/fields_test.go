package reader

import (
	"encoding/json"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
)

// noted loads a valid file and also returns the notes about it.
func noted(t *testing.T, named map[string]string, change func(*compose.Source)) (*compose.Stack, string) {
	t.Helper()
	s, p, err := load(t, named, change)
	if err != nil {
		t.Fatalf("%v in\n%s", err, named["c.yml"])
	}
	return s, strings.Join(append(slices.Clone(p.Ignored), p.Notes...), "\n")
}

func TestRestartIsTheRestartPolicyWithoutOneUnderDeploy(t *testing.T) {
	three := uint64(3)
	for text, want := range map[string]*swarm.RestartPolicy{
		`restart: "on-failure:3"`: {Condition: "on-failure", MaxAttempts: &three},
		`restart: on-failure`:     {Condition: "on-failure"},
		`restart: always`:         {Condition: "any"},
		`restart: unless-stopped`: {Condition: "any"},
		`restart: "no"`:           {Condition: "on-failure"},
		`restart: always, deploy: {restart_policy: {condition: none}}`:                {Condition: "none"},
		`restart: "on-failure:3", deploy: {mode: replicated-job}`:                     {Condition: "on-failure", MaxAttempts: &three},
		`restart: "no", deploy: {mode: replicated-job}`:                               {Condition: "none"},
		`deploy: {mode: replicated-job}`:                                              nil,
		`restart: "no", deploy: {mode: global-job, restart_policy: {condition: any}}`: {Condition: "any"},
	} {
		equal(t, text, service(t, read1(t, "services: {a: {image: b, "+text+"}}"), "a").Spec.TaskTemplate.RestartPolicy, want)
	}
	refused(t, `services: {a: {image: b, restart: sometimes}}`, `service a: restart: "sometimes" is none of`)
	refused(t, `services: {a: {image: b, restart: "on-failure:x"}}`, "service a: restart: ")
}

func TestPortsInTheHostsNetwork(t *testing.T) {
	for _, way := range []string{"network_mode: host", "networks: [outside]"} {
		s, notes := noted(t, map[string]string{"c.yml": `
services: {a: {image: b, ` + way + `, ports: ["8080:80", "443:443", "53/udp", "127.0.0.1:22:22"]}}
networks: {outside: {external: true, name: host}}`}, nil)
		equal(t, "network", service(t, s, "a").Spec.TaskTemplate.Networks, []swarm.NetworkAttachmentConfig{{Target: "host"}})
		equal(t, "ports", ports(service(t, s, "a")), []string{"53:53/udp host", "443:443/tcp host"})
		for _, want := range []string{"services.a.ports", "at port 80 of each node that runs it, not at 8080", "not at 127.0.0.1:22"} {
			if !strings.Contains(notes, want) {
				t.Errorf("%s: want %q in\n%s", way, want, notes)
			}
		}
		if strings.Contains(notes, "network_mode is") || strings.Contains(notes, "a.network_mode") {
			t.Errorf("network_mode is supported but reported as ignored:\n%s", notes)
		}
	}
}

func TestPortsOfALaterFileReplaceThoseBefore(t *testing.T) {
	base := "services: {a: {image: b, ports: ['8080:80', '53:53/udp', '127.0.0.1:9000:90', '192.0.2.1:9000:90']}}"
	for text, want := range map[string][]string{
		"[{target: 80, published: 8080, mode: host}]":   {"53:53/udp ingress", "8080:80/tcp host", "9000:90/tcp ingress"},
		`[{target: 80, published: "8080", mode: host}]`: {"53:53/udp ingress", "8080:80/tcp host", "9000:90/tcp ingress"},
		"['8080:81', '53:53']":                          {"53:53/tcp ingress", "53:53/udp ingress", "8080:81/tcp ingress", "9000:90/tcp ingress"},
	} {
		s, _ := noted(t, map[string]string{"c.yml": base, "d.yml": "services: {a: {ports: " + text + "}}"}, func(src *compose.Source) { src.Files = []string{"c.yml", "d.yml"} })
		got := ports(service(t, s, "a"))
		slices.Sort(got)
		equal(t, text, got, want)
		equal(t, "addresses", service(t, s, "a").Spec.Labels["skep.publish.address"], "127.0.0.1:9000/tcp,192.0.2.1:9000/tcp")
	}
	// Within one file both ports are kept, and the swarm reports the conflict.
	equal(t, "one file", len(ports(service(t, read1(t, "services: {a: {image: b, ports: ['8080:80', '8080:81']}}"), "a"))), 2)
}

func TestAPortAtTheLoopbackOfIPv6StaysOnItsHost(t *testing.T) {
	s, notes := noted(t, map[string]string{"c.yml": `services: {a: {image: b, ports: ["[::1]:8080:80", "127.0.0.1:8080:80"]}}`}, nil)
	equal(t, "address", service(t, s, "a").Spec.Labels["skep.publish.address"], "127.0.0.1:8080/tcp")
	if !strings.Contains(notes, "published at 127.0.0.1") {
		t.Errorf("no note about publishing at 127.0.0.1: %s", notes)
	}
}

func TestTmpfsOptions(t *testing.T) {
	s, notes := noted(t, map[string]string{"c.yml": `services: {a: {image: b, tmpfs: ["/tmp:noexec,nosuid,nodev,size=64m,mode=1777", "/run:exec,uid=5,mode=1700", /x]}}`}, nil)
	equal(t, "mounts", service(t, s, "a").Spec.TaskTemplate.ContainerSpec.Mounts, []mount.Mount{
		{Type: mount.TypeTmpfs, Target: "/tmp", TmpfsOptions: &mount.TmpfsOptions{SizeBytes: 64 << 20, Mode: 0o1777}},
		{Type: mount.TypeTmpfs, Target: "/run", TmpfsOptions: &mount.TmpfsOptions{Options: [][]string{{"exec"}}}},
		{Type: mount.TypeTmpfs, Target: "/x"},
	})
	if !strings.Contains(notes, "no option uid=5 for /run") {
		t.Errorf("no note about the uid option: %s", notes)
	}
}

// TestLongCommand checks that a long string is split with little memory. A parser that copies the word for
// each character allocates gigabytes, and takes seconds.
func TestLongCommand(t *testing.T) {
	script := strings.Repeat("echo a; ", 12<<10)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	s, _ := noted(t, map[string]string{"c.yml": `services: {a: {image: b, command: 'sh -c "` + script + `"'}}`}, nil)
	runtime.ReadMemStats(&after)
	if args := service(t, s, "a").Spec.TaskTemplate.ContainerSpec.Args; !slices.Equal(args, []string{"sh", "-c", script}) {
		t.Errorf("arguments %.40q", args)
	}
	if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 500 {
		t.Errorf("%d MiB were allocated", mib)
	}
}

func TestSecurityOptions(t *testing.T) {
	s, notes := noted(t, map[string]string{
		"c.yml":        `services: {a: {image: b, security_opt: ["label:disable", "label=type:svirt_t", "seccomp:./profile.json", "apparmor:mine", "no-new-privileges:true", "systempaths=unconfined"]}}`,
		"profile.json": `{"defaultAction": "SCMP_ACT_ALLOW"}`,
	}, nil)
	equal(t, "privileges", *service(t, s, "a").Spec.TaskTemplate.ContainerSpec.Privileges, swarm.Privileges{
		NoNewPrivileges: true, SELinuxContext: &swarm.SELinuxContext{Disable: true, Type: "svirt_t"},
		Seccomp: &swarm.SeccompOpts{Mode: swarm.SeccompModeCustom, Profile: []byte(`{"defaultAction": "SCMP_ACT_ALLOW"}`)},
	})
	for _, want := range []string{"services.a.security_opt", "no field for apparmor:mine", "no field for systempaths=unconfined"} {
		if !strings.Contains(notes, want) {
			t.Errorf("want %q in\n%s", want, notes)
		}
	}
	refused(t, "services: {a: {image: b, security_opt: ['seccomp:none.json']}}", "none.json: no such file")
}

func TestFileModes(t *testing.T) {
	for mode, want := range map[string]uint32{`0400`: 0o400, `"0o400"`: 0o400, `"0400"`: 0o400, `0o400`: 0o400, `"400"`: 0o400, `256`: 0o400, `400`: 0o620} {
		ofTmpfs := strings.Replace(mode, `"0o`, `"0`, 1) // Compose refuses that text there
		s, notes := noted(t, map[string]string{"c.yml": `
services: {a: {image: b, configs: [{source: c, mode: ` + mode + `}], secrets: [{source: c, mode: ` + mode + `}], volumes: [{type: tmpfs, target: /t, tmpfs: {mode: ` + ofTmpfs + `}}]}}
configs: {c: {content: x}}
secrets: {c: {environment: KEY}}`}, nil)
		c := service(t, s, "a").Spec.TaskTemplate.ContainerSpec
		equal(t, mode, []uint32{uint32(c.Configs[0].File.Mode), uint32(c.Secrets[0].File.Mode), uint32(c.Mounts[0].TmpfsOptions.Mode)}, []uint32{want, want, want})
		if warned := strings.Count(notes, "the octal mode is written 0400"); warned != 0 && mode != "400" || warned != 3 && mode == "400" {
			t.Errorf("mode %s: warned %d times:\n%s", mode, warned, notes)
		}
	}
}

func TestAVolumeMayHaveANameOfOneLetter(t *testing.T) {
	s := read1(t, "services: {a: {image: b, volumes: ['d:/data', 'e:/e:ro', 'f:/f:nocopy']}}\nvolumes: {d: , e: , f: }")
	var got []string
	for _, m := range service(t, s, "a").Spec.TaskTemplate.ContainerSpec.Mounts {
		line := string(m.Type) + " " + m.Source + " " + m.Target
		if m.ReadOnly {
			line += " ro"
		}
		if m.VolumeOptions.NoCopy {
			line += " nocopy"
		}
		got = append(got, line)
	}
	equal(t, "volumes", got, []string{"volume app_d /data", "volume app_e /e ro", "volume app_f /f nocopy"})
	refused(t, "services: {a: {image: b, volumes: ['d:/data']}}", "undefined volume d")
}

// Supported fields are not reported as ignored, in any syntax.
func TestSupportedFieldsAreNotReportedAsIgnored(t *testing.T) {
	for _, text := range []string{
		"env_file: e.env", "env_file: [e.env]", "env_file: [{path: e.env, required: false, format: raw}]", "label_file: e.env", "label_file: [e.env]", "restart: always",
		"extends: {service: b}", "depends_on: [b]", "networks: [default]", "networks: {default: {aliases: [x]}}", "ulimits: {nofile: 5}", "ulimits: {nofile: {soft: 5, hard: 6}}",
		"configs: [c]", "configs: [{source: c, target: x}]", "volumes: ['/a:/b:ro']", "volumes: [{type: bind, source: /a, target: /b}]", "ports: ['80:80/udp']", "ports: [{target: 80, name: x}]",
		"healthcheck: {test: x}", "command: x", "entrypoint: [x]", "dns: 1.1.1.1", "dns: [1.1.1.1]", "tmpfs: /x", "tmpfs: [/x]", "expose: [80]", "extra_hosts: ['a:1.1.1.1']", "sysctls: {a: 1}",
		"sysctls: ['a=1']", "environment: [A]", "environment: {A: 1}", "labels: [a=1]", "labels: {a: 1}", "logging: {driver: x, options: {a: b}}", "network_mode: host", "profiles: []",
		"deploy: {labels: [a=1], placement: {constraints: [a==b], preferences: [{spread: x}]}}", "security_opt: ['label:disable']", "group_add: [a]", "scale: 2",
		"container_name: xy", "links: [b:c]", "pull_policy: always", "platform: linux/amd64", "develop: {watch: []}", "privileged: false", "oom_kill_disable: false",
		"volumes: ['/a:/b:z']", "network_mode: none", "network_mode: bridge", "shm_size: 1g", "ipc: shareable", "networks: {default: {priority: 1}}",
	} {
		_, notes := noted(t, map[string]string{"c.yml": "services: {a: {image: b, " + text + "}, b: {image: b}}\nconfigs: {c: {content: x}}", "e.env": "A=1\n"}, nil)
		if notes != "" {
			t.Errorf("%s: %s", text, notes)
		}
	}
}

// The output of config keeps every $ when it is read again.
func TestConfigKeepsDollars(t *testing.T) {
	named := map[string]string{"c.yml": `
services: {a: {image: b, command: ["sh", "-c", "echo $$HOME $${X}"], environment: {PRICE: "a$$b"}, env_file: e.env, labels: {"$k": "^(.*)$$"}}}
configs: {c: {content: "$$B"}}`, "e.env": "HASH='$apr1$x'\n"}
	for _, literal := range []bool{false, true} {
		want, p, err := load(t, named, func(src *compose.Source) { src.Literal = literal })
		if err != nil {
			t.Fatal(err)
		}
		text, err := p.YAML()
		if err != nil {
			t.Fatal(err)
		}
		if literal {
			if !strings.Contains(string(text), "a$$b") {
				t.Errorf("variables do not stay as they were written:\n%s", text)
			}
			continue
		}
		equal(t, "label", service(t, want, "a").Spec.TaskTemplate.ContainerSpec.Labels["$k"], "^(.*)$")
		got, _, err := load(t, map[string]string{"c.yml": string(text)}, nil)
		if err != nil {
			t.Fatalf("%v in\n%s", err, text)
		}
		want.Services[0].EnvFiles, want.Services[0].FileVariables = nil, nil // the result has their content
		x, _ := json.Marshal(want)
		y, _ := json.Marshal(got)
		equal(t, string(text), string(y), string(x))
		equal(t, "content", string(got.Configs[0].Data), "$B")
	}
}

// Env files follow the Compose specification, in which $ begins a variable. Users who meant a literal $
// are told where it was read as a variable.
func TestUnsetVariablesInEnvFilesAreNamed(t *testing.T) {
	s, notes := noted(t, map[string]string{
		"c.yml": "services: {a: {image: b, env_file: e.env}}", "e.env": "B=x\n\nPASSWORD=pa$word\nSET=$B\nQUOTED='pa$word2'\nDEFAULT=${NONE:-d}\n", ".env": "X=a$unset\n",
	}, nil)
	equal(t, "variables", service(t, s, "a").Spec.TaskTemplate.ContainerSpec.Env, []string{"B=x", "DEFAULT=d", "PASSWORD=pa", "QUOTED=pa$word2", "SET=shell"})
	if _, _, err := load(t, map[string]string{"c.yml": "services: {a: {image: b, env_file: e.env}}", "e.env": "A=1\rB=2\r"}, nil); err == nil || !strings.Contains(err.Error(), "e.env: its lines end with a carriage return alone") {
		t.Errorf("env file with CR line endings: got %v, want an error that names them", err)
	}
	lines := strings.Split(notes, "\n")
	if len(lines) != 2 || !strings.Contains(notes, `e.env: line 3: the variable "word" is not set`) || !strings.Contains(notes, `.env: line 1: the variable "unset" is not set`) {
		t.Errorf("got\n%s", notes)
	}
}

func TestFieldsThatDockersStacksDrop(t *testing.T) {
	s := read1(t, `
services:
  a:
    image: i
    entrypoint: ""
    network_mode: none
    shm_size: 1m
    healthcheck: {test: x, disable: true}
    environment: {A: "{{ title }}", B: "{{.Task.Slot}}", C: '{{"{{"}}', D: "{{.Name}}"}
secrets: {unused: {file: ./none}}`)
	task := s.Services[0].Spec.TaskTemplate
	equal(t, "entrypoint", task.ContainerSpec.Command, []string{""})
	equal(t, "networks", task.Networks, []swarm.NetworkAttachmentConfig{{Target: "none"}})
	equal(t, "objects", len(s.Networks)+len(s.Secrets), 0)
	equal(t, "shared memory", task.ContainerSpec.Mounts[0].TmpfsOptions.SizeBytes, int64(1<<20))
	equal(t, "check", task.ContainerSpec.Healthcheck.Test, []string{"NONE"})
	equal(t, "variables", task.ContainerSpec.Env, []string{`A={{"{{"}} title }}`, "B={{.Task.Slot}}", `C={{"{{"}}`, `D={{"{{"}}.Name}}`})
}
