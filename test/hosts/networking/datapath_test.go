//go:build root

package networking

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestDataPathOnAUsersNetwork runs a swarm whose hosts use the first subnets of the default pool, restarts a
// daemon, and loses a host while there is no leader.
func TestDataPathOnAUsersNetwork(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	// The bridges have no ports, so no packet for these subnets leaves a machine.
	lan := func(machine, name, addr string) {
		f.Inside(machine, fmt.Sprintf("ip link add %s type bridge && ip addr add %s dev %[1]s && ip link set %[1]s up", name, addr))
	}
	lan("m1", "lan0", "10.236.0.100/24")
	lan("w1", "lan0", "10.236.1.100/24")
	f.Load("busybox", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Do("m1", "network create -d overlay --attachable n")
	f.Do("m1", "service create -d --no-resolve-image --name who --network n --mode global --dns 127.0.0.1 -p 8080:80 skep/whoami")
	f.Running("m1", "who", 2)
	f.Do("w1", "run -d --pull never --name client --network n --dns 127.0.0.1 busybox sleep 1d")

	t.Run("automatic subnets avoid the hosts", func(t *testing.T) {
		f := f.In(t)
		got := strings.Fields(f.Do("m1", "network inspect ingress n -f", "{{(index .IPAM.Config 0).Subnet}}"))
		if fmt.Sprint(got) != "[10.236.16.0/20 10.236.2.0/24]" {
			t.Fatalf("subnets of ingress and n: %v", got)
		}
		for _, m := range []string{"m1", "w1"} {
			if r := f.Try(m, "info"); strings.Contains(r.Out+r.Err, "overlaps") {
				t.Errorf("info on %s:\n%s%s", m, r.Out, r.Err)
			}
		}
		lan("w1", "lan1", "10.236.2.200/25")
		defer f.Inside("w1", "ip link del lan1")
		for _, c := range [][3]string{
			{"w1", "info", "this host"}, {"w1", "doctor", "this host"}, {"m1", "info", "node w1"}, {"m1", "doctor", "node w1"},
			{"m1", "network doctor", "node w1"},
		} {
			f.Eventually(c[1]+" on "+c[0], func() string {
				r := f.Try(c[0], c[1])
				text := strings.Join(strings.Fields(r.Out+r.Err), " ")
				if strings.Contains(text, "10.236.2.0/24 overlaps 10.236.2.128/25, an address, route or name server of "+c[2]) && strings.Contains(text, "a new network") {
					return ""
				}
				return text
			})
		}
	})

	t.Run("names resolve while the daemon restarts", func(t *testing.T) {
		f := f.In(t)
		f.Do("w1", "exec -d client sh -c", `until [ -e /stop ]; do wget -qO/dev/null http://who/ 2>>/errors; echo >>/rounds; usleep 50000; done; touch /done`)
		for _, signal := range []string{"TERM", "KILL"} {
			f.Do("w1", "exec client sh -c", "rm -f /rounds; until [ -s /rounds ]; do usleep 50000; done")
			pid := strings.TrimSpace(f.Inside("w1", "p=$(cat /run/skep.pid); kill -"+signal+" $p; echo $p"))
			f.Eventually("the next daemon", func() string {
				if r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "w1", "test ! -e /proc/"+pid); r.Exit != 0 {
					return "the old one runs"
				}
				return f.Try("w1", "exec client true").Err
			})
		}
		if got := f.Do("w1", "exec client sh -c", "touch /stop; until [ -e /done ]; do usleep 50000; done; cat /errors"); got != "" {
			t.Errorf("requests failed:\n%s", got)
		}
	})

	t.Run("without a leader a dead host gets no connections", func(t *testing.T) {
		f := f.In(t)
		reached := func(want int) func() string {
			return func() string {
				tasks := map[string]bool{}
				for range 20 {
					a, err := webclient.Ask(f, "tcp", "w1", 8080)
					if err != nil {
						return err.Error()
					}
					tasks[a["Task"]] = true
				}
				if len(tasks) != want {
					return fmt.Sprintf("%d tasks answer, want %d", len(tasks), want)
				}
				return ""
			}
		}
		f.Eventually("both tasks", reached(2))
		f.Eventually("gossip of the new daemon", func() string { // it needs a session for its key, and joins at once
			if out := f.Inside("w1", "cat /proc/net/udp /proc/net/udp6"); !strings.Contains(out, ":1F0A ") {
				return out
			}
			return f.Try("m1", "network doctor").Err
		})
		f.Skep("machine", "kill", "m1")
		f.Eventually("the task on w1 alone", reached(1))
		if out := f.Do("w1", "exec client nslookup -type=a tasks.who."); strings.Count(out, "Address: 10.236.") != 1 {
			t.Errorf("tasks.who:\n%s", out)
		}
		if r := f.Try("w1", "info"); !strings.Contains(r.Out+r.Err, f.IP("m1")+" does not answer") {
			t.Errorf("info:\n%s%s", r.Out, r.Err)
		}
	})
}
