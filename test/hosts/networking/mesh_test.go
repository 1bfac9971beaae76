//go:build root

package networking

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/node/plugin/plugintest"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestMesh checks that a published port answers on every node over TCP and UDP, balances across the
// tasks of all nodes, and preserves the client's address.
func TestMesh(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "manager1", "worker1", "worker2")
	f.Swarm([]string{"manager1"}, []string{"worker1", "worker2"})
	// Two tasks on three nodes: one node has none.
	f.Do("manager1", "service create --detach --name web --replicas 2 --publish 8080:80 --publish published=8081,target=80,protocol=udp skep/whoami")
	f.Running("manager1", "web", 2)
	for _, m := range []string{"manager1", "worker1", "worker2"} {
		for proto, port := range map[string]int{"tcp": 8080, "udp": 8081} {
			seen := map[string]bool{}
			f.Eventually(fmt.Sprintf("%s/%s on %s balances and keeps the client's address", proto, "mesh", m), func() string {
				a, err := webclient.Ask(f, proto, m, port)
				if err != nil {
					return err.Error()
				}
				if a["Client"] != a["local"] {
					return fmt.Sprintf("the task saw %s, the client is %s", a["Client"], a["local"])
				}
				seen[a["Task"]] = true
				if len(seen) < 2 {
					return fmt.Sprintf("only %v answered", seen)
				}
				return ""
			})
		}
	}
	// From inside: a node asks itself and another node.
	for _, url := range []string{"http://127.0.0.1:8080/", "http://" + f.IP("worker2") + ":8080/"} {
		r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "worker1", "curl", "-s", "--max-time", "2", url)
		if a := webclient.ParseWhoami(r.Out); a["Service"] != "web" {
			t.Errorf("on worker1, %s answered %q (exit %d)", url, r.Out, r.Exit)
		}
	}
	f.Do("manager1", "service scale --detach web=1")
	f.Running("manager1", "web", 1)
	f.Eventually("the one that is left has all", func() string { // worker2 learns of it a moment later
		seen := map[string]bool{}
		for range 20 {
			a, err := webclient.AskWithin(webclient.GaveUp, "tcp", f.IP("worker2"), 8080)
			if err != nil {
				t.Fatal(err)
			}
			seen[a["Task"]] = true
		}
		if len(seen) > 1 {
			return fmt.Sprint(seen)
		}
		return ""
	})
	f.Refused(1, "port '8080' is already in use by service 'web'", "manager1", "service create --detach --name thief --publish 8080:80 skep/whoami")
	f.Do("manager1", "service rm web")
	f.Eventually("the port is closed", func() string {
		if _, err := webclient.Ask(f, "tcp", "manager1", 8080); err == nil {
			return "it still answers"
		}
		return ""
	})
}

