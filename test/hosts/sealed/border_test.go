//go:build root

package sealed

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// borderShop is the sealed stack shop. Its service web runs on w1 and is in the ingress network; api runs on m1 and is not.
type borderShop struct {
	*borderSwarm
	web, api string // containers
}

func TestNodesEnforceASeal(t *testing.T) {
	fleet.Parallel(t)
	cloud.Run(t, func(t *testing.T) {
		s := &borderShop{borderSwarm: newBorderSwarm(t)}
		step := func(name string, run func(borderShop)) {
			s.Step(name, func(f *fleet.Fleet) {
				run(borderShop{&borderSwarm{f, s.blog, s.probes}, s.web, s.api})
			})
		}
		s.deploy()
		step("network", borderShop.checkNetwork)
		step("build", borderShop.checkBuild)
		step("listed address", borderShop.openAddress)
		step("memory", borderShop.exceedMemory)
		step("restart and flush", borderShop.restartAndFlush)
		step("power cut", borderShop.cutPower)
		step("removal", borderShop.remove)
	})
}

func (s *borderShop) deploy() {
	s.Do("w1", "create --name leftover --label com.docker.stack.namespace=shop busybox:1")
	s.Do("m1", "stack seal shop --image busybox:1 --host-name shop.example.com --port 8080 --memory 96m --cpus 0.5")
	s.Do("m1", "network create -d overlay --label com.docker.stack.namespace=shop shop_net")
	first := borderConnect(borderPrivate, borderPort) + " 2>/first; exec " + borderHTTPD
	s.Do("m1", borderService("shop", "web", "w1")+borderRoute("shop")+"-p 8080:"+borderPort+" --mount src=shop_data,dst=/data busybox:1 sh -c", first)
	s.Do("m1", borderService("shop", "api", "m1")+"--limit-cpu 1 --dns "+borderNameServer+" busybox:1 "+borderHTTPD)
	s.web, s.api = s.Container(s.Running("m1", "shop_web", 1)[0]), s.Container(s.Running("m1", "shop_api", 1)[0])
}

// await waits until probes in a container have the expected results.
func (s borderShop) await(node, container string, sealed bool, probes ...borderProbe) {
	s.T.Helper()
	s.Eventually("probes on "+node, func() string {
		r := s.Try(node, "exec "+container+" sh -c", borderScript(probes))
		return borderComplaint(probes, r.Out+r.Err, sealed)
	})
}

func (s borderShop) checkNetwork() {
	s.await("w1", s.blog, false, s.probes...)
	own := []borderProbe{{"its web", borderConnect("shop_web", borderPort), true}, {"its api", borderConnect("shop_api", borderPort), true}}
	s.await("w1", s.web, true, slices.Concat(s.probes, own)...)
	s.Says("refused", "w1", "exec "+s.web+" cat /first")

	// The api names the private name server itself, so it cannot reach it. Addresses on the gateway bridge repeat on each node.
	addrs := strings.Fields(s.Do("m1", "exec "+s.api+" sh -c", borderAddresses))
	byAddress := slices.DeleteFunc(slices.Clone(s.probes), func(p borderProbe) bool {
		return p.name == "a public name" || slices.Contains(addrs, strings.TrimPrefix(p.name, "another stack's task at "))
	})
	s.await("m1", s.api, true, slices.Concat(byAddress, own)...)
	s.Refused(1, "bad address", "m1", "exec "+s.api+" "+borderConnect("www.example.com", borderPort))
	s.Refused(1, "bad address", "w1", "exec "+s.web+" "+borderConnect("blog_web", borderPort))

	for _, node := range []string{"m1", "w1"} {
		for _, url := range []string{s.IP(node) + ":8080", s.IP(node)} {
			s.Eventually("an answer from "+url, func() string {
				return s.Exec(nil, "curl", "-fsS", "--noproxy", "*", "-m", "20", "-H", "Host: shop.example.com", "http://"+url+"/hostname").Err
			})
		}
	}

	rules := s.Inside("w1", "nsenter -n -t "+s.Do("w1", "inspect -f {{.State.Pid}} "+s.web)+" nft list ruleset")
	for _, network := range []string{"169.254.0.0/16", "fe80::/10", "224.0.0.0/3", "ff00::/8"} {
		if !strings.Contains(rules, "daddr "+network+" jump refuse") {
			s.T.Errorf("no rule refuses %s:\n%s", network, rules)
		}
	}
	s.Refused(1, "Operation not permitted", "w1", "exec "+s.web+" arping -c 1 -I eth0 "+borderInternet) // it needs a packet socket
	for _, flag := range []string{"--network container:" + s.web, "--label com.docker.stack.namespace=shop", "-v shop_data:/data"} {
		s.Refused(1, "sealed", "w1", "create "+flag+" busybox:1")
	}
	s.Refused(1, "cannot be privileged", "w1", "exec --privileged "+s.web+" true")
	s.Refused(1, "sealed stack shop", "w1", "network connect bridge "+s.web)
	s.Says(`"com.docker.stack.namespace":"shop"`, "w1", "volume inspect shop_data -f", "{{json .Labels}}")
}

