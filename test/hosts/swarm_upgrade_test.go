package hosts

import (
	"slices"
	"strings"
	"testing"
)

// TestSwarmUpgrade makes a locked swarm of 1.0.0 through sudo, and upgrades it while a service runs.
func TestSwarmUpgrade(t *testing.T) {
	t.Parallel()
	old := release(t, release100)
	l := newServers(t, "a", "b", "c", "d")
	packages, version := l.publishThis()
	l.skep("machine", "ssh", "d", "sh", "-c", "ln -s "+skepBin()+" "+skepBin()+"d /usr/local/bin; systemctl restart skep")
	l.prints("d", "swarm init", "Swarm initialized")
	l.shows("skep node add --role manager"+l.publish("old", "1.0.0", old, old)+"ssh://deploy@a ssh://deploy@b", "The swarm is ready.")
	l.inside("c", old+" install")
	l.prints("c", "version", "1.0.0")
	l.do("a", "gateway enable --no-acme")
	l.do("a", "service create -d --no-resolve-image --name web --mode global skep/whoami")
	l.fails("skep node add ssh://deploy@c ssh://root@d", "d: it is in another swarm", "Nothing was changed.")
	l.do("c", "swarm join --token "+l.do("a", "swarm join-token -q worker")+" "+l.ip("a"))
	l.do("a", "swarm update --autolock")
	tasks := l.running("a", "web", 3)
	gateways := l.running("a", "skep-gateway", 3)

	upgrade := "skep swarm upgrade --recipient \"$(cat user.pub)\"" + packages + "ssh://deploy@a ssh://deploy@b"
	l.fails(upgrade, "node c: its SSH address is not known", "Nothing was changed.")
	upgrade += " ssh://deploy@c"
	l.inside("a", ": >/run/skep.broken")
	l.fails(upgrade, "b: runs skep "+version, "node a: installing", "Job for skep.service failed", "The upgrade has stopped.")
	l.prints("c", "version -f {{.Server.Version}}", "1.0.0")
	l.inside("a", "rm /run/skep.broken")
	l.shows(upgrade+" --dry-run", "A backup is made first")
	l.interrupt(upgrade, "a: runs skep")
	l.shows(upgrade, "All nodes run skep "+version)
	l.shows("ls *.age", "skep-swarm-")
	l.says(strings.Repeat(version+"\n", 3), "a", "node ls --format {{.EngineVersion}}")
	if now := l.running("a", "web", 3); !sameTasks(now, tasks) || sameTasks(l.running("a", "skep-gateway", 3), gateways) {
		l.t.Errorf("the tasks %v have become %v, or the gateways were not replaced", tasks, now)
	}

	l.do("d", "swarm leave --force")
	l.inside("d", "hostname c")
	l.fails("skep node add ssh://deploy@d", "has the host name c already", "Nothing was changed.")
	l.inside("d", "hostname d")
	l.shows("skep node add ssh://deploy@d", "d: has joined")
	l.shows("skep node ls --format '{{.Hostname}} {{.ManagerStatus}}'", "d Reachable")

	// An upgrade that is interrupted can leave a manager locked.
	l.inside("d", "systemctl restart skep")
	l.prints("d", "info", "Swarm: locked")
	l.fails("skep node add ssh://deploy@d", "it is a manager that is locked")
	const certificate = "/var/lib/skep/swarm/certificates/swarm-node.crt"
	l.inside("d", "mv "+certificate+" /run/own.crt") // a locked host with the same name does not get the key
	l.fails("skep swarm upgrade"+packages, "is another host")
	l.inside("d", "mv /run/own.crt "+certificate)
	l.shows("skep swarm upgrade"+packages, "No backup is made", "All nodes run skep")
	l.says("Swarm: active", "d", "info")
}

func sameTasks(a, b []task) bool {
	return slices.EqualFunc(a, b, func(x, y task) bool { return x.id == y.id })
}
