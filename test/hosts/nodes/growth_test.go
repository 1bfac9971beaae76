//go:build root

package nodes

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/sshservers"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestSwarmGrowsFromOneServer adds servers with public addresses one by one, reinstalls one and removes it.
func TestSwarmGrowsFromOneServer(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	cloud.Run(t, func(t *testing.T) {
		f := fleet.New(t)
		cloud.SetSubnet(f, "203.0.113.0/24")
		l := sshservers.NewIn(f, "a", "b", "c")
		l.Step("first", addFirstServer)
		l.Step("second and third", addFurtherServers)
		l.Step("colleague", addColleague)
		l.Step("reinstalled", reinstallServer)
		l.Step("removed", removeServer)
	})
}

const listRoles = "skep node inspect -f '{{.Description.Hostname}} {{.Spec.Role}} {{.Status.State}}' $(skep node ls -q) | sort | xargs"

func addFirstServer(l *sshservers.Laptop) {
	l.Inside("a", "ip link add wg0 type bridge; ip address add 10.8.0.1/24 dev wg0; ip link set wg0 up")
	l.Sh("mkdir alone; cp " + fleet.SkepBin() + " alone")
	l.Fails("alone/skep node add root@a", "make build\n  bin/skep node add root@a\n")
	l.Fails("skep node add --packages alone root@a", "`make packages`")
	l.Shows("skep node add root@a", l.IP("a")+"   manager", "WireGuard encrypts", "The swarm is ready.")
	l.Shows("skep swarm upgrade --dry-run", "nothing\n")

	// The same version from another commit.
	if commit := strings.TrimSpace(l.Sh("skep version -f {{.Client.GitCommit}}")); commit != "unknown" {
		l.Sh("mkdir next; for p in skep skepd; do LC_ALL=C sed s/" + commit[:7] + "/0123abc/g $(command -v $p) >next/$p; done; chmod +x next/*")
		l.Shows("next/skep swarm upgrade --no-backup", "a: runs skep")
		l.Shows("skep version -f {{.Server.GitCommit}}", "0123abc")
	}
}

func addFurtherServers(l *sshservers.Laptop) {
	// b has ufw, and a user with tcsh whose sudo asks for a password.
	l.Inside("b", `ufw allow 22 && ufw --force enable && usermod -s /bin/tcsh -p "$(perl -e 'print crypt("it is me", q($6$salt))')" guest &&
		echo 'guest ALL=(ALL) ALL' >/etc/sudoers.d/guest`)
	l.Fails("skep node add guest@b", "a password is required", "Without a terminal")
	l.Shows("echo 'it is me' | script -qec 'skep node add -y guest@b' /dev/null", "Password for sudo at ssh://guest@b", "The swarm is ready.")
	l.Shows(listRoles, "a manager ready b worker ready\n")
	l.Shows("skep -H ssh://guest@b info -f 'on {{.Name}}'", "on b")
	l.Inside("b", "echo 'guest ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/guest")

	// c rejects all but ssh, in plain iptables. The commands of the message open it.
	l.Inside("c", `for rule in '-m state --state ESTABLISHED' '-i lo' '-p tcp --dport 22'; do iptables -A INPUT $rule -j ACCEPT; done
		iptables -A INPUT -j REJECT --reject-with icmp-host-prohibited`)
	l.Fails("skep node add root@c 2>advice || ! cat advice", "c has the iptables rule", "Nothing was changed.")
	l.Sh("grep '^  iptables' advice | sort -u | ssh root@c sh -e")
	l.Shows("skep node add root@c", "b: is a manager", "The swarm is ready.")
	l.Shows(listRoles, "a manager ready b manager ready c manager ready\n")
	l.Shows("skep node inspect c", `"skep.underlay"`)
}

// addColleague gives a context to a user who has another name for a.
func addColleague(l *sshservers.Laptop) {
	const colleague = "export DOCKER_CONFIG=$PWD/colleague; "
	l.Sh("sed -i 's/^Host a$/Host a prod1/' ssh_config")
	l.Shows(colleague+"skep node add deploy@prod1", "The context skep-a, for ssh://deploy@prod1")
	l.Shows("skep node inspect a", `"skep.ssh": "ssh://root@`+l.IP("a"))
	l.Sh(colleague + "skep swarm upgrade --dry-run")
}

func reinstallServer(l *sshservers.Laptop) {
	l.Sh("skep node update --label-add zone=east a; skep context create only-a --docker host=ssh://root@a")
	l.Skep("machine", "rm", "-f", "a")
	l.CreateServer("a")
	l.Eventually("sshd of a", func() string { return l.Run("ssh root@a test -d /run/systemd/system || echo not yet").Out })
	l.Prints("b", "node inspect -f {{.Status.State}} a", "down")

	l.Fails("skep -c only-a node ls", "ssh://root@a: skep is not installed")
	l.Fails("skep swarm leave --force", "no other manager was tried")
	l.Shows("skep node add root@a 2>&1", "The context skep-a now uses ssh://guest@b", "replace its former node", "The swarm is ready.")
	l.Shows(listRoles+"| sed 's/^/nodes: /'", "nodes: a manager ready b manager ready c manager ready\n")
	l.Shows("skep node inspect -f {{.Spec.Labels.zone}} a", "east")
}

func removeServer(l *sshservers.Laptop) {
	l.Shows("skep node demote a; skep node rm -f a 2>&1", "b: ufw no longer admits "+l.IP("a"))
	if rules := l.Inside("b", "ufw show added"); strings.Contains(rules, l.IP("a")+" ") || !strings.Contains(rules, l.IP("c")+" ") {
		l.T.Errorf("want rules for c and none for a in:\n%s", rules)
	}
}
