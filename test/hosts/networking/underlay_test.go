//go:build root

package networking

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestUnderlay runs a swarm over WireGuard with two hosts behind separate NATs. Containers reach
// each other by name and through the routing mesh. A host reconnects after its public address
// changes or its daemon is killed, and a removed host is cut off. The link between the hosts
// carries only WireGuard and traffic to the managers' port.
func TestUnderlay(t *testing.T) {
	fleet.Parallel(t)
	nodes := []string{"manager1", "worker1", "worker2"}
	f := fleet.New(t, nodes...)
	for i, m := range nodes[1:] {
		putBehindNAT(f, m, i+1)
	}
	seen := watchLink(f)
	f.Refused(1, "Valid values: wireguard", "manager1", "swarm init --underlay ipsec")
	f.Do("manager1", "swarm init --underlay wireguard --advertise-addr eth0")
	token := f.Do("manager1", "swarm join-token -q worker")
	for _, m := range nodes[1:] {
		f.Do(m, "swarm join --token "+token+" "+f.IP("manager1")+":2377")
	}
	for i, m := range nodes[1:] {
		seenAt(f, m, routerAddr(f, i+1, 200))
	}
	for _, m := range nodes {
		if out := f.Do(m, "info --format", "{{.Labels}}"); !strings.Contains(out, "skep.underlay=wireguard") {
			t.Errorf("info on %s does not tell of the underlay: %s", m, out)
		}
		if out := f.Do("manager1", "node inspect --format", "{{.Description.Engine.Labels}}", m); !strings.Contains(out, "skep.underlay:wireguard") {
			t.Errorf("the node %s does not tell of the underlay: %s", m, out)
		}
	}
	f.Load("busybox", nodes...)
	f.Do("manager1", "network create -d overlay --attachable net1")
	f.Do("manager1", "service create --detach --name web --replicas 3 --network net1 --publish 8080:80 skep/whoami")
	f.Do("manager1", "service create --detach --name client --mode global --network net1 busybox sleep 1000000")
	f.Running("manager1", "web", 3)
	clients := f.Running("manager1", "client", 3)
	all := func(when string) {
		t.Helper()
		for _, c := range clients {
			id := f.Container(c)
			everyHost(f, when+", by name from "+c.Node, func() string {
				return f.Try(c.Node, "exec "+id+" timeout 5 wget -q -O - http://web/").Out
			})
		}
		everyHost(f, when+", through the mesh", func() string {
			a, err := webclient.Ask(f, "tcp", "manager1", 8080)
			if err != nil {
				return err.Error()
			}
			return "Node: " + a["Node"]
		})
	}
	all("at first")
	checkTunnelIsolation(f)

	moveRouter(f, 1, 200, 210)
	seenAt(f, "worker1", routerAddr(f, 1, 210))
	all("after worker1 was seen elsewhere")

	daemons.WhileDown(f, "worker2", func() error {
		if out := f.Inside("worker2", "ip link show type tun"); strings.Contains(out, "skep-wg") {
			t.Errorf("the killed daemon's device is left: %s", out)
		}
		return nil
	})
	f.Eventually("worker2's daemon is back", func() string { return f.Try("worker2", "ps -q").Err })
	all("after worker2's daemon was killed")

	gone := tunnelAddr(f, "worker2")
	reaches(f, "manager1", gone)
	f.Do("manager1", "node rm --force worker2")
	f.Eventually("a removed node is cut off", func() string {
		if answersIn(f, "manager1", gone) {
			return "it answers in the tunnel"
		}
		return ""
	})
	if n, others := seen(); n["wireguard"] == 0 || n["managers"] == 0 || others != "" {
		t.Errorf("packets between hosts: %v, and others: %s", n, others)
	}
}