// checkBuild runs the probes in a step of a build on m1. The step fails, so that no service is created.
func (s borderShop) checkBuild() {
	dir := s.T.TempDir()
	fleet.WriteFile(s.T, filepath.Join(dir, "probes.sh"), borderScript(s.probes))
	fleet.WriteFile(s.T, filepath.Join(dir, "Dockerfile"), "FROM busybox:1\nCOPY probes.sh /\nRUN sh /probes.sh; exit 7\n")
	fleet.WriteFile(s.T, filepath.Join(dir, "compose.yaml"), "services:\n  probe:\n    build: .\n")
	r := s.Try("m1", "stack deploy -c "+filepath.Join(dir, "compose.yaml")+" shop")
	if complaint := borderComplaint(s.probes, r.Out+r.Err, true); complaint != "" {
		s.T.Error(complaint)
	}
}

func (s borderShop) openAddress() {
	listed := borderProbe{"listed", borderConnect(borderPrivate, borderPort), true}
	s.Do("m1", "stack seal shop --address "+borderPrivate)
	s.await("w1", s.web, true, listed, borderProbe{"its neighbour", borderConnect("192.168.77.8", borderPort), false})
	s.Do("m1", "stack seal shop --address-rm "+borderPrivate)
	listed.open = false
	s.await("w1", s.web, true, listed)
}

// borderAllocate is a command that needs 128 MiB.
const borderAllocate = "dd if=/dev/zero of=/dev/null bs=128M count=1"

func (s borderShop) exceedMemory() {
	s.Do("m1", borderService("shop", "hog", "w1")+"--restart-condition none busybox:1 "+borderAllocate)
	s.Prints("m1", "service ps --no-trunc shop_hog", "out of memory: its sealed stack needed more than 96MiB")
	s.Do("w1", "exec "+s.blog+" "+borderAllocate)
	s.Do("w1", "exec "+s.web+" true")

	s.Do("m1", "stack seal shop --memory 256m --cpus 0.25")
	s.Eventually("the higher limit", func() string {
		return fleet.Wants(0, s.Try("w1", "exec "+s.web+" "+borderAllocate).Exit, "as the exit code")
	})
	s.Do("m1", "stack seal shop --memory 96m")
	s.Eventually("the lower limit", func() string {
		return fleet.Wants(137, s.Try("w1", "exec "+s.web+" "+borderAllocate).Exit, "as the exit code")
	})
	for _, node := range []string{"m1", "w1"} { // on m1, a task had a higher quota of its own
		s.Eventually("the limits on "+node, func() string {
			got := s.Exec(nil, "sh", "-c", "for d in "+strings.Join(s.cgroups(node), " ")+"; do cat $d/pids.max $d/cpu.max $d/cpu.cfs_quota_us; done").Out
			if !strings.Contains(got, "8192\n") || !strings.Contains(got, "25000") {
				return "the files have " + got
			}
			return ""
		})
	}
}

// cgroups returns the directories of the stack's cgroup on a node.
func (s borderShop) cgroups(node string) []string {
	path := filepath.Join(s.Bridge(), node, "containers/sealed-shop")
	v1, _ := filepath.Glob("/sys/fs/cgroup/*/" + path)
	v2, _ := filepath.Glob("/sys/fs/cgroup/" + path)
	return append(v1, v2...)
}

// restartAndFlush restarts the worker's daemon while no manager answers it, so that it has only what it has stored.
func (s borderShop) restartAndFlush() {
	s.Skep("machine", "partition", "m1")
	old := strings.TrimSpace(s.Inside("w1", "nft flush ruleset; cat /run/skep.pid; kill -9 $(cat /run/skep.pid)"))
	s.Eventually("a new daemon", func() string {
		if pid := strings.TrimSpace(s.Inside("w1", "cat /run/skep.pid || true")); pid == old || pid == "" {
			return "the PID is " + pid
		}
		return s.Try("w1", "ps").Err
	})
	s.Prints("w1", "info", "container leftover is no task, but has the label or a volume of the sealed stack shop")
	local := slices.DeleteFunc(slices.Clone(s.probes), func(p borderProbe) bool { return strings.HasPrefix(p.name, "the gateway") })
	s.await("w1", s.web, true, local...)
	s.Refused(137, "", "w1", "exec "+s.web+" "+borderAllocate)
	s.Skep("machine", "heal")
}

func (s borderShop) cutPower() {
	s.Skep("machine", "kill", "w1")
	s.Skep("machine", "start", "w1")
	s.Eventually("the first connection of a new task", func() string {
		web := strings.TrimSpace(s.Try("w1", "ps -q --filter label=com.docker.swarm.service.name=shop_web").Out)
		if web == "" || web == s.web {
			return "the container is " + web
		} else if r := s.Try("w1", "exec "+web+" cat /first"); !strings.Contains(r.Out, "refused") {
			return "its result is " + r.Out + r.Err
		}
		return ""
	})
}

func (s borderShop) remove() {
	s.Do("m1", "service rm shop_web shop_api shop_hog")
	s.Eventually("the removal of the cgroups", func() string { return strings.Join(slices.Concat(s.cgroups("m1"), s.cgroups("w1")), " ") })
}
