package replicas

import (
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestHugeServiceDoesNotStarveOthers checks that a pass creates or removes a limited number of tasks for
// one service. The rest follows later, and a small service does not wait.
func TestHugeServiceDoesNotStarveOthers(t *testing.T) {
	const n = 2*maxPerPass + 500
	g := newStage(t, replicas(n), "n1")
	small := replicas(1)
	small.Name = "zz"
	g.apply(store.Services.Create(&cluster.Service{ID: "zz", Spec: &small}))
	c := *g.s.View().Service("zz")
	c.Allocated = c.SpecVersion
	g.apply(store.Services.Update(&c))

	count := func(service string) (wanted int) {
		for _, task := range g.s.View().TasksOf(service) {
			if task.Desired <= cluster.StateRunning {
				wanted++
			}
		}
		return wanted
	}
	g.part()
	if count("web") != maxPerPass || count("zz") != 1 {
		t.Errorf("after one pass %d and %d; want %d and 1", count("web"), count("zz"), maxPerPass)
	}
	g.part()
	g.part()
	if count("web") != n {
		t.Errorf("after three passes %d of %d", count("web"), n)
	}
	g.update(func(s *swarm.ServiceSpec) { s.Mode = replicas(1).Mode })
	g.allocate()
	g.part()
	if count("web") != n-maxPerPass {
		t.Errorf("after one pass %d are left; want %d", count("web"), n-maxPerPass)
	}
	g.part()
	g.part()
	if count("web") != 1 {
		t.Errorf("%d are left of a service of one", count("web"))
	}
}

// BenchmarkScaleToOne measures the cost of each task when a large service is scaled down. It must be about
// the same for all sizes.
func BenchmarkScaleToOne(b *testing.B) {
	for _, n := range []uint64{1_000, 10_000, 40_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			g := newStage(b, replicas(n), "n1", "n2")
			for range n/maxPerPass + 1 {
				g.part()
			}
			g.update(func(s *swarm.ServiceSpec) { s.Mode = replicas(1).Mode })
			g.allocate()
			for b.Loop() {
				Plan(g.now, g.s.View(), nil)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(n), "ns/task")
		})
	}
}
