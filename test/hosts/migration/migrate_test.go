//go:build root

package migration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/ledger"
	"github.com/skep-dev/skep/test/hosts/fixtures/pluginkit"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// dockerSwarm is a swarm of Docker with the managers a and b and the worker c.
type dockerSwarm struct {
	*ledger.App
	before   map[string]any // its description
	run      string         // the command that moves it
	dockerAt string         // the sum of Docker's files after it has stopped
}

// TestMigrateSwarm moves a locked swarm of Docker with twenty services and three containers to skep, back, and again.
func TestMigrateSwarm(t *testing.T) {
	onlyInLongRun(t)
	fleet.ParallelLong(t)
	cloud.Run(t, migrateSwarm)
}

func migrateSwarm(t *testing.T) {
	d := newDockerHosts(t, map[string]any{}, "a", "b", "c")
	packages, _ := d.PublishThis()
	s := &dockerSwarm{App: &ledger.App{Manager: "a"}, run: "skep migrate run --accept-loss" + packages + "ssh://deploy@a"}
	d.step("Docker", s.create)
	d.step("plan", s.plan)
	d.step("run", s.move)
	d.step("undo", s.undo)
	if os.Getenv("SKEP_LONG") != "" {
		d.step("failure", s.fail)
		d.step("interruptions", s.interrupt)
		d.step("lost node", s.loseNode)
	}
	d.step("finish", s.finish)
}

func (s *dockerSwarm) create(d *dockerHosts) {
	d.on("a", "docker swarm init --autolock --advertise-addr eth0")
	for name, role := range map[string]string{"b": "manager", "c": "worker"} {
		d.on(name, "docker swarm join --token "+d.on("a", "docker swarm join-token -q "+role)+" "+d.IP("a"))
	}
	d.loadIn("a", "php")
	d.loadIn("b", "mysql")
	registry := d.startRegistry()
	data := filepath.Join(fleet.Repo(), "test/hosts/migration/testdata")
	d.on("a", fmt.Sprintf(`cp -r %s/examples/ledger /run; cd /run/ledger; cp %s/on-docker.yml .; printf 'for tests' >password
		sed -i '/start_interval/d; 1i version: "3.9"' *.yml
		RELEASE=1 REPLICAS=1 ORDER=stop-first DB_HOST=b docker stack deploy --resolve-image never -c stack.yml -c on-docker.yml ledger
		%[2]s/docker-services.sh %s`, fleet.Repo(), data, d.registry))
	d.awaits("a", "docker service ls --format '{{.Name}} {{.Replicas}}' | grep -Ev ' ([0-9])/\\1|completed'", "")
	// Nothing but its task says where keeper's data is.
	d.awaits("a", "docker service update -d --constraint-rm node.hostname==c keeper", "keeper")
	d.on("a", "docker volume create kept; rm -r "+registry+"/docker/registry/v2/repositories/vanished")
	d.on("b", "docker volume create kept")
	d.on("a", "docker run --rm -v stray:/v busybox touch /v/file")
	d.on("a", "docker exec plain sh -c 'echo hello >/v/index.html; touch /note'; echo last | docker secret create last -")
	s.writes(d)
	s.before = d.description()
}

// writes writes rows, and checks that all earlier ones are there and that each replica is with its data.
func (s *dockerSwarm) writes(d *dockerHosts) {
	d.T.Helper()
	d.Eventually("a row is stored", func() string { return fleet.ErrorText(s.WriteRow(d.IP("a"))) })
	s.AwaitRows(d.Fleet)
	d.awaits("a", "docker service ps keeper -f desired-state=running --format {{.Node}}", "c")
	d.awaits("a", "curl -sS --noproxy '*' "+d.IP("a")+":8082", "hello")
	if both := d.on("a", "find "+d.Root+"/*/docker/volumes "+d.Root+"/*/lib/docker "+d.Root+"/*/data/volumes -name both 2>/dev/null || true"); both != "" {
		d.T.Errorf("two processes have used %s", both)
	}
}

// during sends rows while a command runs, and logs for how long none was stored.
func (s *dockerSwarm) during(d *dockerHosts, command string, words ...string) {
	d.T.Helper()
	end := s.Write(d.Fleet, "a")
	d.Shows(command, words...)
	var last time.Time
	var pause time.Duration
	answers := end()
	for _, a := range answers {
		if at := a.At().Add(time.Duration(a.Took)); a.Err == "" {
			if !last.IsZero() {
				pause = max(pause, at.Sub(last))
			}
			last = at
		}
	}
	d.T.Logf("no row was stored for %v", pause.Round(100*time.Millisecond))
	s.writes(d)
}

