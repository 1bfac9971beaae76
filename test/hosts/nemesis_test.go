package hosts

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// nemesis injects faults into a swarm, one host at a time, and checks invariants afterwards.
type nemesis struct {
	f                        *fleet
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
	span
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
func TestNemesis(t *testing.T) { inCloud(t, runNemesis) }

func runNemesis(t *testing.T) {
	length, err := time.ParseDuration(cmp.Or(os.Getenv("SKEP_NEMESIS"), "2m"))
	if err != nil {
		t.Fatalf("SKEP_NEMESIS: %v", err)
	}
	seed := uint64(time.Now().UnixNano())
	if s := os.Getenv("SKEP_SEED"); s != "" {
		if seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatalf("SKEP_SEED: %v", err)
		}
	}
	t.Logf("replay with SKEP_SEED=%d SKEP_NEMESIS=%v", seed, length)

	n := &nemesis{r: rand.New(rand.NewPCG(seed, 0)), managers: []string{"m1", "m2", "m3"}, workers: []string{"w1", "w2"}}
	n.nodes = slices.Concat(n.managers, n.workers)
	machines := n.nodes
	if n.faults = faults; os.Getenv("SKEP_NEMESIS") != "" {
		n.faults, machines = slices.Concat(faults, slowFaults), append(slices.Clone(n.nodes), spare)
	}
	n.f = newCloudFleet(t, append(disksAndClocks(t), machines...)...)
	if len(machines) > len(n.nodes) {
		powerOff(n, spare)
	}
	n.late = watchStalls()
	t.Cleanup(n.late.end)
	n.f.swarm(n.managers, n.workers)
	l := n.f.newLedger("m1", "w1", n.nodes) // on a worker, because a manager's disk may return to an earlier state
	n.measureBaseline()
	l.deploy(n.f)
	l.waitServing(n.f, n.nodes...)
	n.f.do("m1", "service create --detach --name web --replicas 5 --network inner --publish 8080:80 --restart-delay 0s skep/whoami")
	n.waitConverged()

	n.web = n.logTasks("web")
	t.Cleanup(n.web.end)
	written, asked := n.f.writes(n.managers), n.f.askMesh(n.nodes, n.f.ip, "mesh")
	t.Cleanup(func() { written(); asked() })
	rows := l.write(n.f, n.nodes...)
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

	n.report("web", answers)
	n.report("ledger", rowAnswers)
	n.checkWrites(names)
	n.waitConverged()
	l.checkRows(n.f)
	n.f.checkRestore(n.managers[1])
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
	s := pastFault{what: x.name + " " + host, host: host, span: span{from: time.Now()}}
	if host == leader {
		s.what += ", the leader,"
	}
	n.f.t.Logf("%s %s", s.from.Format(clock), s.what)
	x.inject(n, host)
	n.churn(host)
	time.Sleep(x.least + time.Duration(n.r.Int64N(int64(x.most-x.least))))
	x.repair(n, host)
	s.lifted = time.Now()
	n.waitConverged()
	s.until = time.Now().Add(allowance + n.late.worst(s.from, time.Now()))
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
	n.f.try(via, fmt.Sprintf("service create --detach --name extra-%d --replicas 2 --network inner --publish 80 skep/whoami", n.extras))
	if n.extras > 1 {
		n.f.try(via, fmt.Sprintf("service rm extra-%d", n.extras-2))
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
	n.f.t.Helper()
	n.f.eventually(line, func() string {
		r := n.f.try(n.via(broken), line)
		out = strings.TrimSpace(r.out)
		if r.exit == 0 || strings.Contains(r.err, "not found") { // an earlier attempt succeeded, but its response was lost
			return ""
		}
		return r.err
	})
	return out
}

func (n *nemesis) any() string    { return n.nodes[n.r.IntN(len(n.nodes))] }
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
	n.f.t.Helper()
	n.f.eventually("there is a leader", func() string {
		var nodes []swarm.Node
		if err := n.f.call(n.managers[0], "GET", "/nodes", nil, &nodes); err != nil {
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

// writes creates configs through every manager until the returned function is
// called, which returns the names of those that were acknowledged.
func (f *fleet) writes(managers []string) func() []string {
	var mu sync.Mutex
	var names []string
	var done sync.WaitGroup
	stop, began := make(chan struct{}), time.Now().UnixNano() // keeps names unique across calls
	for _, m := range managers {
		done.Go(func() {
			tick := time.NewTicker(2 * pollEvery)
			defer tick.Stop()
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				case <-tick.C:
				}
				spec := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: fmt.Sprintf("%s-%d-%d", m, began, i)}, Data: []byte("kept")}
				if f.call(m, "POST", "/configs/create", spec, nil) == nil {
					mu.Lock()
					names = append(names, spec.Name)
					mu.Unlock()
				}
			}
		})
	}
	return sync.OnceValue(func() []string { close(stop); done.Wait(); return names })
}
