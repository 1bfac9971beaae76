//go:build root

package networking

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestIPv6OnlySwarm runs a swarm whose hosts are connected by IPv6 only. Its overlay network is
// dual-stack, and its published ports answer over IPv6.
func TestIPv6OnlySwarm(t *testing.T) {
	fleet.Parallel(t)
	nodes := []string{"manager1", "worker1", "worker2"}
	f := fleet.New(t, nodes...)
	at := map[string]string{}
	on := func(machine, line string) string {
		t.Helper()
		r := f.Exec(nil, fleet.SkepBin(), append([]string{"machine", "ssh", machine}, strings.Fields(line)...)...)
		if r.Exit != 0 {
			t.Fatalf("%s: %s: exit %d: %s", machine, line, r.Exit, r.Err)
		}
		return strings.TrimSpace(r.Out)
	}
	for i, m := range nodes {
		at[m] = fmt.Sprint("fd77::1", i+1)
		on(m, "ip addr add "+at[m]+"/64 dev eth0 nodad")
		on(m, "ip -4 addr flush dev eth0")
	}
	f.Do("manager1", "swarm init --advertise-addr "+at["manager1"])
	token := f.Do("manager1", "swarm join-token -q worker")
	for _, m := range nodes[1:] {
		f.Do(m, "swarm join --advertise-addr "+at[m]+" --token "+token+" ["+at["manager1"]+"]:2377")
	}
	f.Load("busybox", nodes...)
	f.Do("manager1", "network create -d overlay --ipv6 --attachable --subnet 10.44.0.0/24 --subnet fd44::/64 six")
	f.Do("manager1", "service create --detach --name web --replicas 3 --network six --publish 8080:80 --update-parallelism 0"+fleet.QuickUpdates+"skep/whoami")
	f.Do("manager1", "service create --detach --name client --mode global --network six busybox sleep 1000000")
	f.Running("manager1", "web", 3)
	for _, c := range f.Running("manager1", "client", 3) {
		id := f.Do(c.Node, "ps -q --filter label=com.docker.swarm.task.id="+c.ID)
		f.Eventually("names in IPv6 on "+c.Node, func() string {
			for name, want := range map[string]int{"web": 1, "tasks.web": 3} {
				out := f.Try(c.Node, "exec "+id+" nslookup -type=aaaa "+name).Out
				if got := strings.Count(out, "fd44::"); got != want {
					return fmt.Sprintf("%s has %d addresses, want %d:\n%s", name, got, want, out)
				}
			}
			return ""
		})
		out := f.Do(c.Node, "exec "+id+" nslookup -type=aaaa web")
		vip := "fd44::" + strings.Fields(out[strings.LastIndex(out, "fd44::")+len("fd44::"):])[0]
		seen := map[string]bool{}
		for _, a := range askFromContainer(f, c.Node, id, "http://["+vip+"]/", 30) {
			if !strings.HasPrefix(a["Client"], "[fd44::") {
				t.Fatalf("a task saw %v", a)
			}
			seen[a["Task"]] = true
		}
		if len(seen) != 3 { // misses a task by chance once in 60,000 runs
			t.Errorf("through the virtual address %s on %s answered %v, want three tasks", vip, c.Node, seen)
		}
	}
	// A standalone container gets the address that it requests.
	if out := f.Do("worker1", "run --rm --network six --ip6 fd44::77 busybox ip addr show eth0"); !strings.Contains(out, "fd44::77/64") || !strings.Contains(out, "10.44.0.119/24") {
		t.Errorf("asked for fd44::77:\n%s", out)
	}
	// An encrypted network works too. The tests of package overlay check the encryption itself.
	f.Do("manager1", "network create -d overlay --opt encrypted --ipv6 --attachable secret")
	f.Do("manager1", "service create --detach --name hidden --replicas 3 --network secret skep/whoami")
	f.Running("manager1", "hidden", 3)
	for _, m := range nodes {
		f.Eventually("an encrypted network on "+m, func() string {
			seen := map[string]bool{}
			r := f.Try(m, "run --rm --network secret busybox sh -c", "for i in $(seq 20); do timeout 2 wget -q -O - http://hidden/; done")
			for line := range strings.Lines(r.Out) {
				if task, ok := strings.CutPrefix(line, "Task: "); ok {
					seen[task] = true
				}
			}
			if len(seen) != 3 {
				return fmt.Sprintf("of three tasks %v answered: %s", seen, r.Err)
			}
			return ""
		})
	}
	published := func(what, client string) {
		t.Helper()
		for _, m := range nodes {
			f.Eventually(what+" through "+m, func() string {
				r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "worker2", "curl", "-sg", "--max-time", "2", "http://["+at[m]+"]:8080/")
				if a := webclient.ParseWhoami(r.Out); a["Service"] != "web" || !strings.HasPrefix(a["Client"], client) {
					return fmt.Sprintf("%v (exit %d), want a client at %s", a, r.Exit, client)
				}
				return ""
			})
		}
	}
	published("a published port, by a relay,", "10.236.0.")
	// With a custom ingress network that has IPv6, client addresses are preserved.
	f.Do("manager1", "service update --detach --publish-rm 8080:80 web")
	f.Eventually("the first ingress network is gone", func() string { // the command asks for confirmation
		r := f.Exec([]string{"DOCKER_HOST=unix://" + f.Socket("manager1")}, "sh", "-c", "yes | "+fleet.SkepBin()+" network rm ingress")
		if r.Exit == 0 && strings.Contains(f.Do("manager1", "network ls"), " ingress ") {
			return "it is there: " + r.Out
		}
		return r.Err
	})
	f.Do("manager1", "network create -d overlay --ingress --ipv6 ingress6")
	f.Do("manager1", "service update --detach --publish-add 8080:80 web")
	published("a published port", "["+at["worker2"]+"]")
}
