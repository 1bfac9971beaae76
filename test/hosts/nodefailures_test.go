package hosts

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"
)

// TestNodeFailures covers a daemon restart, a one-way partition and a worker's power cut.
func TestNodeFailures(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "manager1", "worker1", "worker2")
	f.swarm([]string{"manager1"}, []string{"worker1", "worker2"})
	f.do("manager1", "service create --detach --name web --replicas 6 --publish 8080:80 skep/whoami")
	f.running("manager1", "web", 6)

	t.Run("daemon", func(t *testing.T) { daemonRestarts(f.in(t)) })
	t.Run("one way", func(t *testing.T) { oneWayPartition(f.in(t)) })
	t.Run("worker", func(t *testing.T) { workerLost(f.in(t)) })
	t.Run("rebalance", func(t *testing.T) { rebalanced(f.in(t)) })
}

// daemonRestarts kills the daemons of a worker and a manager. Their tasks must keep running.
func daemonRestarts(f *fleet) {
	before := f.running("manager1", "web", 6)
	for _, m := range []string{"worker1", "manager1"} {
		pids := f.exec(nil, skepBin(), "machine", "ssh", m, "pgrep -x whoami | sort").out
		f.exec(nil, skepBin(), "machine", "ssh", m, "kill -9 $(cat /run/skep.pid)")
		f.eventually(m+"'s daemon is back and its node ready", func() string {
			ls := f.try("manager1", "node ls", "--format", "{{.Hostname}} {{.Status}}")
			if ps := f.try(m, "ps -q"); ps.exit == 0 && strings.Count(ls.out, "Ready") == 3 {
				return ""
			}
			return "nodes: " + ls.out + ls.err
		})
		after := f.running("manager1", "web", 6)
		if fmt.Sprint(ids(before)) != fmt.Sprint(ids(after)) {
			f.t.Errorf("after %s's daemon restarted the tasks are\n%v\nthey were\n%v", m, after, before)
		}
		if now := f.exec(nil, skepBin(), "machine", "ssh", m, "pgrep -x whoami | sort").out; now != pids {
			f.t.Errorf("%s: processes were %q and are %q", m, pids, now)
		}
	}
}

func ids(ts []task) map[string]string {
	m := map[string]string{}
	for _, x := range ts {
		m[x.id] = x.node
	}
	return m
}

// oneWayPartition drops a worker's packets to its manager, then those in the other direction. The fenced task
// stops on that worker while its other tasks keep running. Once the link is restored, no task runs twice.
func oneWayPartition(f *fleet) {
	f.do("manager1", "service create --detach --name once --label skep.fence=2s --constraint node.role==worker skep/whoami")
	all := func() string {
		return f.do("worker1", "ps --format {{.Names}}") + "\n" + f.do("worker2", "ps --format {{.Names}}") + "\n" + f.do("manager1", "ps --format {{.Names}}")
	}
	for _, deaf := range []bool{false, true} {
		w := f.running("manager1", "once", 1)[0].node
		at, lost := w, f.ip("manager1")
		if deaf {
			at, lost = "manager1", f.ip(w)
		}
		web := strings.Count(f.do(w, "ps --format {{.Names}}"), "web.")
		f.inside(at, "ip route add blackhole "+lost)
		f.eventually("the fenced task runs on the other worker alone", func() string {
			now := f.do(w, "ps --format {{.Names}}")
			if strings.Contains(now, "once.") || strings.Count(now, "web.") != web {
				return now
			}
			if ts := f.tasks("manager1", "once", "desired-state=running"); len(ts) != 1 || ts[0].node == w || !strings.HasPrefix(ts[0].state, "Running") {
				return fmt.Sprint(ts)
			}
			return ""
		})
		f.inside(at, "ip route del blackhole "+lost)
		f.eventually("nothing runs twice", func() string {
			if now := all(); strings.Count(now, "web.") != 6 || strings.Count(now, "once.") != 1 {
				return now
			}
			return ""
		})
	}
	f.do("manager1", "service rm once")
}