func (s *dockerSwarm) plan(d *dockerHosts) {
	traces := d.Traces(d.names...)
	d.Shows("skep migrate plan ssh://deploy@a", "3 nodes", "22 services and 1 stack", "5 secrets", "The migration can be undone until",
		"new subnet in place of 10.0.0.0/24", "Network inner keeps 10.0.", "`skep stack deploy` of ledger replaces its secrets",
		"Services keep their data", "Service once has ended", "The spec of service mesh gets the port 30000", "container plain has changed outside of volumes, such as /note")
	d.Fails("skep migrate plan ssh://deploy@c", "c is not a working manager")
	d.Fails("skep migrate run ssh://deploy@a", "add --accept-loss", "Nothing was changed.")
	d.Fails("skep migrate undo ssh://deploy@a", "nothing to undo")
	if d.Traces(d.names...) != traces {
		d.T.Error("the servers have changed")
	}
	d.on("a", "docker service create -d --no-resolve-image --replicas 0 --name odd --stop-signal SIGODD busybox")
	d.Fails(s.run, "vanished:1@sha256:", "cannot be pulled", "skep refuses a part of the swarm", "service odd: ", "Docker still serves")
	d.on("a", "docker service rm odd")
	d.compare(s.before, restartedFields)
}

// movedFields matches the fields whose change the plan names, and those that an engine sets for itself.
const movedFields = `^services/(once\.Spec\.Mode|mesh\.Spec\.EndpointSpec\.Ports\.\d\.PublishedPort|vanished\..*\.Image$)|skep\.(ssh|keep-data)$|vxlanid_list$|` +
	`^networks/ingress\.IPAM\.Config|skep\.avoid-subnets$|` +
	`^containers/(beside\.Config\.Hostname|(plain|beside)\.HostConfig\.Binds\.0|stopped\.HostConfig\.NetworkMode)$|` + restartedFields

// restartedFields matches those that Docker changes when it restarts.
const restartedFields = `^networks/lan\.IPAM\.Config\.0\.Gateway$|\.Networks\.back\.IPAMConfig|\.Status\.Addr$`

func (s *dockerSwarm) move(d *dockerHosts) {
	s.during(d, s.run, "SWMKEY-1-", "skep serves.")
	s.dockerAt = d.dockersFiles()
	d.compare(s.before, movedFields)
	d.awaits("a", "docker network inspect -f '{{(index .IPAM.Config 0).Subnet}}' ingress", "10.236.0.0/20")
	d.awaits("a", "docker exec secrets.1 cat /run/secrets/two | od -An -c | xargs", "s e c r e t 2 n 0 377")
	d.awaits("c", "curl -sS --noproxy '*' -o /dev/null -w '%{http_code}' "+d.IP("b")+":8081/passwd", "200")
	d.awaits("c", "cd /var/lib/docker/volumes; cat once/_data/runs; ls slow/_data", "run\nclean")
	d.on("a", "docker service update -d --constraint-rm node.hostname==a --constraint-add node.hostname==c private")
	d.awaits("c", "docker ps --format {{.Image}} | grep -c private", "1")
	d.Refused(1, "still belongs to Docker", "a", "volume move kept b")
	// keeper waits for c, although the other nodes have an empty volume of the same name.
	d.Do("a", "node update --availability pause c")
	d.Do("a", "service update --detach --force keeper")
	d.Prints("a", "service ps --no-trunc keeper", "its volume kept is on node c")
	d.Do("a", "node update --availability active c")
	s.writes(d)
	d.Shows(s.run, "skep serves.")
	d.on("c", "systemctl start docker.service; ! systemctl is-active --quiet docker.service")
	if d.dockersFiles() != s.dockerAt {
		d.T.Error("Docker's files have changed")
	}
}

func (s *dockerSwarm) undo(d *dockerHosts) {
	d.Fails("skep migrate undo --unlock-key-file user.pub ssh://deploy@a", "the unlock key is missing or wrong", "Nothing was changed.")
	d.on("a", "docker service create -d --no-resolve-image --replicas 0 --name late busybox")
	s.during(d, "skep migrate undo ssh://deploy@a", "Service late was created after the move", "Service private was updated", "Docker serves.")
	d.compare(s.before, restartedFields)
	d.awaits("a", "docker version -f '{{.Server.Platform.Name}}' | grep -c skep", "0")
}

// fail lets a service crash on skep only.
func (s *dockerSwarm) fail(d *dockerHosts) {
	d.on("a", "docker service create -q --no-resolve-image --name picky --stop-signal KILL --mount type=bind,src=/run,dst=/host busybox "+
		"sh -c '[ ! -L /host/docker.sock ] && sleep 1d'")
	d.Fails(s.run+" --timeout 40s", "service picky: 0 of 1 tasks run: task: non-zero exit (1)", "Going back to Docker.", "Docker runs again")
	d.on("a", "docker service rm picky")
	s.writes(d)
	d.compare(s.before, restartedFields)
}

