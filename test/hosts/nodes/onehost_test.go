//go:build root

package nodes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// daemon starts another daemon in a machine, with its own data root. It returns a name that can be
// used as a machine name in commands.
func daemon(f *fleet.Fleet, machine, name string) string {
	f.T.Helper()
	dir := filepath.Join(f.Root, machine, name)
	log := filepath.Join(dir, "daemon.log")
	f.Inside(machine, fmt.Sprintf("mkdir -p %[1]s; setsid %[2]s daemon --host unix://%[1]s/skep.sock --data-root %[1]s/data --exec-root /run/%[3]s"+
		" --pidfile /run/%[3]s.pid --cgroup-parent /%[4]s/%[5]s/%[3]s >%[6]s 2>&1 </dev/null &", dir, fleet.SkepBin(), name, f.Bridge(), machine, log))
	f.T.Cleanup(func() {
		if b, _ := os.ReadFile(log); f.T.Failed() {
			f.T.Logf("--- %s\n%s", log, b[max(0, len(b)-8000):])
		}
	})
	other := filepath.Join(machine, name)
	f.Eventually(other+" answers", func() string { return f.Try(other, "version").Err })
	return other
}

// TestNodesOnOneHost runs several daemons on one host, as nodes of the same swarm and of different
// ones. Overlay networks and published ports work for each.
func TestNodesOnOneHost(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "m2")
	second, third := daemon(f, "m1", "second"), daemon(f, "m1", "third")
	f.Load("busybox", "m1", "m2", second, third)
	f.Swarm([]string{"m1"}, []string{"m2"})
	token := f.Do("m1", "swarm join-token -q worker")
	f.Do(second, "swarm join --listen-addr 0.0.0.0:2378 --advertise-addr eth0:2378 --token "+token+" "+f.IP("m1")+":2377")
	f.Do(third, "swarm init --listen-addr 0.0.0.0:2379 --advertise-addr eth0:2379")

	for _, x := range []struct {
		nodes []string
		port  int
	}{{[]string{"m1", "m2", second}, 8080}, {[]string{third}, 8090}} {
		for _, opts := range []string{"", "--opt encrypted"} {
			name := "app" + strings.TrimPrefix(opts, "--opt ")
			f.Do(x.nodes[0], "network create -d overlay --attachable "+opts+" "+name)
			f.Do(x.nodes[0], fmt.Sprintf("service create --detach --name web%s --mode global --network %s skep/whoami", name, name))
			f.Running(x.nodes[0], "web"+name, len(x.nodes))
			for _, from := range x.nodes {
				waitDistinctTasks(f, len(x.nodes), "a container of "+from+" in "+name, func() (map[string]string, error) {
					r := f.Try(from, "run --rm --network "+name+" busybox timeout 5 wget -q -O - http://web"+name)
					if r.Exit != 0 {
						return nil, fmt.Errorf("exit %d: %s", r.Exit, r.Err)
					}
					return webclient.ParseWhoami(r.Out), nil
				})
			}
		}
		if out := f.Do(x.nodes[0], fmt.Sprintf("service create --detach --name open --mode global -p %d:80 skep/whoami", x.port)); strings.Contains(out, "does not serve") {
			t.Errorf("one node of a host serves the port for all: %s", out)
		}
		f.Running(x.nodes[0], "open", len(x.nodes))
		waitDistinctTasks(f, len(x.nodes), "a client of m1", func() (map[string]string, error) { return webclient.Ask(f, "tcp", "m1", x.port) })
	}
	waitDistinctTasks(f, 3, "a client of m2", func() (map[string]string, error) { return webclient.Ask(f, "tcp", "m2", 8080) })

	// The first swarm to publish a port owns it.
	f.Do(third, "service create --detach --name late -p 8080:80 skep/whoami")
	f.Eventually("the other swarm's node says that it does not serve the port", func() string {
		if out := f.Do(third, "node inspect self"); !strings.Contains(out, "skep.port.8080/tcp.taken") {
			return out
		}
		return ""
	})
	f.Do(third, "swarm leave --force")
	waitDistinctTasks(f, 3, "a client of m1 when the other swarm is gone", func() (map[string]string, error) { return webclient.Ask(f, "tcp", "m1", 8080) })

	// Two nodes of a swarm with WireGuard would drop each other's packets.
	f.Do(third, "swarm init --underlay wireguard --listen-addr 0.0.0.0:2379 --advertise-addr eth0:2379")
	token = f.Do(third, "swarm join-token -q worker")
	f.Do(second, "swarm leave --force")
	r := f.Try(second, "swarm join --listen-addr 0.0.0.0:2378 --advertise-addr eth0:2378 --token "+token+" "+f.IP("m1")+":2379")
	if !strings.Contains(r.Err, "a host can have one node of a swarm with --underlay wireguard") {
		t.Errorf("a second node of a swarm with WireGuard: exit %d, %s", r.Exit, r.Err)
	}
}

// waitDistinctTasks calls ask until the given number of different tasks have answered.
func waitDistinctTasks(f *fleet.Fleet, tasks int, who string, ask func() (map[string]string, error)) {
	f.T.Helper()
	seen := map[string]bool{}
	f.Eventually(fmt.Sprintf("%s reaches %d tasks", who, tasks), func() string {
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
