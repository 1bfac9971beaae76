//go:build root

package availability

import (
	"context"
	"net/http"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/smalldisk"
	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// maxOutage is the time after a fault in which writes must work again. That needs a machine without other tests.
const maxOutage = 45*time.Second + ttl

func long() bool { return os.Getenv("SKEP_LONG") != "" }

// TestAvailability runs its subtests on one swarm. Each can also run alone, as in -run TestAvailability/freeze.
// Without SKEP_LONG, it ends after one failover.
func TestAvailability(t *testing.T) {
	fleet.ParallelLong(t)
	cloud.Run(t, func(t *testing.T) {
		s := startSite(t)
		s.step("isolation", hidesMembers)
		if !long() {
			s.failOver()
			return
		}
		s.step("reboot", rebootsWithoutLoss)
		s.loseServers(2)
		s.step("alerts", sendsAlerts)
		s.step("dropped-table", restoresTable)
		s.step("new-address", reachesNewAddress)
		s.step("update", updatesOneAtATime)
		s.step("stalled-disk", leavesStalledDisk)
		s.step("stopped-primary", leavesStoppedPrimary)
		s.step("replaced-server", replacesServer)
		s.step("all-servers-lost", restoresCluster)
	})
}

// TestMoreLostServers runs the rounds of TestAvailability on six more swarms, which makes twenty rounds. The swarms
// run side by side if slots are free. Each needs a core for half an hour: -run 'TestMoreLostServers/[ab]' selects two.
func TestMoreLostServers(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
		t.Run(name, func(t *testing.T) {
			fleet.Parallel(t)
			cloud.Run(t, func(t *testing.T) { startSite(t).loseServers(3) })
		})
	}
}

// failOver cuts the power of the primary's node for good. Writes must work again, and no acknowledged row may be lost.
func (s *site) failOver() {
	defer s.logFailure()
	writer, node := s.startWriter(), s.awaitMembers().Node
	began := time.Now()
	smalldisk.CutPower(s.Fleet, node)
	s.nodes = s.others(node)
	s.awaitRemoval(node)
	s.T.Logf("all writes work after %v", s.awaitSuccess(writer).Sub(began).Round(time.Second))
	s.checkRows()
}

// loseServers runs rounds of each fault on each node. SKEP_ROUNDS overrides their number.
func (s *site) loseServers(rounds int) {
	if n, err := strconv.Atoi(os.Getenv("SKEP_ROUNDS")); err == nil {
		rounds = n
	}
	for range rounds {
		for _, x := range faults {
			s.step(x.name, x.hitEachNode)
		}
	}
}

// fault is one way to lose a server.
type fault struct {
	name           string
	inject, repair func(f *fleet.Fleet, node string)
}

var faults = []fault{
	{"power", smalldisk.CutPower, func(f *fleet.Fleet, node string) { f.Skep("machine", "start", node) }},
	{
		"partition",
		func(f *fleet.Fleet, node string) { f.Skep("machine", "partition", node) },
		func(f *fleet.Fleet, _ string) { f.Skep("machine", "heal") },
	},
	{
		"freeze",
		func(f *fleet.Fleet, node string) { f.SetFrozen(node, true) },
		func(f *fleet.Fleet, node string) { f.SetFrozen(node, false) },
	},
}

