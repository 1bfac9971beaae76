//go:build root

package upgrades

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/releases"
	"github.com/skep-dev/skep/test/hosts/fixtures/sshservers"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestSwarmUpgrade upgrades locked swarms with signed packages, through ssh and sudo, while a service runs.
func TestSwarmUpgrade(t *testing.T) {
	fleet.Parallel(t)
	t.Run("last-release", upgradeLastRelease)
	t.Run("backup-target", upgradeToBackupTarget)
	t.Run("interruptions", upgradeWithInterruptions)
}

// upgradeLastRelease upgrades a manager and a worker of the newest release.
func upgradeLastRelease(t *testing.T) {
	l := sshservers.New(t, "a", "b")
	installRelease(l, releases.Last(t), "a", "b")
	l.Swarm([]string{"a"}, []string{"b"}, "--autolock")
	l.Do("a", "service create -d --no-resolve-image --name web --mode global skep/whoami")
	l.Do("a", "gateway enable --no-acme --constraint node.role==worker")
	tasks, gateways := l.Running("a", "web", 2), l.Running("a", "skep-gateway", 1)

	packages, version := l.PublishThis()
	l.Shows(`skep swarm upgrade --recipient "$(cat user.pub)"`+packages+"ssh://deploy@a ssh://deploy@b",
		"a: runs skep "+version, "b: runs skep "+version, "All nodes run skep "+version)
	checkUpgraded(l, version, tasks, gateways)
}

// installRelease installs a release on servers, and makes its command line that of the fleet.
func installRelease(l *sshservers.Laptop, commit string, servers ...string) {
	l.CLI = releases.Build(l.T, commit)
	for _, server := range servers {
		l.Inside(server, l.CLI+" install")
		l.Prints(server, "info", "Swarm: inactive")
	}
}

// upgradeToBackupTarget upgrades a manager that is too old for this command line, so that its own makes the backup.
func upgradeToBackupTarget(t *testing.T) {
	fleet.OnlyInLongRun(t)
	l := sshservers.New(t, "a")
	installRelease(l, releases.V120, "a")
	l.Swarm([]string{"a"}, nil)
	l.Do("a", "backup target add"+backups.PassphraseFlag(l.Fleet)+" share "+t.TempDir())
	before := len(apiclient.List[cluster.Backup](l.Fleet, "a", "/skep/backups"))

	packages, version := l.PublishThis()
	l.Shows("skep swarm upgrade"+packages+"ssh://deploy@a", "Backing up the swarm to its target", "All nodes run skep "+version)
	if after := len(apiclient.List[cluster.Backup](l.Fleet, "a", "/skep/backups")); after <= before {
		t.Errorf("the swarm had %d backups, and has %d", before, after)
	}
}

// upgradeWithInterruptions makes a swarm of 1.0.0, whose upgrade is refused, fails and is interrupted before it works.
func upgradeWithInterruptions(t *testing.T) {
	fleet.OnlyInLongRun(t)
	l := sshservers.New(t, "a", "b", "c", "d")
	packages, version := l.PublishThis()
	l.Skep("machine", "ssh", "d", "sh", "-c", "ln -s "+fleet.SkepBin()+" "+fleet.SkepBin()+"d /usr/local/bin; systemctl restart skep")
	l.Prints("d", "swarm init", "Swarm initialized")

	installRelease(l, releases.V100, "a", "b", "c")
	l.Swarm([]string{"a", "b"}, []string{"c"}, "--autolock")
	l.Do("a", "gateway enable --no-acme")
	l.Do("a", "service create -d --no-resolve-image --name web --mode global skep/whoami")
	tasks, gateways := l.Running("a", "web", 3), l.Running("a", "skep-gateway", 3)
	l.CLI = "skep"
	l.Fails("skep node add ssh://deploy@a ssh://root@d", "first upgrade the swarm", "Nothing was changed.")

	upgrade := "skep swarm upgrade --recipient \"$(cat user.pub)\"" + packages + "ssh://deploy@a ssh://deploy@b"
	l.Fails(upgrade, "node c: its SSH address is not known", "Nothing was changed.")
	upgrade += " ssh://deploy@c"
	l.Inside("a", ": >/run/skep.broken")
	l.Fails(upgrade, "All managers are upgraded at once", "A backup is made first", "a: installing", "Job for skep.service failed",
		"The upgrade has stopped.")
	l.Prints("b", "version -f {{.Server.Version}}", version)
	l.Prints("c", "version -f {{.Server.Version}}", "1.0.0")

	l.Inside("a", "rm /run/skep.broken")
	l.Interrupt(upgrade, "a: runs skep")
	l.Shows(upgrade, "All nodes run skep "+version)
	checkUpgraded(l, version, tasks, gateways)

	l.Shows("skep node add ssh://deploy@a", "The swarm is ready.") // writes the context
	l.Fails("skep node add ssh://deploy@c ssh://root@d", "d: it is in another swarm", "Nothing was changed.")
	l.Do("d", "swarm leave --force")
	l.Inside("d", "hostname c")
	l.Fails("skep node add ssh://deploy@d", "has the host name c already", "Nothing was changed.")
	l.Inside("d", "hostname d")
	l.Shows("skep node add ssh://deploy@d", "d: has joined")
	l.Shows("skep node ls --format '{{.Hostname}} {{.ManagerStatus}}'", "d Reachable")

	// An upgrade that is interrupted can leave a manager locked.
	l.Inside("d", "systemctl restart skep")
	l.Prints("d", "info", "Swarm: locked")
	l.Fails("skep node add ssh://deploy@d", "it is a manager that is locked")
	const certificate = "/var/lib/skep/swarm/certificates/swarm-node.crt"
	l.Inside("d", "mv "+certificate+" /run/own.crt") // a locked host with the same name does not get the key
	l.Fails("skep swarm upgrade"+packages, "is another host")
	l.Inside("d", "mv /run/own.crt "+certificate)
	l.Shows("skep swarm upgrade"+packages, "No backup is made", "All nodes run skep")
	l.Says("Swarm: active", "d", "info")
}

// checkUpgraded checks the backup and the versions of the nodes. The tasks of the global service web must be those
// from before the upgrade, and the gateways must be new.
func checkUpgraded(l *sshservers.Laptop, version string, tasks, gateways []fleet.Task) {
	l.T.Helper()
	l.Shows("ls *.age", "skep-swarm-")
	l.Says(strings.Repeat(version+"\n", len(tasks)), "a", "node ls --format {{.EngineVersion}}")
	if now := l.Running("a", "web", len(tasks)); !sameTasks(now, tasks) {
		l.T.Errorf("the tasks %v have become %v", tasks, now)
	}
	if sameTasks(l.Running("a", "skep-gateway", len(gateways)), gateways) {
		l.T.Error("the gateways were not replaced")
	}
}

func sameTasks(a, b []fleet.Task) bool {
	return slices.EqualFunc(a, b, func(x, y fleet.Task) bool { return x.ID == y.ID })
}
