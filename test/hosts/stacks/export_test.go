package stacks

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// lostStack is a stack with many options, which both clients can deploy.
const lostStack = `
version: "3.9"
services:
  web:
    image: busybox:1
    entrypoint: [sh, -c]
    command: ["echo $$HOME\nsleep 1000"]
    environment: {PASSWORD: "hunter$$2", DEBUG: "no", PORTS: "22:22", EMPTY: ""}
    labels: {note: "a: b # c"}
    hostname: "{{.Service.Name}}"
    user: "33:33"
    working_dir: /tmp
    init: true
    read_only: true
    stop_signal: SIGINT
    stop_grace_period: 1s
    ports: ["8090:80", {target: 53, published: 5353, protocol: udp, mode: host}]
    networks: {default: , back: {aliases: [www]}}
    volumes: ["data:/data:nocopy", "/etc/hostname:/etc/host:ro", {type: tmpfs, target: /tmp, tmpfs: {size: 1048576}}]
    configs: [{source: page, target: /page, mode: 0440, uid: "33"}]
    secrets: [{source: token, target: /run/secrets/token}]
    healthcheck: {test: "true | true", interval: 200ms, retries: 50}
    dns_search: [example.test]
    extra_hosts: ["b:192.0.2.2", "a:192.0.2.1"]
    cap_drop: [NET_RAW]
    sysctls: {net.ipv4.ip_unprivileged_port_start: 0}
    ulimits: {nofile: {soft: 512, hard: 1024}}
    logging: {driver: json-file, options: {max-size: 1m}}
    deploy:
      labels: {team: bees}
      placement: {constraints: [node.role == manager], preferences: [{spread: node.labels.zone}]}
      resources: {limits: {cpus: "0.5", memory: 64M}, reservations: {memory: 8M}}
      restart_policy: {condition: on-failure, delay: 1s, max_attempts: 9}
      update_config: {parallelism: 0, order: start-first, failure_action: rollback, monitor: 1s}
  agent:
    image: busybox:1
    command: sleep 1000
    init: true
    networks: [outside]
    deploy: {mode: global}
networks:
  back: {attachable: true, labels: {a: b}, ipam: {config: [{subnet: 172.29.7.0/24}]}}
  outside: {external: true, name: host}
volumes: {data: {labels: {a: b}}}
configs: {page: {file: page.txt}}
secrets: {token: {file: page.txt}}
`

const deployLoaded = "stack deploy --resolve-image never -c "

// TestStackExport deploys a stack with one client, exports it, and deploys the file with both.
func TestStackExport(t *testing.T) {
	fleet.Parallel(t)
	fleet.BothCLIs(t, func(t *testing.T, cli string) {
		fleet.Parallel(t)
		f := fleet.New(t, "m1", "fresh")
		for _, m := range []string{"m1", "fresh"} {
			f.Swarm([]string{m}, nil)
			f.Load("busybox", m)
		}
		dir := t.TempDir()
		original, file := filepath.Join(dir, "lost.yml"), filepath.Join(dir, "shop.yml")
		fleet.WriteFile(t, original, lostStack)
		fleet.WriteFile(t, filepath.Join(dir, "page.txt"), "costs $5\n")
		f.CLI = cli
		f.Do("m1", deployLoaded+original+" --detach shop")
		f.CLI = "skep"
		f.Do("m1", "service update --detach --label-add by=hand shop_web")
		f.Running("m1", "shop_web", 1)
		f.Running("m1", "shop_agent", 1)

		tasks := f.Do("m1", "stack ps -q --no-trunc shop")
		for _, flag := range []string{"", " --save-configs " + filepath.Join(dir, "configs")} {
			fleet.WriteFile(t, file, f.Do("m1", "stack export shop"+flag)+"\n")
			f.Says("; nothing had to change", "m1", deployLoaded+file+" shop")
			if now := f.Do("m1", "stack ps -q --no-trunc shop"); now != tasks {
				t.Errorf("the tasks are\n%s\nand were\n%s", now, tasks)
			}
		}

		// The other client creates the same on a new swarm. Docker's is 20.10.
		f.Do("fresh", "secret create shop_token "+original)
		other := map[string]string{"skep": fleet.Built("docker-debian"), "docker": fleet.SkepBin()}[cli]
		r := f.Exec([]string{"DOCKER_HOST=unix://" + f.Socket("fresh")}, other,
			strings.Fields(deployLoaded+file+" shop")...)
		if r.Exit != 0 {
			text, _ := os.ReadFile(file)
			t.Fatalf("%s: exit %d\n%s%s\n%s", other, r.Exit, r.Out, r.Err, text)
		}
		if diff := cmp.Diff(shopObjects(f, "m1"), shopObjects(f, "fresh"), cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("(-exported +deployed):\n%s", diff)
		}
		if cli == "skep" {
			exportsAsReader(f)
			exportsSingleService(f)
		}
	})
}