// hitEachNode causes the fault on each node in turn, beginning with that of the primary.
func (x fault) hitEachNode(s *site) {
	writer := s.startWriter()
	// This client ignores DNS, and so also writes to a primary that is cut off or has just been thawed.
	addrs := []string{s.IP(s.nodes[0]), s.IP(s.nodes[1]), s.IP(s.nodes[2])}
	s.startClient(func() []string { return addrs }, s.rows.write)
	primary := s.awaitMembers().Node
	first := slices.Index(s.nodes, primary)
	for _, node := range slices.Concat(s.nodes[first:], s.nodes[:first]) {
		leader, began := s.Leader(node), time.Now()
		s.lost.Store(s.IP(node))
		x.inject(s.Fleet, node)
		s.awaitRemoval(node)
		outage := max(0, s.awaitSuccess(writer).Sub(began)).Round(100 * time.Millisecond)
		s.T.Logf("%s %s of %s (primary on %s, leader %s): all writes work after %v",
			began.Format(workload.TimeFormat), x.name, node, primary, leader, outage)
		if outage > maxOutage {
			s.T.Errorf("that is more than %v", maxOutage)
			for _, service := range []string{"pg_db", "pg_etcd", "pg_proxy"} {
				r := s.Try(s.others(node)[0], "service logs -t --since "+began.Format(time.RFC3339)+" "+service)
				s.T.Log(r.Out, r.Err)
			}
		}
		s.lost.Store("")
		x.repair(s.Fleet, node)
		s.Prints(node, "node inspect --format {{.Status.State}} "+node, "ready")
		primary = s.awaitMembers().Node
		s.Running(s.nodes[0], "shop_web", 3)
	}
}

// awaitRemoval waits until the other nodes count a node as down, and DNS lacks it.
func (s *site) awaitRemoval(node string) {
	lookup, addr := s.resolve(shopName), s.IP(node)
	s.Eventually(node+" leaves DNS", func() string {
		if slices.Contains(lookup(), addr) {
			return "it has a record"
		}
		return ""
	})
	s.Prints(s.others(node)[0], "node inspect --format {{.Status.State}} "+node, "down")
}

func (s *site) others(node string) []string {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n string) bool { return n == node })
}

func rebootsWithoutLoss(s *site) {
	s.Running(s.nodes[0], "shop_static", 2)
	writer := s.startWriter()
	visitor := s.startClient(s.resolve(staticName), func(ctx context.Context, addr string) error {
		return call(ctx, http.MethodGet, addr, "http://"+staticName)
	})
	before := s.Running(s.nodes[0], "pg_db", 3)
	s.shell("skep node reboot --all --settle 1s")
	s.awaitSuccess(writer)
	s.checkNoFailure(visitor)
	s.T.Logf("the stateless site got %d requests, and writes paused for up to %v", len(visitor.requests), writer.longestPause())
	s.checkRestarted("pg_db", before)
}

// checkNoFailure stops a client, and checks that all its requests succeeded.
func (s *site) checkNoFailure(c *client) {
	c.stop()
	for _, r := range c.requests {
		if r.err != nil {
			s.T.Errorf("%s: %v", r.sent.Format(workload.TimeFormat), r.err)
		}
	}
}

// checkRestarted checks that each member has a new task on the same node.
func (s *site) checkRestarted(service string, before []fleet.Task) {
	for i, now := range s.Running(s.nodes[0], service, 3) {
		if now.ID == before[i].ID || now.Node != before[i].Node {
			s.T.Errorf("%+v is now %+v", before[i], now)
		}
	}
}

func leavesStalledDisk(s *site) {
	writer, node := s.startWriter(), s.awaitMembers().Node
	disk, began := s.DataRoot(node), time.Now()
	s.Inside(node, "mountpoint "+disk+" && fsfreeze --freeze "+disk)
	defer s.Inside(node, "fsfreeze --unfreeze "+disk)
	s.T.Logf("all writes work after %v", s.awaitSuccess(writer).Sub(began).Round(time.Second))
}

func leavesStoppedPrimary(s *site) {
	before := s.awaitMembers()
	s.Do(before.Node, "exec "+s.Container(before), "sh", "-c", "kill -STOP $(head -1 /data/postgres/postmaster.pid)")
	s.Eventually("the task is replaced", func() string {
		if slices.ContainsFunc(s.Tasks(s.nodes[0], "pg_db"), func(t fleet.Task) bool { return t.ID == before.ID && t.State == "Running" }) {
			return "it runs"
		}
		return ""
	})
}
