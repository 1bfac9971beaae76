//go:build root

package upgrades

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/version"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/ledger"
	"github.com/skep-dev/skep/test/hosts/fixtures/releases"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestUpgrade upgrades a swarm from each released build to the current one, while clients send requests and write to the
// swarm. From the last release the managers are upgraded one by one. From an earlier one they are upgraded at once, and
// then a worker.
//
// The swarm holds every kind of object that the release could store. Nothing may be lost, stopped or displayed
// differently, and all managers must derive byte-identical state from the log. The reference application runs too, from
// 1.0.0 on. From 1.2.0 on it must lose no request, and the release's program is deleted after the upgrade.
//
// The earlier releases, restarts after the upgrade and a restore on a new host are tested only with SKEP_LONG=1.
func TestUpgrade(t *testing.T) {
	fleet.ParallelLong(t)
	for _, commit := range releases.Commits(t) {
		t.Run(commit[:7], func(t *testing.T) {
			if commit != releases.Last(t) {
				fleet.OnlyInLongRun(t)
			}
			bin := releases.Build(t, commit) // building it may need the host's network
			cloud.Run(t, func(t *testing.T) { upgradeFrom(t, commit, bin) })
		})
	}
}

// oldSwarm is a swarm that a release has created.
type oldSwarm struct {
	commit            string
	bin, installed    string // the release's program, and the copy of it that the daemons run
	managers, workers []string
	replace           func(machine string) // switches a daemon to the current build

	dir    string // with the files of the scripts in testdata/stored
	ca     *testca.CA
	data   *storedData   // nil before 1.1.0
	stacks *storedStacks // nil before 1.2.0
	ledger *ledger.App   // nil before 1.0.0
}

func (s *oldSwarm) nodes() []string { return slices.Concat(s.managers, s.workers) }

// since reports whether the swarm has that release or a later one.
func (s *oldSwarm) since(f *fleet.Fleet, release string) bool {
	all := releases.Commits(f.T)
	return slices.Index(all, s.commit) >= slices.Index(all, release)
}

func upgradeFrom(t *testing.T, commit, bin string) {
	f, s := newOldSwarm(t, commit, bin)
	checkRemembered, checkData := s.remember(f)

	updated := []string{"web"}
	if commit == releases.V100 {
		updated = append(updated, cluster.GatewayService) // a migration writes out its settings
	}

	f.Prioritize() // lookups wait for a restarting daemon, and glibc gives up after 10 seconds
	before, pids := inspectAll(f, s.nodes(), updated), sleepers(f, s.nodes())
	stored := identicalState(f, s.managers)

	endRows := func() []workload.Answer { return nil }
	if s.ledger != nil {
		endRows = s.ledger.Write(f, s.nodes()...)
	}
	if commit == releases.Last(t) {
		s.upgradeOneByOne(f, stored.View().Format())
	} else {
		s.upgradeAtOnce(f)
	}
	if answers := endRows(); s.since(f, releases.V120) {
		ledger.CheckAnswers(f, answers)
		f.Run("rm", s.installed) // as a package manager does
	}

	f.Eventually("the state rises to the newest format", func() string {
		return fleet.Wants(store.Format, int(identicalState(f, s.managers).View().Format()), "as its format")
	})
	f.Running("m1", "web", 6)
	after, rewritten := inspectAll(f, s.nodes(), updated), identicalState(f, s.managers).View()
	checkUnchanged(f, before, after)
	checkVersions(f, s.managers[0], before, after, rewritten)
	checkRewritten(f, stored, rewritten, updated)
	if !s.since(f, releases.V140) { // checkUnchanged has compared those of later releases
		checkContents(f, stored.View(), rewritten)
	}
	if now := sleepers(f, s.nodes()); now != pids {
		t.Errorf("the processes of containers were\n%s\nand are\n%s", pids, now)
	}

	checkRemembered()
	if commit[:7] != "0adf334" { // it had no revisions
		checkNextRevisions(f, s.dir)
	}
	if s.ledger != nil {
		s.checkLedger(f)
	}
	checkStillUsable(f)
	checkData()
	s.checkUsable(f)
}

