//go:build root

package engineapi

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestClients runs a typical session with each client.
func TestClients(t *testing.T) {
	fleet.Parallel(t)
	testenv.NeedRoot(t)
	if _, err := os.Stat(fleet.Built("node.key")); err != nil {
		t.Fatalf("%v: `make test-hosts` prepares it", err)
	}
	f := fleet.New(t, "solo")
	f.Load("busybox", "solo")
	f.Load("nginx", "solo")
	here := filepath.Join("testdata", "clients")
	host := "unix://" + f.Socket("solo")
	env := []string{"DOCKER_HOST=" + host, "HOST_IP=" + f.IP("solo"), "NODE_PATH=" + fleet.Built("node/node_modules"),
		// Ryuk, the cleanup container of Testcontainers, would have to be pulled.
		"TESTCONTAINERS_RYUK_DISABLED=true", "TESTCONTAINERS_HOST_OVERRIDE=" + f.IP("solo")}

	for name, program := range map[string][]string{
		"python3-docker": {"/usr/bin/python3", "sdk.py"},
		"dockerode":      {"node", "dockerode.js"},
		"testcontainers": {"node", "testcontainers.js"},
	} {
		t.Run(name, func(t *testing.T) {
			f := f.In(t)
			if r := f.Exec(env, program[0], filepath.Join(here, program[1])); r.Exit != 0 {
				t.Errorf("exit %d\n%s%s", r.Exit, r.Out, r.Err)
			}
			nothingLeft(f)
		})
	}
	for name, program := range map[string]string{"docker": "docker", "docker-debian": fleet.Built("docker-debian")} {
		t.Run(name, func(t *testing.T) { docker(f.In(t), program, here) })
	}
	t.Run("docker-compose", func(t *testing.T) { compose(f.In(t), env, here) })
	t.Run("compose", func(t *testing.T) { composePlugin(f.In(t), host, filepath.Join(here, "today")) })
	t.Run("buildx", func(t *testing.T) { buildx(f.In(t), host, filepath.Join(here, "today")) })
	t.Run("prometheus", func(t *testing.T) { targets(f.In(t), host) })
}

// nothingLeft checks that a client removed its containers, volumes and networks.
func nothingLeft(f *fleet.Fleet) {
	f.T.Helper()
	if left := f.Do("solo", "ps -aq") + f.Do("solo", "volume ls -q") + f.Do("solo", "network ls -q --filter type=custom"); left != "" {
		f.T.Errorf("left behind: %s", left)
	}
}

// targets discovers services, tasks and nodes as Prometheus does.
func targets(f *fleet.Fleet, host string) {
	f.Do("solo", "swarm init --advertise-addr eth0")
	f.Do("solo", "service create -q --name web --label team=bees --publish 8092:80 --update-monitor 100ms nginx")
	for role, want := range map[string]string{
		"services": `"__meta_dockerswarm_service_name":"web"`,
		"tasks":    `"__meta_dockerswarm_task_state":"running"`,
		"nodes":    `"__meta_dockerswarm_node_role":"manager"`,
	} {
		r := f.Exec(nil, fleet.Built("targets"), host, role)
		if r.Exit != 0 || !strings.Contains(r.Out, want) {
			f.T.Errorf("%s: exit %d, want %s\n%s%s", role, r.Exit, want, r.Out, r.Err)
		}
	}
	f.Do("solo", "service rm web")
	f.Do("solo", "swarm leave --force")
}

// compose brings an application up with docker-compose, changes it and removes it.
func compose(f *fleet.Fleet, env []string, dir string) {
	version := "1"
	do := func(exit int, line, want string, more ...string) {
		f.T.Helper()
		args := append([]string{"--project-directory", dir, "-f", filepath.Join(dir, "docker-compose.yml"), "-p", "hive"}, strings.Fields(line)...)
		r := f.Exec(append(env, "V="+version), "/usr/bin/docker-compose", append(args, more...)...)
		if r.Exit != exit || !strings.Contains(r.Out, want) {
			f.T.Fatalf("docker-compose %s: exit %d, want %d and %q\n%s%s", line, r.Exit, exit, want, r.Out, r.Err)
		}
	}
	do(0, "up -d", "")
	do(0, "ps", "0.0.0.0:8090->80/tcp")
	do(0, "exec -T app cat /version /run/secrets/word", "version 1\nhoney\n")
	do(0, "exec -T app sh -c", "nginx", "touch /data/kept && wget -q -O - http://web/")
	do(1, "run --rm --no-deps -T app false", "")

	version = "2"
	do(0, "up -d --build --scale app=2", "")
	do(0, "exec -T --index=2 app cat /version", "version 2\n")
	do(0, "exec -T app ls /data", "kept\n")
	do(0, "logs app", "version 2\n")
	do(0, "down -v --rmi local", "")
	nothingLeft(f)
}