// TestOverlay tests DNS names, virtual IPs and standalone containers in a network that spans several hosts.
func TestOverlay(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "manager1", "worker1", "worker2")
	f.Swarm([]string{"manager1"}, []string{"worker1", "worker2"})
	nodes := []string{"manager1", "worker1", "worker2"}
	f.Load("busybox", nodes...)
	f.Do("manager1", "network create -d overlay --attachable net1")
	f.Do("manager1", "service create --detach --name web --replicas 3 --network net1 skep/whoami")
	f.Do("manager1", "service create --detach --name rr --replicas 2 --endpoint-mode dnsrr --network net1 skep/whoami")
	f.Do("manager1", "service create --detach --name client --mode global --network net1 busybox sleep 1000000")
	f.Running("manager1", "web", 3)
	f.Running("manager1", "rr", 2)
	for _, c := range f.Running("manager1", "client", 3) {
		id := f.Do(c.Node, "ps -q --filter label=com.docker.swarm.task.id="+c.ID)
		inside := func(cmd string) string { return f.Do(c.Node, "exec "+id+" sh -c", cmd) }
		f.Eventually("names on "+c.Node, func() string {
			for name, want := range map[string]int{"web": 1, "tasks.web": 3, "rr": 2} {
				out := f.Try(c.Node, "exec "+id+" nslookup "+name).Out
				_, answers, _ := strings.Cut(out, "Name:")
				if got := strings.Count(answers, "Address"); got != want {
					return fmt.Sprintf("%s has %d addresses, want %d:\n%s", name, got, want, out)
				}
			}
			return ""
		})
		seen := map[string]bool{}
		for _, a := range askFromContainer(f, c.Node, id, "http://web/", 40) {
			seen[a["Task"]] = true
		}
		if len(seen) != 3 {
			t.Errorf("through the virtual address on %s answered %v, want three tasks", c.Node, seen)
		}
		if out := inside("ping -c 1 -W 2 web"); !strings.Contains(out, "1 packets received") {
			t.Errorf("ping web on %s:\n%s", c.Node, out)
		}
	}
	// A standalone container joins, reaches the service and is reached by name.
	if a := webclient.ParseWhoami(f.Do("worker1", "run --rm --network net1 busybox timeout 5 wget -q -O - http://web/")); a["Service"] != "web" {
		t.Errorf("a container of worker1 got %v", a)
	}
	f.Do("worker2", "run -d --name plain --network net1 skep/whoami")
	f.Eventually("the plain container by its name from another host", func() string {
		r := f.Try("worker1", "run --rm --network net1 busybox timeout 5 wget -q -O - http://plain/")
		if webclient.ParseWhoami(r.Out)["Client"] == "" {
			return "answered: " + r.Out + r.Err
		}
		return ""
	})
	f.Refused(1, "", "manager1", "network rm net1")
	out := f.Do("worker1", "run --rm --network net1 --link-local-ip 169.254.7.7 --mac-address 02:ab:cd:ef:01:23 busybox sh -c", "ip addr; timeout 5 wget -q -O - http://web/")
	if !strings.Contains(out, "169.254.7.7/16") || !strings.Contains(out, "02:ab:cd:ef:01:23") || webclient.ParseWhoami(out)["Service"] != "web" {
		t.Errorf("a container with an address of the link and a MAC that it chose:\n%s", out)
	}
	checkIPAMPlugin(f)
	checkSwarmScopedBridge(f)
}

// askFromContainer sends n requests to skep/whoami from a container of busybox, and returns the answers. All must succeed.
func askFromContainer(f *fleet.Fleet, node, container, url string, n int) (answers []map[string]string) {
	f.T.Helper()
	const end = "END OF ANSWER"
	script := fmt.Sprintf("set -e; for i in $(seq %d); do timeout 5 wget -q -O - '%s'; echo %s; done", n, url, end)
	for text := range strings.SplitSeq(strings.TrimSuffix(f.Do(node, "exec "+container+" sh -c", script), end), end) {
		answers = append(answers, webclient.ParseWhoami(text))
	}
	return answers
}