func (s *dockerSwarm) interrupt(d *dockerHosts) {
	for _, at := range []string{"Stopping Docker", "The swarm has all nodes"} {
		d.Interrupt(s.run, at)
		for _, at := range []string{"Stopping skep's", "Starting Docker", "Waiting until Docker"} {
			d.Interrupt("skep migrate undo ssh://deploy@a", at)
		}
		d.Fails(s.run, "is being undone")
		d.Shows("skep migrate undo ssh://deploy@b", "Docker serves.")
		s.writes(d)
	}
	d.compare(s.before, restartedFields)
}

// loseNode cuts the power of the worker in a switch, which is undone and then completed without it.
func (s *dockerSwarm) loseNode(d *dockerHosts) {
	for _, command := range []string{"skep migrate undo ssh://deploy@a", s.run} {
		d.Interrupt(s.run, "The swarm has all nodes")
		d.Skep("machine", "kill", "c")
		d.Fails(command, "add --without c", "Nothing was changed.")
		d.Shows(command+" --without c", "wait for it")
		d.awaits("a", "docker service ps keeper -f desired-state=running --format {{.Node}}{{.CurrentState}} | cut -d ' ' -f 1", "Pending")
		d.Skep("machine", "start", "c")
		d.Sh(command)
		s.writes(d)
	}
	d.Sh("skep migrate undo ssh://deploy@a")
}

func (s *dockerSwarm) finish(d *dockerHosts) {
	for _, at := range []string{"Images and plugins", "in a rehearsal", "Stopping Docker", "Docker has stopped", "has all nodes", "Waiting until"} {
		d.Interrupt(s.run, at)
	}
	d.Fails("skep migrate finish ssh://deploy@a", "skep does not serve on all hosts")
	d.Shows(s.run, "skep serves.")
	d.compare(s.before, movedFields)
	d.on("c", "docker create --name peek -v /var/lib/docker/volumes/kept/_data:/v busybox true")
	d.Fails("skep migrate finish ssh://deploy@a", "container peek mounts", "Nothing was changed.")
	d.on("c", "docker rm peek; mount --bind /var/lib/docker/volumes/once/_data /var/lib/docker/volumes/once/_data")
	d.on("a", "docker volume rm stray") // its data stays with Docker
	d.Interrupt("skep migrate finish ssh://deploy@a", "can no longer be undone")
	d.Fails("skep migrate undo ssh://deploy@a", "there is no way back")
	s.LosesNoRequest(d.Fleet, []string{"a"}, func() {
		d.Shows("skep migrate finish ssh://deploy@a", "a: Purging", "the changed files of container plain", "/volumes/stray\n", "b: you can purge",
			"c: Do not purge", "skep uses skep-volumes, volumes there")
	})
	for _, name := range d.names {
		d.on(name, "find "+d.dockerRoot(name)+" -mindepth 1 -maxdepth 1 ! -name '*volumes' -exec rm -rf {} +")
		d.on(name, "find "+d.dockerRoot(name)+"/volumes -mindepth 1 -maxdepth 1 ! -name once -exec rm -rf {} +")
	}
	d.on("a", "docker service update -q --force ledger_db; docker restart plain")
	s.writes(d)
	starts := d.Do("a", "exec keeper.1 cat /v/starts")
	d.Do("a", "volume move kept b")
	if now := d.Do("a", "exec keeper.1 cat /v/starts"); !strings.HasPrefix(now, starts) || strings.Count(starts, "\n") < 3 {
		d.T.Errorf("keeper's file had\n%s\nand has\n%s", starts, now)
	}
	d.awaits("c", "docker run --rm -v once:/v busybox cat /v/runs", "run")
	d.awaits("c", "ls /var/lib/docker/skep-volumes | grep -c kept", "0")
}

// TestMigrateLateNode finishes a move without a node that was lost in the switch, and then brings that node along.
func TestMigrateLateNode(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	cloud.Run(t, migrateLateNode)
}

