package hosts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
)

// built returns the path of a client that `make test` builds instead of taking it from Debian.
func built(file string) string { return filepath.Join(repo(), ".cache", "clients", file) }

// TestClients runs a typical session with each client.
func TestClients(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	if _, err := os.Stat(built("key")); err != nil {
		t.Fatalf("%v: run scripts/build-clients.sh first", err)
	}
	f := newFleet(t, "solo")
	f.load("busybox", "solo")
	f.load("nginx", "solo")
	here := filepath.Join("testdata", "clients")
	host := "unix://" + filepath.Join(f.root, "solo", "skep.sock")
	env := []string{"DOCKER_HOST=" + host, "HOST_IP=" + f.ip("solo"), "NODE_PATH=" + built("node/node_modules"),
		// Ryuk, the cleanup container of Testcontainers, would have to be pulled.
		"TESTCONTAINERS_RYUK_DISABLED=true", "TESTCONTAINERS_HOST_OVERRIDE=" + f.ip("solo")}

	for name, program := range map[string][]string{
		"python3-docker": {"/usr/bin/python3", "sdk.py"},
		"dockerode":      {"node", "dockerode.js"},
		"testcontainers": {"node", "testcontainers.js"},
	} {
		t.Run(name, func(t *testing.T) {
			f := f.in(t)
			if r := f.exec(env, program[0], filepath.Join(here, program[1])); r.exit != 0 {
				t.Errorf("exit %d\n%s%s", r.exit, r.out, r.err)
			}
			f.nothingLeft()
		})
	}
	for name, program := range map[string]string{"docker": "docker", "docker-debian": built("docker-debian")} {
		t.Run(name, func(t *testing.T) { docker(f.in(t), program, here) })
	}
	t.Run("docker-compose", func(t *testing.T) { compose(f.in(t), env, here) })
	t.Run("compose", func(t *testing.T) { composePlugin(f.in(t), host, filepath.Join(here, "today")) })
	t.Run("buildx", func(t *testing.T) { buildx(f.in(t), host, filepath.Join(here, "today")) })
	t.Run("prometheus", func(t *testing.T) { targets(f.in(t), host) })
}

// nothingLeft checks that a client removed its containers, volumes and networks.
func (f *fleet) nothingLeft() {
	f.t.Helper()
	if left := f.do("solo", "ps -aq") + f.do("solo", "volume ls -q") + f.do("solo", "network ls -q --filter type=custom"); left != "" {
		f.t.Errorf("left behind: %s", left)
	}
}

// targets discovers services, tasks and nodes as Prometheus does.
func targets(f *fleet, host string) {
	f.do("solo", "swarm init --advertise-addr eth0")
	f.do("solo", "service create -q --name web --label team=bees --publish 8092:80 nginx")
	for role, want := range map[string]string{
		"services": `"__meta_dockerswarm_service_name":"web"`,
		"tasks":    `"__meta_dockerswarm_task_state":"running"`,
		"nodes":    `"__meta_dockerswarm_node_role":"manager"`,
	} {
		r := f.exec(nil, built("targets"), host, role)
		if r.exit != 0 || !strings.Contains(r.out, want) {
			f.t.Errorf("%s: exit %d, want %s\n%s%s", role, r.exit, want, r.out, r.err)
		}
	}
	f.do("solo", "service rm web")
	f.do("solo", "swarm leave --force")
}

// compose brings an application up with docker-compose, changes it and removes it.
func compose(f *fleet, env []string, dir string) {
	version := "1"
	do := func(exit int, line, want string) {
		f.t.Helper()
		args := append([]string{"--project-directory", dir, "-f", filepath.Join(dir, "docker-compose.yml"), "-p", "hive"}, strings.Fields(line)...)
		r := f.exec(append(env, "V="+version), "/usr/bin/docker-compose", args...)
		if r.exit != exit || !strings.Contains(r.out, want) {
			f.t.Fatalf("docker-compose %s: exit %d, want %d and %q\n%s%s", line, r.exit, exit, want, r.out, r.err)
		}
	}
	do(0, "up -d", "")
	do(0, "ps", "0.0.0.0:8090->80/tcp")
	do(0, "exec -T app cat /version /run/secrets/word", "version 1\nhoney\n")
	do(0, "exec -T app wget -q -O - http://web/", "nginx")
	do(0, "exec -T app touch /data/kept", "")
	do(1, "run --rm --no-deps -T app false", "")

	version = "2"
	do(0, "up -d --build --scale app=2", "")
	do(0, "exec -T --index=2 app cat /version", "version 2\n")
	do(0, "exec -T app ls /data", "kept\n")
	do(0, "logs app", "version 2\n")
	do(0, "down -v --rmi local", "")
	f.nothingLeft()
}
