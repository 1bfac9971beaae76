package hosts

import (
	"strings"
	"testing"
)

// TestSwarmGrowsFromOneServer adds servers with public addresses one by one, reinstalls one and removes it.
func TestSwarmGrowsFromOneServer(t *testing.T) {
	t.Parallel()
	inCloud(t, func(t *testing.T) {
		f := newFleet(t)
		f.setSubnet("203.0.113.0/24")
		l := f.newLaptop("a", "b", "c")
		l.step("first", addFirstServer)
		l.step("second and third", addFurtherServers)
		l.step("colleague", addColleague)
		l.step("reinstalled", reinstallServer)
		l.step("removed", removeServer)
	})
}

const listRoles = "skep node inspect -f '{{.Description.Hostname}} {{.Spec.Role}} {{.Status.State}}' $(skep node ls -q) | sort | xargs"

func addFirstServer(l *laptop) {
	l.inside("a", "ip link add wg0 type bridge; ip address add 10.8.0.1/24 dev wg0; ip link set wg0 up")
	l.sh("mkdir alone; cp " + skepBin() + " alone")
	l.fails("alone/skep node add root@a", "make build\n  bin/skep node add root@a\n")
	l.fails("skep node add --packages alone root@a", "`make packages`")
	l.shows("skep node add root@a", l.ip("a")+"   manager", "WireGuard encrypts", "The swarm is ready.")
	l.shows("skep swarm upgrade --dry-run", "nothing\n")

	// The same version from another commit.
	if commit := strings.TrimSpace(l.sh("skep version -f {{.Client.GitCommit}}")); commit != "unknown" {
		l.sh("mkdir next; for p in skep skepd; do LC_ALL=C sed s/" + commit[:7] + "/0123abc/g $(command -v $p) >next/$p; done; chmod +x next/*")
		l.shows("next/skep swarm upgrade --no-backup", "a: runs skep")
		l.shows("skep version -f {{.Server.GitCommit}}", "0123abc")
	}
}

func addFurtherServers(l *laptop) {
	// b has ufw, and a user with tcsh whose sudo asks for a password.
	l.inside("b", `ufw allow 22 && ufw --force enable && usermod -s /bin/tcsh -p "$(perl -e 'print crypt("it is me", q($6$salt))')" guest &&
		echo 'guest ALL=(ALL) ALL' >/etc/sudoers.d/guest`)
	l.fails("skep node add guest@b", "a password is required", "Without a terminal")
	l.shows("echo 'it is me' | script -qec 'skep node add -y guest@b' /dev/null", "Password for sudo at ssh://guest@b", "The swarm is ready.")
	l.shows(listRoles, "a manager ready b worker ready\n")
	l.shows("skep -H ssh://guest@b info -f 'on {{.Name}}'", "on b")
	l.inside("b", "echo 'guest ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/guest")

	// c rejects all but ssh, in plain iptables. The commands of the message open it.
	l.inside("c", `for rule in '-m state --state ESTABLISHED' '-i lo' '-p tcp --dport 22'; do iptables -A INPUT $rule -j ACCEPT; done
		iptables -A INPUT -j REJECT --reject-with icmp-host-prohibited`)
	l.fails("skep node add root@c 2>advice || ! cat advice", "c has the iptables rule", "Nothing was changed.")
	l.sh("grep '^  iptables' advice | sort -u | ssh root@c sh -e")
	l.shows("skep node add root@c", "b: is a manager", "The swarm is ready.")
	l.shows(listRoles, "a manager ready b manager ready c manager ready\n")
	l.shows("skep node inspect c", `"skep.underlay"`)
}

// addColleague gives a context to a user who has another name for a.
func addColleague(l *laptop) {
	const colleague = "export DOCKER_CONFIG=$PWD/colleague; "
	l.sh("sed -i 's/^Host a$/Host a prod1/' ssh_config")
	l.shows(colleague+"skep node add deploy@prod1", "The context skep-a, for ssh://deploy@prod1")
	l.shows("skep node inspect a", `"skep.ssh": "ssh://root@`+l.ip("a"))
	l.sh(colleague + "skep swarm upgrade --dry-run")
}

func reinstallServer(l *laptop) {
	l.sh("skep node update --label-add zone=east a; skep context create only-a --docker host=ssh://root@a")
	l.skep("machine", "rm", "-f", "a")
	l.createServer("a")
	l.eventually("sshd of a", func() string { return l.run("ssh root@a test -d /run/systemd/system || echo not yet").out })
	l.prints("b", "node inspect -f {{.Status.State}} a", "down")

	l.fails("skep -c only-a node ls", "ssh://root@a: skep is not installed")
	l.fails("skep swarm leave --force", "no other manager was tried")
	l.shows("skep node add root@a 2>&1", "The context skep-a now uses ssh://guest@b", "replace its former node", "The swarm is ready.")
	l.shows(listRoles+"| sed 's/^/nodes: /'", "nodes: a manager ready b manager ready c manager ready\n")
	l.shows("skep node inspect -f {{.Spec.Labels.zone}} a", "east")
}

func removeServer(l *laptop) {
	l.shows("skep node demote a; skep node rm -f a 2>&1", "b: ufw no longer admits "+l.ip("a"))
	if rules := l.inside("b", "ufw show added"); strings.Contains(rules, l.ip("a")+" ") || !strings.Contains(rules, l.ip("c")+" ") {
		l.t.Errorf("want rules for c and none for a in:\n%s", rules)
	}
}