// TestUnderlayBetweenClouds forms a swarm of a worker and two managers whose public addresses are
// provided by NAT, as in clouds.
func TestUnderlayBetweenClouds(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	nodes := []string{"manager1", "manager2", "worker1"}
	f := fleet.New(t, nodes...)
	for i, m := range nodes[:2] {
		putBehindNAT(f, m, i+1)
		for _, proto := range []string{"tcp", "udp"} {
			host(f, fmt.Sprintf("ip netns exec %s nft add rule ip nat pre iifname out %s dport 2377 dnat to 192.168.%d.2", router(f, i+1), proto, 71+i))
		}
	}
	f.Refused(1, "is not an address of this host", "manager1", "swarm init --advertise-addr "+routerAddr(f, 1, 200))
	f.Do("manager1", "swarm init --underlay wireguard --advertise-addr "+routerAddr(f, 1, 200))
	f.Do("manager2", "swarm join --advertise-addr "+routerAddr(f, 2, 200)+" --token "+f.Do("manager1", "swarm join-token -q manager")+" "+routerAddr(f, 1, 200)+":2377")
	f.Do("worker1", "swarm join --token "+f.Do("manager1", "swarm join-token -q worker")+" "+routerAddr(f, 2, 200)+":2377")
	f.Do("manager2", "service create --detach --name web --replicas 3 --publish 8080:80 skep/whoami")
	f.Running("manager2", "web", 3)
	everyHost(f, "through the mesh", func() string {
		a, err := webclient.Ask(f, "tcp", "worker1", 8080)
		if err != nil {
			return err.Error()
		}
		return "Node: " + a["Node"]
	})
}

// everyHost waits until tasks on three different hosts have answered.
func everyHost(f *fleet.Fleet, what string, ask func() string) {
	f.T.Helper()
	hosts := map[string]bool{}
	f.Eventually(what, func() string {
		out := ask()
		if n := webclient.ParseWhoami(out)["Node"]; n != "" {
			hosts[n] = true
		}
		if len(hosts) == 3 {
			return ""
		}
		return fmt.Sprintf("%v answered, the last said %q", hosts, out)
	})
}

// checkTunnelIsolation checks that a container cannot reach the hosts' tunnel addresses.
func checkTunnelIsolation(f *fleet.Fleet) {
	f.T.Helper()
	f.Do("worker1", "network create --ipv6 six")
	for _, m := range []string{"manager1", "worker1"} {
		at := tunnelAddr(f, m)
		reaches(f, "worker1", at)
		if r := f.Try("worker1", "run --rm --network six busybox nc -w 3 "+at+" 7946 -e true"); r.Exit == 0 {
			f.T.Errorf("a container of worker1 reaches %s in the tunnel", m)
		}
	}
}

// tunnelAddr returns a machine's address in the tunnel.
func tunnelAddr(f *fleet.Fleet, machine string) string {
	f.T.Helper()
	addr, _, _ := strings.Cut(strings.Fields(f.Inside(machine, "ip -6 -o addr show dev skep-wg scope global"))[3], "/")
	return addr
}

// answersIn reports whether machine can connect to the gossip port at addr.
func answersIn(f *fleet.Fleet, machine, addr string) bool {
	return f.Exec(nil, fleet.SkepBin(), "machine", "ssh", machine, "busybox nc -w 3 "+addr+" 7946 -e true").Exit == 0
}

// reaches waits until machine can connect to a tunnel address.
func reaches(f *fleet.Fleet, machine, addr string) {
	f.T.Helper()
	f.Eventually(machine+" reaches "+addr+" in the tunnel", func() string {
		if !answersIn(f, machine, addr) {
			return "it does not"
		}
		return ""
	})
}

// seenAt waits until the swarm reports addr as the node's address.
func seenAt(f *fleet.Fleet, node, addr string) {
	f.T.Helper()
	f.Eventually(node+" is seen at "+addr, func() string {
		if got := strings.TrimSpace(f.Do("manager1", "node inspect --format {{.Status.Addr}} "+node)); got != addr {
			return "it is seen at " + got
		}
		return ""
	})
}

// routerAddr returns the n-th router's address on the fleet's link. Its last byte is from+n.
func routerAddr(f *fleet.Fleet, n, from int) string {
	ip := f.IP("manager1")
	return fmt.Sprint(ip[:strings.LastIndex(ip, ".")+1], from+n)
}

// router returns the name of the n-th router's network namespace, which is unique to this fleet.
func router(f *fleet.Fleet, n int) string { return fmt.Sprint(f.Bridge(), "-r", n) }

