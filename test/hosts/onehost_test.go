package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// daemon starts another daemon in a machine, with its own data root. It returns a name that can be
// used as a machine name in commands.
func (f *fleet) daemon(machine, name string) string {
	f.t.Helper()
	dir := filepath.Join(f.root, machine, name)
	log := filepath.Join(dir, "daemon.log")
	f.inside(machine, fmt.Sprintf("mkdir -p %[1]s; setsid %[2]s daemon --host unix://%[1]s/skep.sock --data-root %[1]s/data --exec-root /run/%[3]s"+
		" --pidfile /run/%[3]s.pid --cgroup-parent /%[4]s/%[5]s/%[3]s >%[6]s 2>&1 </dev/null &", dir, skepBin(), name, f.bridge(), machine, log))
	f.t.Cleanup(func() {
		if b, _ := os.ReadFile(log); f.t.Failed() {
			f.t.Logf("--- %s\n%s", log, b[max(0, len(b)-8000):])
		}
	})
	other := filepath.Join(machine, name)
	f.eventually(other+" answers", func() string { return f.try(other, "version").err })
	return other
}

// TestNodesOnOneHost runs several daemons on one host, as nodes of the same swarm and of different
// ones. Overlay networks and published ports work for each.
func TestNodesOnOneHost(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "m2")
	second, third := f.daemon("m1", "second"), f.daemon("m1", "third")
	f.load("busybox", "m1", "m2", second, third)
	f.swarm([]string{"m1"}, []string{"m2"})
	token := f.do("m1", "swarm join-token -q worker")
	f.do(second, "swarm join --listen-addr 0.0.0.0:2378 --advertise-addr eth0:2378 --token "+token+" "+f.ip("m1")+":2377")
	f.do(third, "swarm init --listen-addr 0.0.0.0:2379 --advertise-addr eth0:2379")

	for _, x := range []struct {
		nodes []string
		port  int
	}{{[]string{"m1", "m2", second}, 8080}, {[]string{third}, 8090}} {
		for _, opts := range []string{"", "--opt encrypted"} {
			name := "app" + strings.TrimPrefix(opts, "--opt ")
			f.do(x.nodes[0], "network create -d overlay --attachable "+opts+" "+name)
			f.do(x.nodes[0], fmt.Sprintf("service create --detach --name web%s --mode global --network %s skep/whoami", name, name))
			f.running(x.nodes[0], "web"+name, len(x.nodes))
			for _, from := range x.nodes {
				f.waitDistinctTasks(len(x.nodes), "a container of "+from+" in "+name, func() (map[string]string, error) {
					r := f.try(from, "run --rm --network "+name+" busybox timeout 5 wget -q -O - http://web"+name)
					if r.exit != 0 {
						return nil, fmt.Errorf("exit %d: %s", r.exit, r.err)
					}
					return answer(r.out), nil
				})
			}
		}
		if out := f.do(x.nodes[0], fmt.Sprintf("service create --detach --name open --mode global -p %d:80 skep/whoami", x.port)); strings.Contains(out, "does not serve") {
			t.Errorf("one node of a host serves the port for all: %s", out)
		}
		f.running(x.nodes[0], "open", len(x.nodes))
		f.waitDistinctTasks(len(x.nodes), "a client of m1", func() (map[string]string, error) { return f.ask("tcp", "m1", x.port) })
	}
	f.waitDistinctTasks(3, "a client of m2", func() (map[string]string, error) { return f.ask("tcp", "m2", 8080) })

	// The first swarm to publish a port owns it.
	f.do(third, "service create --detach --name late -p 8080:80 skep/whoami")
	f.eventually("the other swarm's node says that it does not serve the port", func() string {
		if out := f.do(third, "node inspect self"); !strings.Contains(out, "skep.port.8080/tcp.taken") {
			return out
		}
		return ""
	})
	f.do(third, "swarm leave --force")
	f.waitDistinctTasks(3, "a client of m1 when the other swarm is gone", func() (map[string]string, error) { return f.ask("tcp", "m1", 8080) })

	// Two nodes of a swarm with WireGuard would drop each other's packets.
	f.do(third, "swarm init --underlay wireguard --listen-addr 0.0.0.0:2379 --advertise-addr eth0:2379")
	token = f.do(third, "swarm join-token -q worker")
	f.do(second, "swarm leave --force")
	r := f.try(second, "swarm join --listen-addr 0.0.0.0:2378 --advertise-addr eth0:2378 --token "+token+" "+f.ip("m1")+":2379")
	if !strings.Contains(r.err, "a host can have one node of a swarm with --underlay wireguard") {
		t.Errorf("a second node of a swarm with WireGuard: exit %d, %s", r.exit, r.err)
	}
}

// waitDistinctTasks calls ask until the given number of different tasks have answered.
func (f *fleet) waitDistinctTasks(tasks int, who string, ask func() (map[string]string, error)) {
	f.t.Helper()
	seen := map[string]bool{}
	f.eventually(fmt.Sprintf("%s reaches %d tasks", who, tasks), func() string {
		a, err := ask()
		if err != nil {
			return err.Error()
		}
		if seen[a["Task"]] = true; len(seen) < tasks {
			return fmt.Sprintf("only %v answer", seen)
		}
		return ""
	})
}
