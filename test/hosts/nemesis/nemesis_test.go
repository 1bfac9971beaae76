//go:build root

package nemesis

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/ledger"
	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// nemesis injects faults into a swarm, one host at a time, and checks invariants afterwards.
type nemesis struct {
	f                        *fleet.Fleet
	r                        *rand.Rand
	managers, workers, nodes []string
	before                   map[string]resourceUsage // each host's usage before there were services
	faults                   []fault
	late                     *stallMonitor
	web                      *taskLog
	past                     []pastFault
	extras                   int // services created during faults
}

// pastFault is a fault that was injected. Its span ends when the swarm has recovered.
type pastFault struct {
	workload.Span
	what, host string
	lifted     time.Time
}

// TestNemesis injects one fault after another while clients write configs and send requests through the
// routing mesh, also to the reference application. A quorum of managers is always available. Afterwards every
// acknowledged write and row must exist, all tasks must be in their desired state, nothing may be allocated twice or
// left behind, and the daemons must not have leaked resources.
// Requests may fail only between the start of a fault and the swarm's recovery.
//
// SKEP_NEMESIS sets the duration (default 2m). SKEP_SEED replays a run.
func TestNemesis(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Alone(t)
	cloud.Run(t, runNemesis)
}

func runNemesis(t *testing.T) {
	length, err := time.ParseDuration(cmp.Or(os.Getenv("SKEP_NEMESIS"), "2m"))
	if err != nil {
		t.Fatalf("SKEP_NEMESIS: %v", err)
	}
	seed := testenv.Seed(t)

	n := &nemesis{r: rand.New(rand.NewPCG(seed, 0)), managers: []string{"m1", "m2", "m3"}, workers: []string{"w1", "w2"}}
	n.nodes = slices.Concat(n.managers, n.workers)
	machines := n.nodes
	if n.faults = faults; os.Getenv("SKEP_NEMESIS") != "" {
		n.faults, machines = slices.Concat(faults, slowFaults), append(slices.Clone(n.nodes), spare)
	}
	n.f = cloud.NewFleet(t, append(disksAndClocks(t), machines...)...)
	if len(machines) > len(n.nodes) {
		powerOff(n, spare)
	}
	n.late = watchStalls()
	t.Cleanup(n.late.end)
	n.f.Swarm(n.managers, n.workers)
	l := ledger.New(n.f, "m1", "w1", n.nodes) // on a worker, because a manager's disk may return to an earlier state
	n.measureBaseline()
	l.Deploy(n.f)
	l.WaitServing(n.f, n.nodes...)
	n.f.Do("m1", "service create --detach --name web --replicas 5 --network inner --publish 8080:80 --restart-delay 0s skep/whoami")
	n.waitConverged()

	n.web = n.logTasks("web")
	t.Cleanup(n.web.end)
	written, asked := workload.WriteConfigs(n.f, n.managers), workload.AskMesh(n.f, n.nodes, n.f.IP, "mesh")
	t.Cleanup(func() { written(); asked() })
	rows := l.Write(n.f, n.nodes...)
	n.calm()
	var round []int
	for begin := time.Now(); n.moreFaults(time.Since(begin), length); round = round[1:] {
		if len(round) == 0 {
			round = n.r.Perm(len(n.faults)) // every fault runs once before any repeats
		}
		n.runFault(n.faults[round[0]])
	}
	names, answers, rowAnswers := written(), asked(), rows()
	n.web.end()

	if lost := append(n.report("web", answers), n.report("ledger", rowAnswers)...); len(lost) > 0 {
		t.Fatalf("requests were lost while nothing was broken:\n%s", strings.Join(lost, "\n"))
	}
	n.checkWrites(names)
	n.waitConverged()
	for _, m := range n.nodes { // checkWrites has cut hosts off, and gossip may find them later than the leader does
		await.Warning(n.f, m, false, "sends them no connections")
	}
	l.CheckRows(n.f)
	backups.CheckSwarmRestore(n.f, n.managers[1])
	n.checkNoLeaks(len(names))
	n.checkTeardown()
}

// moreFaults reports whether to inject another fault. On a busy machine the test runs up to twice
// as long, so that each fault runs once.
func (n *nemesis) moreFaults(since, length time.Duration) bool {
	return since < length || since < 2*length && len(n.past) < len(n.faults)
}

// runFault breaks and repairs one host, and waits until the swarm has recovered.
func (n *nemesis) runFault(x fault) {
	host, leader := x.target(n), n.leader()
	s := pastFault{what: x.name + " " + host, host: host, Span: workload.Span{From: time.Now()}}
	if host == leader {
		s.what += ", the leader,"
	}
	n.f.T.Logf("%s %s", s.From.Format(workload.TimeFormat), s.what)
	x.inject(n, host)
	n.churn(host)
	time.Sleep(x.least + time.Duration(n.r.Int64N(int64(x.most-x.least))))
	x.repair(n, host)
	s.lifted = time.Now()
	n.waitConverged()
	s.Until = time.Now().Add(allowance + n.late.worst(s.From, time.Now()))
	n.past = append(n.past, s)
	n.calm()
}

// allowance is the time for the last node to learn that the swarm has recovered.
const allowance = 2 * time.Second

// calm waits for a period in which no request may fail.
func (n *nemesis) calm() { time.Sleep(2*allowance + time.Second) }

// churn allocates and releases ports, addresses and tasks during a fault. Its commands may fail,
// because the broken host may be the leader.
func (n *nemesis) churn(broken string) {
	via := n.via(broken)
	n.f.Try(via, fmt.Sprintf("service create --detach --name extra-%d --replicas 2 --network inner --publish 80 skep/whoami", n.extras))
	if n.extras > 1 {
		n.f.Try(via, fmt.Sprintf("service rm extra-%d", n.extras-2))
	}
	n.extras++
}

// via returns a manager that is not broken.
func (n *nemesis) via(broken string) string {
	if n.managers[0] == broken {
		return n.managers[1]
	}
	return n.managers[0]
}

// retry runs a command until it succeeds, because the leader may just have been lost.
func (n *nemesis) retry(broken, line string) (out string) {
	n.f.T.Helper()
	n.f.Eventually(line, func() string {
		r := n.f.Try(n.via(broken), line)
		out = strings.TrimSpace(r.Out)
		if r.Exit == 0 || strings.Contains(r.Err, "not found") { // an earlier attempt succeeded, but its response was lost
			return ""
		}
		return r.Err
	})
	return out
}

func (n *nemesis) any() string { return n.nodes[n.r.IntN(len(n.nodes))] }

func (n *nemesis) worker() string { return n.workers[n.r.IntN(len(n.workers))] }

// manager returns the leader half of the time, and otherwise a random manager.
func (n *nemesis) manager() string {
	m, lead := n.managers[n.r.IntN(len(n.managers))], n.r.IntN(2) == 0
	if lead {
		return n.leader()
	}
	return m
}

func (n *nemesis) leader() (name string) {
	n.f.T.Helper()
	n.f.Eventually("there is a leader", func() string {
		var nodes []swarm.Node
		if err := n.f.Call(n.managers[0], "GET", "/nodes", nil, &nodes); err != nil {
			return err.Error()
		}
		for _, x := range nodes {
			if x.ManagerStatus != nil && x.ManagerStatus.Leader {
				name = x.Description.Hostname
				return ""
			}
		}
		return "there is none"
	})
	return name
}