// checkIPAMPlugin checks that an IPAM plugin on the manager allocates the addresses of a swarm
// network, and one on a worker those of a local network.
func checkIPAMPlugin(f *fleet.Fleet) {
	t := f.T
	phone := plugintest.NewIPAM(t, filepath.Join(f.Root, "plugin"), "phone", "10.70.0.0/24", "10.71.0.0/24") // machines have a /run of their own
	for _, m := range []string{"manager1", "worker1"} {
		if r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", m, "mkdir -p /etc/docker/plugins && echo unix://"+phone.Socket+" > /etc/docker/plugins/phone.spec"); r.Exit != 0 {
			t.Fatal(r.Err)
		}
	}
	f.Do("manager1", "network create -d overlay --attachable --subnet 10.72.0.0/24 --ipam-driver phone --ipam-opt site=north far")
	if _, opts := phone.Asked(); opts["site"] != "north" {
		t.Errorf("the plugin was asked with %v", opts)
	}
	f.Do("manager1", "service create --detach --name far --replicas 3 --network far skep/whoami")
	f.Running("manager1", "far", 3)
	a := webclient.ParseWhoami(f.Do("worker1", "run --rm --network far --ip 10.72.0.77 busybox timeout 5 wget -q -O - http://far/"))
	if a["Service"] != "far" || !strings.HasPrefix(a["Client"], "10.72.0.77:") {
		t.Errorf("a container with an address that it chose got %v", a)
	}
	given := phone.Given()
	for _, task := range f.Running("manager1", "far", 3) {
		at := f.Do(task.Node, "inspect --format", `{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}`, f.Container(task))
		if !slices.Contains(given, at) {
			t.Errorf("a task has %s; the plugin gave %v", at, given)
		}
	}
	f.Refused(125, "10.72.0.200 is in use", "worker1", "run --rm --network far --ip 10.72.0.200 busybox true") // the gateway
	f.Do("worker1", "network create --ipam-driver phone near")
	if out := f.Do("worker1", "run --rm --network near busybox ip -4 addr"); !strings.Contains(out, "10.70.0.199/24") {
		t.Errorf("a container of the worker's own network has no address of the plugin's:\n%s", out)
	}
	f.Do("worker1", "network rm near")
	f.Do("manager1", "service rm far")
	f.Eventually("the network can go", func() string { return f.Try("manager1", "network rm far").Err })
	f.Eventually("the plugin has all back", func() string { return strings.Join(phone.Given(), " ") })
}

// checkSwarmScopedBridge checks that each node creates its own instance of a swarm-scoped bridge
// network, for tasks and for standalone containers.
func checkSwarmScopedBridge(f *fleet.Fleet) {
	t := f.T
	f.Do("manager1", "network create -d bridge --scope swarm --attachable -o com.docker.network.driver.mtu=1300 own")
	f.Do("manager1", "service create --detach --name own --mode global --network own skep/whoami")
	f.Running("manager1", "own", 3)
	a := webclient.ParseWhoami(f.Do("worker1", "run --rm --network own busybox timeout 5 wget -q -O - http://own/"))
	if a["Service"] != "own" || a["Node"] != "" && a["Node"] != "worker1" {
		t.Errorf("a container beside a task got %v", a)
	}
	if out := f.Do("worker2", "run --rm --network own busybox ip link"); !strings.Contains(out, "mtu 1300") {
		t.Errorf("the option is not honoured:\n%s", out)
	}
	f.Do("manager1", "service rm own")
	f.Eventually("the network can go", func() string { return f.Try("manager1", "network rm own").Err })
	f.Eventually("no node has it", func() string { return f.Do("worker1", "network ls -q --filter name=own") })
}

// TestHostModePublishing checks that a host-mode port opens only on the task's node.
func TestHostModePublishing(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "manager1", "worker1")
	f.Swarm([]string{"manager1"}, []string{"worker1"})
	f.Do("manager1", "service create --detach --name one --constraint node.role==worker --publish mode=host,published=9000,target=80 --publish published=53,target=80,protocol=udp,mode=host skep/whoami")
	f.Running("manager1", "one", 1)
	for proto, port := range map[string]int{"tcp": 9000, "udp": 53} {
		f.Eventually("the task's node answers over "+proto, func() string {
			if _, err := webclient.Ask(f, proto, "worker1", port); err != nil {
				return err.Error()
			}
			return ""
		})
		if _, err := webclient.Ask(f, proto, "manager1", port); err == nil {
			t.Errorf("the other node answers over %s too", proto)
		}
	}
	// A second task with the same port stays pending and reports why.
	f.Do("manager1", "service scale --detach one=2")
	f.Eventually("the second task says why it waits", func() string {
		for _, x := range f.Tasks("manager1", "one", "desired-state=running") {
			if strings.HasPrefix(x.State, "Pending") && strings.Contains(x.Err, "no suitable node") {
				return ""
			}
		}
		return f.Do("manager1", "service ps --no-trunc one")
	})
}
