//go:build root

package nodes

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestNodeFailures covers a daemon restart, a one-way partition and a worker's power cut.
func TestNodeFailures(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "manager1", "worker1", "worker2")
	f.Swarm([]string{"manager1"}, []string{"worker1", "worker2"})
	f.Do("manager1", "service create --detach --name web --replicas 6 --publish 8080:80 skep/whoami")
	f.Running("manager1", "web", 6)

	t.Run("daemon", func(t *testing.T) { daemonRestarts(f.In(t)) })
	t.Run("one way", func(t *testing.T) { oneWayPartition(f.In(t)) })
	t.Run("worker", func(t *testing.T) { workerLost(f.In(t)) })
	t.Run("rebalance", func(t *testing.T) { rebalanced(f.In(t)) })
	t.Run("reboot", func(t *testing.T) { rebooted(f.In(t)) })
}

// daemonRestarts kills the daemons of a worker and a manager. Their tasks must keep running.
func daemonRestarts(f *fleet.Fleet) {
	before := f.Running("manager1", "web", 6)
	for _, m := range []string{"worker1", "manager1"} {
		pids := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", m, "pgrep -x whoami | sort").Out
		daemons.Restart(f, m, "KILL")
		await.Nodes(f, "manager1", "manager1 Ready Leader", "worker1 Ready", "worker2 Ready")
		after := f.Running("manager1", "web", 6)
		if fmt.Sprint(ids(before)) != fmt.Sprint(ids(after)) {
			f.T.Errorf("after %s's daemon restarted the tasks are\n%v\nthey were\n%v", m, after, before)
		}
		if now := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", m, "pgrep -x whoami | sort").Out; now != pids {
			f.T.Errorf("%s: processes were %q and are %q", m, pids, now)
		}
	}
}

func ids(ts []fleet.Task) map[string]string {
	m := map[string]string{}
	for _, x := range ts {
		m[x.ID] = x.Node
	}
	return m
}

// containerNames returns the names of the containers that run on the machines, one on each line.
func containerNames(f *fleet.Fleet, machines ...string) (names string) {
	f.T.Helper()
	for _, m := range machines {
		var containers []struct{ Names []string }
		if err := f.Call(m, "GET", "/containers/json", nil, &containers); err != nil {
			f.T.Fatal(err)
		}
		for _, c := range containers {
			names += c.Names[0] + "\n"
		}
	}
	return names
}

// oneWayPartition drops a worker's packets to its manager, then those in the other direction. The fenced task,
// which ignores TERM, ends before its successor starts, while the worker's other tasks keep running.
// Once the link is restored, no task runs twice.
func oneWayPartition(f *fleet.Fleet) {
	shared := f.T.TempDir()
	f.Load("busybox", "worker1", "worker2")
	f.Do("manager1", "service create --detach --name once --label skep.fence=2s --constraint node.role==worker --stop-grace-period 1h",
		"--mount", "type=bind,dst=/shared,src="+shared, "--no-resolve-image", "busybox", "sh", "-c",
		`trap "" TERM; until [ -e /shared/end ]; do echo $HOSTNAME >>/shared/log; sleep 0.2; done`)
	all := func() string {
		return containerNames(f, "worker1", "worker2", "manager1")
	}
	for _, deaf := range []bool{false, true} {
		w := f.Running("manager1", "once", 1)[0].Node
		at, lost := w, f.IP("manager1")
		if deaf {
			at, lost = "manager1", f.IP(w)
		}
		web := strings.Count(containerNames(f, w), "web.")
		f.Inside(at, "ip route add blackhole "+lost)
		f.Eventually("the fenced task runs on the other worker alone", func() string {
			now := containerNames(f, w)
			if strings.Contains(now, "once.") || strings.Count(now, "web.") != web {
				return now
			}
			if ts := f.Tasks("manager1", "once", "desired-state=running"); len(ts) != 1 || ts[0].Node == w || !strings.HasPrefix(ts[0].State, "Running") {
				return fmt.Sprint(ts)
			}
			return ""
		})
		f.Inside(at, "ip route del blackhole "+lost)
		f.Eventually("nothing runs twice", func() string {
			if now := all(); strings.Count(now, "web.") != 6 || strings.Count(now, "once.") != 1 {
				return now
			}
			return ""
		})
	}
	log, err := os.ReadFile(shared + "/log")
	if turns := slices.Compact(strings.Fields(string(log))); len(turns) < 2 || len(turns) != len(slices.Compact(slices.Sorted(slices.Values(turns)))) {
		f.T.Errorf("the fenced tasks did not write one after the other: %v, %v", turns, err)
	}
	f.Do("manager1", "service rm once")
	fleet.WriteFile(f.T, shared+"/end", "")
	f.Eventually("the last one has ended", func() string { return fleet.Wants(0, strings.Count(all(), "once."), "containers") })
}

