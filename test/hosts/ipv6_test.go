package hosts

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// TestIPv6OnlySwarm runs a swarm whose hosts are connected by IPv6 only. Its overlay network is
// dual-stack, and its published ports answer over IPv6.
func TestIPv6OnlySwarm(t *testing.T) {
	t.Parallel()
	nodes := []string{"manager1", "worker1", "worker2"}
	f := newFleet(t, nodes...)
	at := map[string]string{}
	on := func(machine, line string) string {
		t.Helper()
		r := f.exec(nil, skepBin(), append([]string{"machine", "ssh", machine}, strings.Fields(line)...)...)
		if r.exit != 0 {
			t.Fatalf("%s: %s: exit %d: %s", machine, line, r.exit, r.err)
		}
		return strings.TrimSpace(r.out)
	}
	for i, m := range nodes {
		at[m] = fmt.Sprint("fd77::1", i+1)
		on(m, "ip addr add "+at[m]+"/64 dev eth0 nodad")
		on(m, "ip -4 addr flush dev eth0")
	}
	f.do("manager1", "swarm init --advertise-addr "+at["manager1"])
	token := f.do("manager1", "swarm join-token -q worker")
	for _, m := range nodes[1:] {
		f.do(m, "swarm join --advertise-addr "+at[m]+" --token "+token+" ["+at["manager1"]+"]:2377")
	}
	f.load("busybox", nodes...)
	f.do("manager1", "network create -d overlay --ipv6 --attachable --subnet 10.44.0.0/24 --subnet fd44::/64 six")
	f.do("manager1", "service create --detach --name web --replicas 3 --network six --publish 8080:80 skep/whoami")
	f.do("manager1", "service create --detach --name client --mode global --network six busybox sleep 1000000")
	f.running("manager1", "web", 3)
	for _, c := range f.running("manager1", "client", 3) {
		id := f.do(c.node, "ps -q --filter label=com.docker.swarm.task.id="+c.id)
		f.eventually("names in IPv6 on "+c.node, func() string {
			for name, want := range map[string]int{"web": 1, "tasks.web": 3} {
				out := f.try(c.node, "exec "+id+" nslookup -type=aaaa "+name).out
				if got := strings.Count(out, "fd44::"); got != want {
					return fmt.Sprintf("%s has %d addresses, want %d:\n%s", name, got, want, out)
				}
			}
			return ""
		})
		out := f.do(c.node, "exec "+id+" nslookup -type=aaaa web")
		vip := "fd44::" + strings.Fields(out[strings.LastIndex(out, "fd44::")+len("fd44::"):])[0]
		seen := map[string]bool{}
		for range 30 {
			a := answer(f.do(c.node, "exec "+id+" timeout 5 wget -q -O - http://["+vip+"]/"))
			if !strings.HasPrefix(a["Client"], "[fd44::") {
				t.Fatalf("a task saw %v", a)
			}
			seen[a["Task"]] = true
		}
		if len(seen) != 3 { // misses a task by chance once in 60,000 runs
			t.Errorf("through the virtual address %s on %s answered %v, want three tasks", vip, c.node, seen)
		}
	}
	// A standalone container gets the address that it requests.
	if out := f.do("worker1", "run --rm --network six --ip6 fd44::77 busybox ip addr show eth0"); !strings.Contains(out, "fd44::77/64") || !strings.Contains(out, "10.44.0.119/24") {
		t.Errorf("asked for fd44::77:\n%s", out)
	}
	// An encrypted network works too. The tests of package overlay check the encryption itself.
	f.do("manager1", "network create -d overlay --opt encrypted --ipv6 --attachable secret")
	f.do("manager1", "service create --detach --name hidden --replicas 3 --network secret skep/whoami")
	f.running("manager1", "hidden", 3)
	for _, m := range nodes {
		f.eventually("an encrypted network on "+m, func() string {
			seen := map[string]bool{}
			r := f.try(m, "run --rm --network secret busybox sh -c", "for i in $(seq 20); do timeout 2 wget -q -O - http://hidden/; done")
			for line := range strings.Lines(r.out) {
				if task, ok := strings.CutPrefix(line, "Task: "); ok {
					seen[task] = true
				}
			}
			if len(seen) != 3 {
				return fmt.Sprintf("of three tasks %v answered: %s", seen, r.err)
			}
			return ""
		})
	}
	published := func(what, client string) {
		t.Helper()
		for _, m := range nodes {
			f.eventually(what+" through "+m, func() string {
				r := f.exec(nil, skepBin(), "machine", "ssh", "worker2", "curl", "-sg", "--max-time", "2", "http://["+at[m]+"]:8080/")
				if a := answer(r.out); a["Service"] != "web" || !strings.HasPrefix(a["Client"], client) {
					return fmt.Sprintf("%v (exit %d), want a client at %s", a, r.exit, client)
				}
				return ""
			})
		}
	}
	published("a published port, by a relay,", "10.236.0.")
	// With a custom ingress network that has IPv6, client addresses are preserved.
	f.do("manager1", "service update --detach --publish-rm 8080:80 web")
	f.eventually("the first ingress network is gone", func() string { // the command asks for confirmation
		r := f.exec([]string{"DOCKER_HOST=unix://" + filepath.Join(f.root, "manager1", "skep.sock")}, "sh", "-c", "yes | "+skepBin()+" network rm ingress")
		if r.exit == 0 && strings.Contains(f.do("manager1", "network ls"), " ingress ") {
			return "it is there: " + r.out
		}
		return r.err
	})
	f.do("manager1", "network create -d overlay --ingress --ipv6 ingress6")
	f.do("manager1", "service update --detach --publish-add 8080:80 web")
	published("a published port", "["+at["worker2"]+"]")
}