// newOldSwarm creates a swarm of a release, and stores all that the release can. The fleet has the release's command line.
func newOldSwarm(t *testing.T, commit, bin string) (*fleet.Fleet, *oldSwarm) {
	s := &oldSwarm{commit: commit, bin: bin, managers: []string{"m1", "m2", "m3"}, dir: t.TempDir()}
	if commit != releases.Last(t) {
		s.workers = []string{"w1"}
	}
	s.installed = filepath.Join(t.TempDir(), filepath.Base(bin))
	fleet.Output(t, "", nil, "cp", bin, s.installed)

	f, replace := releases.NewFleet(t, s.installed, s.nodes())
	s.replace, f.CLI = replace, bin
	f.Swarm(s.managers, s.workers, "--default-addr-pool", "10.10.0.0/16") // 1.0.0 would give the hosts' subnet to a network
	f.Do("m1", "swarm update --snapshot-interval 10")                     // tests the old build's snapshots, not only its log
	f.Do("m1", "service create --detach --name web --replicas 3 --publish 8080:80 --update-parallelism 2"+
		fleet.QuickUpdates+"skep/whoami")
	f.Running("m1", "web", 3)

	s.ca = testca.Start(f, "m1", 0)
	var vars []string
	if s.since(f, releases.V110) {
		s.data = newStoredData(f)
		vars = s.data.env(f)
	}
	if s.since(f, releases.V120) {
		s.stacks = newStoredStacks(f)
		vars = append(vars, s.stacks.env(f)...)
	}
	populate(f, bin, commit, s.dir, s.ca, vars)
	settle(f, "m1")

	return f, s
}

// remember records what inspect does not show, and deploys the reference application. After the upgrade, check compares
// the records, and checkData uses the volumes and backups.
func (s *oldSwarm) remember(f *fleet.Fleet) (check, checkData func()) {
	checkData = func() {}
	if s.data != nil {
		checkData = s.data.remember(f)
	}

	var checkAccount func()
	if s.since(f, releases.V140) {
		checkAccount = storeAccount(f) // before the grants are recorded
	}

	var checks []func()
	if s.since(f, releases.V100) {
		checks = []func(){rememberAccess(f, s.dir), rememberCertificates(f, s.dir, s.ca), rememberJobs(f)}
		s.ledger = ledger.New(f, "m1", "m2", s.nodes())
		s.ledger.Deploy(f)
		s.ledger.WaitServing(f, s.nodes()...)
	}

	// These come first, since later checks deploy.
	hasRevisions := s.since(f, releases.V140)
	if s.stacks != nil {
		checks = slices.Insert(checks, 0, s.stacks.remember(f, hasRevisions))
	}
	if s.since(f, releases.V130) {
		checks = slices.Insert(checks, 0, rememberDeploys(f, hasRevisions))
	}
	if hasRevisions {
		checks = slices.Insert(checks, 0, rememberStacks(f), rememberStandby(f), rememberRequests(f), checkAccount)
	} else {
		checks = slices.Insert(checks, 0, rememberRevisions(f))
	}

	return func() {
		for _, check := range checks {
			check()
		}
	}, checkData
}

// upgradeOneByOne upgrades each manager, and then changes a service and a stack, with both command lines.
func (s *oldSwarm) upgradeOneByOne(f *fleet.Fleet, format uint32) {
	for i, m := range s.managers {
		written, served := workload.WriteConfigs(f, s.managers), startTraffic(f, s.nodes())
		daemons.WaitNew(f, m, func() { s.replace(m) })
		awaitReady(f, m, len(s.nodes()))
		served("while " + m + " was upgraded")

		f.CLI = s.bin
		f.Do(m, "service update --detach --env-add STEP="+m+" web")
		f.CLI = "skep"
		f.Do(m, fmt.Sprintf("service scale --detach web=%d", 4+i))
		s.deployWithBoth(f, m, s.managers[(i+1)%len(s.managers)])
		settle(f, m) // a host whose daemon is down does not learn which tasks stop

		v := checkWritten(f, s.managers, written())
		if i < len(s.managers)-1 && v.Format() != format {
			f.T.Fatalf("the state is in format %d, which the earlier build does not read", v.Format())
		}
	}
}

