//go:build root

package incidents

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// step does something to a site or its swarm.
type step func(*site)

func steps(all ...step) step {
	return func(s *site) {
		for _, do := range all {
			do(s)
		}
	}
}

func lasts(d time.Duration) step { return func(*site) { time.Sleep(d) } }

func deploy(tag, fault string) step { return func(s *site) { s.deploy(tag, fault) } }

// fault gives one task of the site a fault of programs/shop.
func fault(name string) step {
	return func(s *site) {
		c := webclient.New(s.IP("m1"), s.roots, false, false)
		_, _ = webclient.Request(c, http.MethodPost, s.url()+"fault/"+name) // some faults end the request
	}
}

// create adds a service to the stack.
func create(flags, fault string) step {
	return func(s *site) {
		s.Do("m1", fleet.CreateQuiet+flags, "--name", s.stack+"_extra", "--label", "com.docker.stack.namespace="+s.stack, s.image("1"), "/shop", fault)
	}
}

// job adds a scheduled job to the stack, and starts a run.
func job(flags, fault string) step {
	return steps(create("--schedule @yearly --restart-condition none "+flags, fault), func(s *site) { s.Do("m1", "job run -d "+s.stack+"_extra") })
}

func jobRuns(s *site) {
	s.Prints("m1", "service ps --format {{.CurrentState}} "+s.stack+"_extra", "Running")
}

func pauseDatabase(s *site) { s.Do("m3", "pause", s.Container(s.Running("m1", s.stack+"_db", 1)[0])) }

func pruneAndMove(s *site) {
	s.registryGone.Store(true)
	defer s.registryGone.Store(false)
	for _, node := range s.nodes {
		s.Do(node, "image prune -af")
	}
	s.Do("m1", "service update -d --no-resolve-image --constraint-rm node.hostname==m2 --constraint-add node.hostname==m3 "+s.stack+"_web")
	await.TaskOn(s.Fleet, "m1", s.stack+"_web", "m3")
}

func shell(line string, nodes ...string) step {
	return func(s *site) {
		for _, node := range nodes {
			s.Inside(node, line)
		}
	}
}

const bounceLinks = `set -e; route=$(ip route show default); ip link set eth0 down; ip link set eth0 up; ip route replace $route
for name in $(ip -br link show type vxlan | cut -d' ' -f1); do ip link del $name; done`

// drop makes a node drop incoming packets. In match, $m2 and $leader stand for addresses.
func drop(node, match string) step {
	return func(s *site) {
		rule := strings.NewReplacer("$m2", s.IP("m2"), "$leader", s.IP(s.Leader("m1"))).Replace(match)
		s.Inside(node, "nft 'table ip cut { chain in { type filter hook input priority -10; "+rule+" drop; }; }'")
	}
}

func undrop(node string) step { return shell("nft delete table ip cut", node) }

func signalGateway(node, signal string) step {
	return func(s *site) {
		s.Do(node, "kill -s "+signal+" "+s.Do(node, "ps -q --filter label=com.docker.swarm.service.name=skep-gateway"))
	}
}

// takePort starts a server on port 80 of m2 between two gateways.
func takePort(s *site) {
	s.Background("m2", "sh -c 'until busybox httpd -p 80 -h "+s.T.TempDir()+"; do sleep 0.02; done'")
	signalGateway("m2", "KILL")(s)
}

const (
	fillDisk   = "mkdir fill; fallocate -l 1G fill/large; cat /dev/zero >fill/rest; true"
	fillInodes = "mkdir fill; cd fill; seq $(stat -fc %d .) | xargs touch; true"
	abortDisk  = "sync -f .; mount -o remount,abort $PWD"
)

// onDisk runs a command in the data root of a node, which must be a disk of its own.
func onDisk(node, line string) step {
	return func(s *site) {
		s.Inside(node, "cd "+s.DataRoot(node)+" && losetup -j $PWD.img | grep -q \"^$(findmnt -no SOURCE $PWD):\" || exit 1; "+line)
	}
}

func powerCycle(nodes ...string) step {
	return func(s *site) {
		s.Skep("machine", append([]string{"kill"}, nodes...)...)
		s.Skep("machine", append([]string{"start"}, nodes...)...)
	}
}

func freeze(frozen bool) step { return func(s *site) { s.SetFrozen("m3", frozen) } }

// rejoin adds a worker, which forgets the swarm while its interfaces stay, and joins again.
func rejoin(s *site) {
	s.Skep("machine", "create", "w1")
	s.Inside("w1", "echo 0 | tee /proc/sys/net/ipv4/conf/*/promote_secondaries")
	join := func() {
		s.Do("w1", "swarm join --advertise-addr eth0 --token", s.Do("m1", "swarm join-token -q worker"), s.IP("m1")+":2377")
		webclient.Served(s.Fleet, "w1", s.url(), s.roots, http.StatusOK)
	}
	join()
	old := s.Do("w1", "info --format {{.Swarm.NodeID}}")
	daemons.WhileDown(s.Fleet, "w1", func() error { return os.RemoveAll(filepath.Join(s.Disk("w1"), "swarm")) })
	s.Prints("w1", "info --format {{.Swarm.LocalNodeState}}", "inactive")
	join()
	s.Do("m1", "node rm --force "+old)
	s.Running("m1", "skep-gateway", 4)
	webclient.Served(s.Fleet, "w1", s.url(), s.roots, http.StatusOK)
}

// doctorsSay checks that both doctors name the cause on each manager.
func doctorsSay(word string) step {
	return func(s *site) {
		for _, node := range s.nodes {
			s.Prints(node, "doctor", word)
			if r := s.Try(node, "network doctor"); r.Exit != 1 || !strings.Contains(r.Out, word) || strings.Contains(r.Out, "allow the port") {
				s.T.Errorf("network doctor on %s: %+v", node, r)
			}
		}
	}
}

func diskIsNamed(s *site) {
	s.Prints("m1", "node ls", "Unreachable", "node m2: its disk refuses writes")
	for _, node := range s.nodes {
		if out := s.Try(node, "doctor").Out; !strings.Contains(out, "dmesg") || !strings.Contains(out, "2 of 3") || strings.Contains(out, "force-new") {
			s.T.Errorf("doctor on %s:\n%s", node, out)
		}
	}
}
