package dispatch

import (
	"fmt"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// BenchmarkNextLeader measures the cost of a thousand nodes, at both ends, from the loss of the leader
// until each has a session with the next one and knows its tasks.
func BenchmarkNextLeader(b *testing.B) {
	const nodes = 300
	w := newWorld(b)
	w.network("ingress", true)
	ms := []*Server{w.manager("m1"), w.manager("m2")}
	w.addNode("m1", swarm.NodeRoleManager)
	w.addNode("m2", swarm.NodeRoleManager)
	end := w.lead(ms[0])
	var all []*fakeNode
	for i := range nodes {
		id := fmt.Sprintf("n%04d", i)
		w.addNode(id, swarm.NodeRoleWorker)
		all = append(all, w.node(id, swarm.NodeRoleWorker, "m1:2377", "m2:2377"))
	}
	sent := func(n int) {
		for _, node := range all {
			for node.toldIn() < n {
				runtime.Gosched()
				time.Sleep(time.Millisecond)
			}
		}
	}
	sent(1)
	lost := func() (n int) {
		for _, node := range all {
			n += len(node.losses())
		}
		return n
	}
	before, began, rounds := lost(), cpuTime(b), 0
	b.ResetTimer()
	for b.Loop() {
		end()
		rounds++
		end = w.lead(ms[rounds%2])
		sent(rounds + 1)
	}
	b.ReportMetric((cpuTime(b)-began).Seconds()/float64(b.N), "cpu-s/op")
	b.ReportMetric(float64(lost()-before)/float64(b.N), "lost/op")
	end()
}

func cpuTime(t testing.TB) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		t.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