// shopObjects returns the services, network and config of the stack shop, without what differs between swarms and clients.
func shopObjects(f *fleet.Fleet, machine string) []any {
	f.T.Helper()
	var services []swarm.Service
	if err := json.Unmarshal([]byte(f.Do(machine, "service inspect shop_web shop_agent")), &services); err != nil {
		f.T.Fatal(err)
	}
	all := []any{
		f.Do(machine, "network inspect shop_back --format", "{{.Attachable}} {{.Labels}} {{(index .IPAM.Config 0).Subnet}}"),
		f.Do(machine, "config inspect shop_page --format", "{{json .Spec.Data}}"),
	}
	for _, s := range services {
		t, c := s.Spec.TaskTemplate, s.Spec.TaskTemplate.ContainerSpec
		for i, n := range t.Networks {
			t.Networks[i].Target = f.Do(machine, "network inspect --format {{.Name}} "+n.Target)
		}
		for _, ref := range c.Secrets {
			ref.SecretID, ref.File.Name = "", strings.TrimPrefix(ref.File.Name, "/run/secrets/")
		}
		for _, ref := range c.Configs {
			ref.ConfigID = ""
		}
		slices.Sort(c.Hosts)
		slices.SortFunc(s.Spec.EndpointSpec.Ports, swarm.PortConfig.Compare)
		c.Privileges = nil // Docker's client sends empty ones
		all = append(all, s.Spec)
	}
	return all
}

// exportsAsReader checks that the file of a client that sees no values does not overwrite them.
func exportsAsReader(f *fleet.Fleet) {
	f.T.Helper()
	reader := tenant.Of(f, "m1", "reader")
	f.Do("m1", "access socket --role read --stack shop "+reader.Socket)
	text := reader.Do("stack export shop")
	if strings.Contains(text, "hunter") || strings.Contains(text, "costs") || strings.Contains(text, "a deploy") {
		f.T.Errorf("a reader's file is\n%s", text)
	}
	f.Refused(1, "the value was hidden from the export", "m1", deployLoaded+f.File(text)+" shop")
}

// exportsSingleService puts a service into a stack, as the notes of its export say.
func exportsSingleService(f *fleet.Fleet) {
	f.T.Helper()
	f.Do("m1", "service create -d --no-resolve-image --name db --init --network shop_back --group 44 --dns-option ndots:2 "+
		"--mount src=rows,dst=/rows --env B=1 --env A=$2 --publish 8091:80 busybox:1 sleep 1000")
	f.Do("m1", "exec "+f.Container(f.Running("m1", "db", 1)[0])+" touch /rows/first")
	f.Refused(1, "no such stack or service: nothing", "m1", "stack export nothing")
	f.Refused(1, "are not in the same stack", "m1", "stack export db shop_web")
	f.Says("Run 'service rm db' first", "m1", "stack export db")
	file := f.File(f.Do("m1", "stack export db"))
	f.Do("m1", "service rm db")
	f.Do("m1", deployLoaded+file+" --detach own")
	script := "ls /rows; echo $A; id -G; grep -o ndots:2 /etc/resolv.conf"
	if got := f.Do("m1", "exec "+f.Container(f.Running("m1", "own_db", 1)[0])+" sh -c", script); got != "first\n$2\n0 44\nndots:2" {
		f.T.Errorf("the new task has\n%s", got)
	}
}