// workerLost cuts a worker's power and brings it back.
func workerLost(f *fleet.Fleet) {
	f.Skep("machine", "kill", "worker2")
	f.Eventually("its tasks run elsewhere", func() string {
		up := 0
		for _, x := range f.Tasks("manager1", "web", "desired-state=running") {
			if x.Node != "worker2" && strings.HasPrefix(x.State, "Running") {
				up++
			}
		}
		if up == 6 {
			return ""
		}
		return fmt.Sprint(f.Tasks("manager1", "web"))
	})
	f.Skep("machine", "start", "worker2")
	await.Nodes(f, "manager1", "manager1 Ready Leader", "worker1 Ready", "worker2 Ready")
	if n := fleet.PerNode(f.Running("manager1", "web", 6))["worker2"]; n != 0 {
		f.T.Errorf("%d tasks were moved back by themselves", n)
	}
	f.Eventually("no old container runs on it", func() string { return containerNames(f, "worker2") })
	f.Eventually("it serves the published port", func() string { // a node is ready before it has its assignments
		if _, err := webclient.Ask(f, "tcp", "worker2", 8080); err != nil {
			return err.Error()
		}
		return ""
	})
}

// rebalanced rebalances tasks onto the worker that was lost. No request may fail.
func rebalanced(f *fleet.Fleet) {
	f.Refused(1, "skep.rebalance", "manager1", "service update --detach --label-add skep.rebalance=all web")
	l := load8080(f, "manager1", "worker1", "worker2")
	defer l.End()
	f.Do("manager1", "service update --detach --label-add skep.rebalance=1 --update-order start-first web")
	f.Eventually("each node has two tasks", func() string {
		n := fleet.PerNode(f.Running("manager1", "web", 6))
		if n["manager1"] == 2 && n["worker1"] == 2 && n["worker2"] == 2 {
			return ""
		}
		return fmt.Sprint(n)
	})
	f.Do("manager1", "service update --detach --label-rm skep.rebalance --update-order stop-first web")
	l.End()
	if l.Lost > 0 || l.Asked < 100 {
		f.T.Errorf("%d of %d requests were lost; the last: %v", l.Lost, l.Asked, l.Last)
	}
}

// rebooted has the swarm reboot a worker. No request to the other nodes may fail.
func rebooted(f *fleet.Fleet) {
	f.Inside("worker1", "touch /run/before-reboot")
	l := load8080(f, "manager1", "worker2")
	defer l.End()
	f.Do("manager1", "node reboot --settle 1s worker1")
	if l.End(); l.Lost > 0 {
		f.T.Errorf("%d of %d requests were lost; the last: %v", l.Lost, l.Asked, l.Last)
	}
	f.Inside("worker1", "test ! -e /run/before-reboot")
	f.Running("manager1", "web", 6)
}

// load8080 starts a client that opens a new connection for each request.
func load8080(f *fleet.Fleet, machines ...string) *workload.Counter {
	var addrs []string
	for _, m := range machines {
		addrs = append(addrs, f.IP(m))
	}
	return workload.Repeat(addrs, func(addr string) error {
		_, err := webclient.AskWithin(webclient.GaveUp, "tcp", addr, 8080)
		return err
	})
}