// upgradeAtOnce upgrades all managers, and then the workers. Each command line refuses the other's daemon.
func (s *oldSwarm) upgradeAtOnce(f *fleet.Fleet) {
	f.CLI = "skep"
	f.Refused(1, "skep swarm upgrade", "m1", "service ls")

	written, served := workload.WriteConfigs(f, s.managers), startTraffic(f, s.nodes())
	for _, wave := range [][]string{s.managers, s.workers} {
		for _, m := range wave {
			s.replace(m)
		}
		for _, m := range wave {
			awaitUpgraded(f, m)
		}
		awaitReady(f, "m1", len(s.nodes()))
	}
	served("during the upgrade")

	f.Do("m2", "service update --detach --env-add STEP=upgraded --replicas 6 web")
	settle(f, "m2")
	checkWritten(f, s.managers, written())

	old := f.In(f.T)
	old.CLI = s.bin
	if s.since(f, releases.V100) { // the test's builds of earlier releases have no version
		old.Refused(1, "upgrade skep on this computer", "m1", "service ls")
		old.Refused(1, "upgrade skep on this computer", "m1", "access ls")
	}
}

// awaitUpgraded waits until the leader has recorded the current version for the node of a machine.
func awaitUpgraded(f *fleet.Fleet, machine string) {
	f.T.Helper()
	f.Eventually(machine+" has the current version", func() string {
		for _, n := range f.Nodes("m1") {
			if n.Description.Hostname == machine && n.Description.Engine.EngineVersion == version.Read().Version {
				return ""
			}
		}
		return f.Try("m1", "node ls").Out
	})
}

// awaitReady waits until a manager shows n nodes as ready.
func awaitReady(f *fleet.Fleet, manager string, n int) {
	f.T.Helper()
	f.Eventually("all nodes are back", func() string {
		notReady := func(n swarm.Node) bool { return n.Status.State != swarm.NodeStateReady }
		return fleet.Wants(n, len(slices.DeleteFunc(f.Nodes(manager), notReady)), "nodes that are ready")
	})
}

// checkWritten checks that the managers have all configs that were acknowledged, and returns their state.
func checkWritten(f *fleet.Fleet, managers, configs []string) store.View {
	f.T.Helper()
	if len(configs) == 0 {
		f.T.Error("nobody could write")
	}

	v := identicalState(f, managers).View()
	for _, name := range configs {
		if store.Configs.Named(v, name) == nil {
			f.T.Errorf("the config %s was acknowledged and is gone", name)
		}
	}

	return v
}

func isLongRun() bool { return os.Getenv("SKEP_LONG") != "" }

// checkLedger checks that the reference application has all rows, and removes it.
func (s *oldSwarm) checkLedger(f *fleet.Fleet) {
	if isLongRun() {
		s.ledger.LosesNoRequest(f, s.nodes(), func() {
			daemons.Restart(f, "m3", "TERM") // its containers are still those that the release has started
			daemons.Restart(f, "m2", "KILL")
			s.ledger.Deploy(f)
		})
	}

	s.ledger.CheckRows(f)
	s.ledger.CheckVolumeUsers(f, 1)
	f.Do("m1", "service rm ledger_web ledger_worker ledger_db") // their health checks and queries would run to the end
}

// checkUsable changes the stacks and services that only some releases could store, and restores the release's backup.
func (s *oldSwarm) checkUsable(f *fleet.Fleet) {
	if s.since(f, releases.V140) {
		checkRevisionsUsable(f, s.dir)
	}
	if s.since(f, releases.V130) {
		f.Do("m2", "stack resume shop")
		checkSealedVolume(f)
		checkWrittenUploads(f, filepath.Join(s.dir, "blog"))
		checkRollbackWithData(f)
	}
	if s.stacks != nil {
		s.stacks.checkUsable(f, s.ca, s.commit == releases.V120)
	}
	if s.commit[:7] == "0adf334" {
		staysEditable(f)
	}

	if s.data != nil && isLongRun() {
		s.data.restoreOnNewHost(f)
		if s.stacks != nil {
			checkRestoredStacks(f, "new")
		}
	}
}

// staysEditable updates a service that current validation would refuse. Fields that an update does
// not touch remain allowed.
func staysEditable(f *fleet.Fleet) {
	f.T.Helper()
	for _, change := range []string{"scale --detach old=1", "update --detach --label-add a=b old", "update --detach --force old", "update --detach --replicas 0 old", "rollback --detach old"} {
		f.Do("m2", "service "+change)
	}
	f.Refused(1, "cannot be published from the network", "m2", "service update --detach --publish-add 8200:80 old")
}