func migrateLateNode(t *testing.T) {
	d := newDockerHosts(t, map[string]any{}, "a", "c")
	d.on("a", "docker swarm init --autolock --advertise-addr eth0 --default-addr-pool 10.60.0.0/16")
	d.on("c", "docker swarm join --token "+d.on("a", "docker swarm join-token -q worker")+" "+d.IP("a"))
	d.on("a", "docker service create -q --no-resolve-image --name keeper --stop-signal KILL --constraint node.hostname==c "+
		"--mount src=kept,dst=/v busybox sh -c 'echo start >>/v/starts; sync /v/starts /v; sleep 1d'")
	d.on("a", "ip link add vx-001388-abcde type vxlan id 5000 dstport 4789; ip link add vx-own type vxlan id 5001 dstport 4789")
	run, finish := "skep migrate run ssh://root@a", "skep migrate finish ssh://root@a"
	d.Interrupt(run, "Docker has stopped")
	d.Skep("machine", "kill", "c")
	d.Sh(run + " --without c")
	if left := d.on("a", "ip -o link | grep -o 'vx-[^:]*'"); left != "vx-own" {
		t.Errorf("the VXLAN devices are %q: Docker's must go, and the operator's stay", left)
	}
	d.Shows(finish+" --without c", "c was left out")
	d.on("a", "rm -r "+d.dockerRoot("a")+"/swarm")

	d.Skep("machine", "start", "c")
	d.Fails(finish, "c does not run skep yet")
	d.Fails("skep migrate undo ssh://root@a", "there is no way back")
	d.Shows(run, "Everything serves again", "migrate finish")
	d.Shows(finish, "c: Do not purge")
	d.awaits("a", "docker exec keeper.1 cat /v/starts | head -2", "start\nstart")
	d.Shows(finish, "This migration is finished.")
}

// TestMigrateHost moves a host outside of a swarm, with a plugin and with containers that outlive their daemon.
func TestMigrateHost(t *testing.T) {
	fleet.Parallel(t)
	cloud.Run(t, migrateHost)
}

func migrateHost(t *testing.T) {
	var pluginID string
	t.Cleanup(func() { // after the machine is gone. Docker makes a plugin's cgroup at the top of the hierarchy
		if len(pluginID) == 64 {
			below, _ := filepath.Glob("/sys/fs/cgroup/*/" + pluginID)
			for _, dir := range append(below, "/sys/fs/cgroup/"+pluginID) {
				os.Remove(dir)
			}
		}
	})
	d := newDockerHosts(t, map[string]any{"live-restore": true, "log-opts": map[string]string{"max-size": "1m"}}, "a")
	kit := pluginkit.New(d.Fleet)
	d.on("a", "docker plugin create own "+kit.Write(t, pluginkit.LogAndVolumePlugin, "1"))
	pluginID = d.on("a", "docker plugin ls -q --no-trunc")
	// If Docker restarts with a plugin that was never enabled, it renames the path of the propagated mount on the host.
	// Machines share /mnt with this one, so they also cover it.
	d.on("a", `mount -t tmpfs tmpfs /mnt; docker plugin set own shared.source=/mnt; docker plugin enable own; docker plugin disable own
		systemctl stop docker.service; systemctl start docker.service`)
	d.on("a", "docker plugin set own TOKEN=mine shared.source="+kit.Shared) // after a restart, Docker shows the old source as the setting
	d.on("a", `docker plugin enable own; docker volume create -d own shelf
		docker run -d --name talker --stop-signal KILL --log-driver own --log-opt file=talk -v shelf:/v busybox sh -c 'echo started | tee /v/file; sleep 1d'
		docker run -d --name db --restart always --stop-signal KILL -v rows:/v -p 8082:80 busybox httpd -f -h /v
		docker stop $(docker run -d --name off --restart always --stop-signal KILL busybox sleep 1d)
		docker run -d --name client --link db:store --stop-signal KILL busybox sleep 1d
		docker exec db sh -c 'echo docker >/v/index.html'`)
	serves := func(want string) {
		t.Helper()
		d.awaits("a", "docker exec client wget -qO- store; curl -sS --noproxy '*' "+d.IP("a")+":8082", want+"\n"+want)
	}
	before := d.description()
	d.Shows("skep migrate run --accept-loss root@a", "live-restore of daemon.json are not copied", "that plugin own:latest keeps", "skep serves.")
	d.awaits("a", "docker plugin inspect -f '{{.Settings.Env}} {{(index .Config.Env 0).Value}}' own", "[TOKEN=mine FIXED=1] default")
	d.awaits("a", "docker volume inspect -f {{.Driver}} shelf", "own:latest")
	d.awaits("a", "grep -c '^1 mine .* started$' "+kit.Shared+"/talk", "2")
	d.compare(before, `\.NetworkMode$|^containers/off\.State\.Status$`)
	serves("docker")
	d.on("a", "docker exec db sh -c 'echo skep >/v/index.html'; docker volume create new")
	d.Shows("skep migrate undo root@a", "these volumes were made in skep, and stay there: new", "Docker serves.")
	d.compare(before, "^$")
	serves("skep")
	d.awaits("a", "skep plugin inspect -f {{.Enabled}} own; docker volume ls -q -f name=shelf", "false\nshelf")
}

// onlyInLongRun is like fleet.OnlyInLongRun, but lets the test run for a Docker that SKEP_DOCKER names.
func onlyInLongRun(t *testing.T) {
	t.Helper()
	if os.Getenv("SKEP_DOCKER") == "" {
		fleet.OnlyInLongRun(t)
	}
}