// host runs a shell command on the host that the machines run on.
func host(f *fleet.Fleet, line string) string {
	f.T.Helper()
	out, err := exec.Command("sh", "-ec", line).CombinedOutput()
	if err != nil {
		f.T.Fatalf("%s: %v: %s", line, err, out)
	}
	return string(out)
}

// putBehindNAT takes a machine off the fleet's link and puts it behind the n-th router, which masquerades it.
func putBehindNAT(f *fleet.Fleet, machine string, n int) {
	f.T.Helper()
	r, pid := router(f, n), f.PID(machine)
	f.T.Cleanup(func() { _ = exec.Command("ip", "netns", "del", r).Run() }) // this also deletes its links
	host(f, strings.NewReplacer("ROUTER", r, "UP", f.Bridge()+fmt.Sprint("-up", n), "BRIDGE", f.Bridge(), "PID", fmt.Sprint(pid), "OUT", routerAddr(f, n, 200), "NET", fmt.Sprint("192.168.", 70+n)).Replace(`
		ip netns del ROUTER 2>/dev/null || true
		ip netns add ROUTER
		ip link add UP type veth peer name out netns ROUTER
		ip link set UP master BRIDGE up
		ip link add in netns ROUTER type veth peer name eth1 netns /proc/PID/ns/net
		ip -n ROUTER addr add OUT/24 dev out
		ip -n ROUTER addr add NET.1/24 dev in
		ip -n ROUTER link set out up
		ip -n ROUTER link set in up
		ip netns exec ROUTER sysctl -qw net.ipv4.ip_forward=1
		ip netns exec ROUTER nft 'add table ip nat; add chain ip nat post { type nat hook postrouting priority 100; }; add rule ip nat post oifname out masquerade; add chain ip nat pre { type nat hook prerouting priority -100; }'
		nsenter --net=/proc/PID/ns/net sh -ec 'ip link set eth0 down; ip addr add NET.2/24 dev eth1; ip link set eth1 up; ip route replace default via NET.1'`))
}

// moveRouter changes a router's external address, which drops its NAT mappings.
func moveRouter(f *fleet.Fleet, n, from, to int) {
	f.T.Helper()
	r := router(f, n)
	host(f, fmt.Sprintf("ip -n %s addr del %s/24 dev out; ip -n %s addr add %s/24 dev out", r, routerAddr(f, n, from), r, routerAddr(f, n, to)))
}

// watchLink counts the packets that machines and routers send each other over the fleet's bridge.
// The returned function gives the count of each expected kind and describes all other packets.
func watchLink(f *fleet.Fleet) func() (packets map[string]int, others string) {
	f.T.Helper()
	table, ports := "netdev watch-"+f.Bridge(), host(f, "ls /sys/class/net/"+f.Bridge()+"/brif")
	f.T.Cleanup(func() { _ = exec.Command("nft", "delete table "+table).Run() })
	host(f, fmt.Sprintf(`nft '
		table %s {
			counter wireguard {}
			counter managers {}
			set others { type inet_proto . inet_service . ipv4_addr . ipv4_addr; flags dynamic; size 64; }
			chain pass {
				type filter hook ingress devices = { %s } priority 0;
				meta protocol arp accept
				meta l4proto ipv6-icmp accept
				icmp type destination-unreachable accept
				ip daddr %s accept
				ip daddr != %s0/24 accept
				udp dport 2377 counter name wireguard accept
				udp sport 2377 counter name wireguard accept
				tcp dport 2377 counter name managers accept
				tcp sport 2377 counter name managers accept
				add @others { meta l4proto . th dport . ip saddr . ip daddr }
			}
		}'`, table, strings.Join(strings.Fields(ports), ", "), routerAddr(f, 1, 0), strings.TrimSuffix(routerAddr(f, 0, 0), "0")))
	return func() (map[string]int, string) {
		n := map[string]int{}
		for _, m := range regexp.MustCompile(`counter (\w+) \{\s*packets (\d+)`).FindAllStringSubmatch(host(f, "nft list counters table "+table), -1) {
			var packets int
			_, _ = fmt.Sscan(m[2], &packets)
			n[m[1]] = packets
		}
		_, others, _ := strings.Cut(host(f, "nft list set "+table+" others"), "elements = ")
		return n, others
	}
}