// workerLost cuts a worker's power and brings it back.
func workerLost(f *fleet) {
	f.skep("machine", "kill", "worker2")
	f.eventually("its tasks run elsewhere", func() string {
		up := 0
		for _, x := range f.tasks("manager1", "web", "desired-state=running") {
			if x.node != "worker2" && strings.HasPrefix(x.state, "Running") {
				up++
			}
		}
		if up == 6 {
			return ""
		}
		return f.do("manager1", "service ps web") + f.do("manager1", "node ls")
	})
	f.skep("machine", "start", "worker2")
	f.eventually("it comes back as a ready node", func() string {
		ls := f.do("manager1", "node ls", "--format", "{{.Hostname}} {{.Status}}")
		if strings.Contains(ls, "worker2 Ready") {
			return ""
		}
		return ls
	})
	if n := perNode(f.running("manager1", "web", 6))["worker2"]; n != 0 {
		f.t.Errorf("%d tasks were moved back by themselves", n)
	}
	f.eventually("no old container runs on it", func() string { return f.do("worker2", "ps -q") })
	f.eventually("it serves the published port", func() string { // a node is ready before it has its assignments
		if _, err := f.ask("tcp", "worker2", 8080); err != nil {
			return err.Error()
		}
		return ""
	})
}

// rebalanced rebalances tasks onto the worker that was lost. No request may fail.
func rebalanced(f *fleet) {
	f.refused(1, "skep.rebalance", "manager1", "service update --detach --label-add skep.rebalance=all web")
	l := f.load8080("manager1", "worker1", "worker2")
	defer l.end()
	f.do("manager1", "service update --detach --label-add skep.rebalance=1 --update-order start-first web")
	f.eventually("each node has two tasks", func() string {
		n := perNode(f.running("manager1", "web", 6))
		if n["manager1"] == 2 && n["worker1"] == 2 && n["worker2"] == 2 {
			return ""
		}
		return fmt.Sprint(n)
	})
	f.do("manager1", "service update --detach --label-rm skep.rebalance --update-order stop-first web")
	l.end()
	if l.lost > 0 || l.asked < 100 {
		f.t.Errorf("%d of %d requests were lost; the last: %v", l.lost, l.asked, l.last)
	}
}

// updateState waits until a service's update has the given state.
func (f *fleet) updateState(service, want string) {
	f.t.Helper()
	f.eventually("the update is "+want, func() string {
		s := strings.TrimSpace(f.try("manager1", "service inspect --format {{if.UpdateStatus}}{{.UpdateStatus.State}}{{end}} "+service).out)
		if s == want {
			return ""
		}
		return "it is " + s
	})
}

// load is a client that sends requests to port 8080 of several machines in turn.
type load struct {
	end         func()
	asked, lost int
	last        error
	took, most  time.Duration // total and maximum latency
}

// load8080 starts a client that opens a new connection for each request.
func (f *fleet) load8080(machines ...string) *load {
	var addrs []string
	for _, m := range machines {
		addrs = append(addrs, f.ip(m))
	}
	return ask8080(addrs, func(addr string) error { _, err := askWithin(gaveUp, "tcp", addr, 8080); return err })
}

// ask8080 calls ask for each address in turn. The counters may be read after end returns.
func ask8080(addrs []string, ask func(addr string) error) *load {
	stop, done := make(chan struct{}), make(chan struct{})
	l := &load{end: sync.OnceFunc(func() { close(stop); <-done })}
	go func() {
		defer close(done)
		tick := time.NewTicker(2 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-stop:
				return
			case <-tick.C:
			}
			l.asked++
			began := time.Now()
			if err := ask(addrs[l.asked%len(addrs)]); err != nil {
				l.lost++
				l.last = fmt.Errorf("%s: %w", time.Now().Format("15:04:05.000"), err)
			}
			l.took += time.Since(began)
			l.most = max(l.most, time.Since(began))
		}
	}()
	return l
}
