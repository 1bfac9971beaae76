//go:build root

package network

import (
	"context"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
)

// staleNamespace is what ip prints while another test creates or removes a named namespace.
const staleNamespace = "Error: Peer netns reference is invalid.\n"

// in runs a shell script in the host's network namespace, with mounts of its own,
// and returns what it prints.
func (h *testHost) in(script string, env ...string) string {
	h.t.Helper()
	cmd := h.command(script, env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		h.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.ReplaceAll(string(out), staleNamespace, "")
}

// inAt is in for another namespace.
func (h *testHost) inAt(ns, script string) string {
	h.t.Helper()
	out, err := h.commandAt(ns, script).CombinedOutput()
	if err != nil {
		h.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.ReplaceAll(string(out), staleNamespace, "")
}

func (h *testHost) command(script string, env ...string) *exec.Cmd {
	return h.commandAt(h.ns, script, env...)
}

func (h *testHost) commandAt(ns, script string, env ...string) *exec.Cmd {
	// With its pid namespace, all processes of a script end.
	cmd := exec.Command("nsenter", "--net="+ns, "unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec", script)
	cmd.Env = append(os.Environ(), append(env, "DIR="+h.dir)...)
	return cmd
}

// dockerRules are the rules that Docker 29 creates for its bridge when it starts.
const dockerRules = `*filter
:FORWARD DROP [0:0]
:DOCKER - [0:0]
:DOCKER-BRIDGE - [0:0]
:DOCKER-CT - [0:0]
:DOCKER-FORWARD - [0:0]
:DOCKER-INTERNAL - [0:0]
:DOCKER-USER - [0:0]
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-FORWARD
-A DOCKER ! -i theirs0 -o theirs0 -j DROP
-A DOCKER-BRIDGE -o theirs0 -j DOCKER
-A DOCKER-CT -o theirs0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A DOCKER-FORWARD -j DOCKER-CT
-A DOCKER-FORWARD -j DOCKER-INTERNAL
-A DOCKER-FORWARD -j DOCKER-BRIDGE
-A DOCKER-FORWARD -i theirs0 -j ACCEPT
COMMIT
`

// TestOtherFirewalls: published ports and outgoing connections work beside the usual firewalls with
// their default settings, in both families.
func TestOtherFirewalls(t *testing.T) {
	h := newTestHost(t)
	h.network(network.CreateRequest{Name: "dual", EnableIPv6: &yes, Options: map[string]string{hostnet.OptName: "dual0"}})
	web := h.join("web", map[string]string{"80/tcp": "8080"}, "dual")
	echo(t, web.NetNS, "tcp", 80)
	echo(t, h.outside, "tcp", 90)
	answers := func(host string) bool {
		_, err := call(h.outside, "tcp", net.JoinHostPort(host, "8080"), shortTimeout)
		return err == nil
	}
	works := func(what string) {
		t.Helper()
		for host, out := range map[string]string{hostAddr: outsideAddr, hostAddr6: outsideAddr6} {
			eventually(t, what+": a published port answers at "+host, func() bool { return answers(host) })
			eventually(t, what+": a container reaches "+out, func() bool {
				_, err := call(web.NetNS, "tcp", net.JoinHostPort(out, "90"), shortTimeout)
				return err == nil
			})
		}
		if w := h.warnings(); len(w) > 0 {
			t.Errorf("%s: %q", what, w)
		}
	}
	both := func(script string) string { // for both families
		t.Helper()
		return h.in("for t in iptables ip6tables; do " + script + "\ndone")
	}
	works("alone")
	if got := both("$t -S FORWARD"); strings.Contains(got, "SKEP") {
		t.Errorf("skep added rules although there is no other firewall:\n%s", got)
	}

	both(`$t -P FORWARD DROP; $t -A FORWARD -j REJECT`)
	h.in(`iptables -P INPUT DROP; ip6tables -A INPUT -p icmpv6 -j ACCEPT; ip6tables -P INPUT DROP`)
	works("policy DROP")
	both("$t -F; $t -X || true") // the daemon may have restored its rules already
	h.in("ip6tables -P INPUT ACCEPT")
	works("after a flush")
	both("$t -N DOCKER-USER; $t -A DOCKER-USER -p tcp --dport 80 -j DROP; $t -F FORWARD")
	for i, host := range []string{hostAddr, hostAddr6} {
		eventually(t, "an operator's rules for containers take effect", func() bool {
			return !answers(host) && strings.Contains(h.in([]string{"iptables", "ip6tables"}[i]+" -S SKEP-FORWARD || true"), "DOCKER-USER")
		})
	}
	both("$t -F; $t -X DOCKER-USER || true; $t -P INPUT ACCEPT")

	both("$t-restore <<'EOF'\n" + dockerRules + "EOF")
	works("Docker")
	both("$t -F; $t -X || true")

	h.in(`mkdir $DIR/ufw; cp -a /etc/ufw/. $DIR/ufw; mount --bind $DIR/ufw /etc/ufw; ufw allow 22; ufw --force enable`)
	if got := h.in("ip6tables -S FORWARD"); !strings.Contains(got, "-P FORWARD DROP") {
		t.Errorf("ufw lets IPv6 pass by itself:\n%s", got)
	}
	works("ufw")

	h.in("ufw --force disable")
	both("$t-legacy -P FORWARD DROP")
	must(t, h.firewall.Others.Accept(context.Background(), nil)) // the daemon itself would only check after an interval
	h.firewall.AcceptInOtherFirewalls(context.Background())
	works("iptables-legacy")

	for _, family := range []string{"inet", "ip6"} {
		h.in(`nft add table ` + family + ` own; nft add chain ` + family + ` own forward '{ type filter hook forward priority 0; policy drop; }'`)
		w := h.warnings()
		if len(w) != 1 || !strings.Contains(w[0], "policy drop of chain forward in table "+family+" own") {
			t.Errorf("warnings about an operator's %s table with policy drop = %q, want one", family, w)
		}
		h.in(`nft add rule ` + family + ` own forward ct state vmap { established : accept, related : accept, invalid : drop }
			nft add rule ` + family + ` own forward iifname { "eth7", "dual0", "docker0" } accept
			nft add rule ` + family + ` own forward ct status dnat accept`)
		works("an operator's table that lets containers through")
	}

	must(t, h.Leave(context.Background(), containerID("web")))
	h.stop()
	if got := both("$t-save; $t-legacy-save"); strings.Contains(got, "SKEP") || strings.Contains(got, "skep") {
		t.Errorf("left behind:\n%s", got)
	}
}

// TestFirewalld: the daemon configures firewalld by D-Bus, and again after firewalld was reloaded.
func TestFirewalld(t *testing.T) {
	h := newTestHost(t)
	addr := "DBUS_SYSTEM_BUS_ADDRESS=" + h.bus
	fw := h.command(`cp -a /etc/firewalld $DIR/; mount --bind $DIR/firewalld /etc/firewalld
		mount -t tmpfs none /run
		echo '<busconfig><listen>'$DBUS_SYSTEM_BUS_ADDRESS'</listen><policy context="default">
			<allow user="*"/><allow own="*"/><allow send_destination="*" eavesdrop="true"/><allow eavesdrop="true"/></policy></busconfig>' >$DIR/bus.conf
		dbus-daemon --config-file=$DIR/bus.conf --nofork --nopidfile &
		until test -e $DIR/bus; do sleep 0.1; done
		exec firewalld --nofork --nopid`, addr)
	must(t, fw.Start())
	t.Cleanup(func() { fw.Process.Kill(); fw.Wait() })
	web := h.join("web", map[string]string{"80/tcp": "8080"}, "bridge")
	echo(t, web.NetNS, "tcp", 80)
	echo(t, h.outside, "tcp", 90)
	works := func(what string) {
		t.Helper()
		eventually(t, what+": in the trusted zone", func() bool {
			out, err := h.command("firewall-cmd --zone=trusted --list-interfaces", addr).Output()
			return err == nil && strings.Contains(string(out), "docker0")
		})
		reaches(t, what, h.outside, "tcp", hostAddr+":8080", outsideAddr)
		reaches(t, what, web.NetNS, "tcp", outsideAddr+":90", hostAddr)
		if w := h.warnings(); len(w) > 0 {
			t.Errorf("%s: %q", what, w)
		}
	}
	works("firewalld")
	must(t, h.networks.ensureGateway(context.Background())) // as when the host joins a swarm
	if got := h.in("firewall-cmd --zone=trusted --list-interfaces", addr); !strings.Contains(got, "docker_gwbridge") || !strings.Contains(got, "sk-+") {
		t.Errorf("in the trusted zone: %s", got)
	}
	h.in("firewall-cmd --reload", addr)
	works("firewalld, reloaded")
}
