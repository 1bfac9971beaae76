package replicas

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

func stopsWithin(d time.Duration) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{StopGracePeriod: &d} }
}

func (g *stage) scale(n uint64) {
	g.update(func(s *swarm.ServiceSpec) { s.Mode = replicas(n).Mode })
	g.allocate()
	g.pass()
}

// startsAfter checks how long a new task waits for an old one that does not stop.
func (g *stage) startsAfter(id string, d time.Duration) {
	g.t.Helper()
	for _, step := range []struct {
		wait time.Duration
		want cluster.State
	}{{d - time.Second, cluster.StateReady}, {time.Second, cluster.StateRunning}} {
		g.now = g.now.Add(step.wait)
		g.pass()
		if got := g.s.View().Task(id).Desired; got != step.want {
			g.t.Fatalf("task %s is wanted %s, want %s\n%s", id, got, step.want, g)
		}
	}
}

func TestAReplacementWaitsForTheStopGracePeriod(t *testing.T) {
	hour := stopsWithin(time.Hour)
	running := func(t *testing.T, spec swarm.ServiceSpec) *stage {
		g := newStage(t, spec, "a", "b")
		g.pass()
		for _, task := range g.s.View().Tasks() {
			g.run(task.ID, "a")
		}
		return g
	}
	t.Run("replaced", func(t *testing.T) {
		g := running(t, replicas(1, hour))
		g.node("a", drain)
		g.pass()
		g.startsAfter("t0002", 61*time.Minute)
	})
	t.Run("the period was updated", func(t *testing.T) {
		g := running(t, replicas(1, hour))
		g.update(stopsWithin(time.Minute))
		g.allocate()
		g.node("a", drain)
		g.pass()
		g.startsAfter("t0002", 2*time.Minute)
	})
	t.Run("the only replica returns", func(t *testing.T) {
		g := running(t, replicas(2, hour))
		g.scale(0)
		g.end("t0001", cluster.StateShutdown)
		g.scale(1)
		g.startsAfter("t0003", 61*time.Minute)
	})
	t.Run("one of several returns", func(t *testing.T) {
		g := running(t, replicas(2, hour))
		g.scale(1)
		g.scale(2)
		g.startsAfter("t0003", time.Minute)
	})
	t.Run("start-first", func(t *testing.T) {
		g := running(t, replicas(1, hour, func(s *swarm.ServiceSpec) {
			s.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
		}))
		g.scale(0)
		g.scale(1)
		g.startsAfter("t0002", time.Minute)
	})
}

func TestATaskThatItsHostStoppedIsReplacedAtOnce(t *testing.T) {
	once := uint64(1)
	t.Run("never restarted", func(t *testing.T) {
		g := newStage(t, replicas(1, func(s *swarm.ServiceSpec) {
			s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
		}), "a")
		g.pass()
		g.run("t0001", "a")
		g.end("t0001", cluster.StateShutdown)
		g.pass()
		g.want("t0001 1 shutdown shutdown", "t0002 1 running new")
	})
	t.Run("one attempt", func(t *testing.T) {
		g := newStage(t, replicas(1, func(s *swarm.ServiceSpec) {
			s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{MaxAttempts: &once}
		}), "a")
		g.pass()
		g.run("t0001", "a")
		g.end("t0001", cluster.StateShutdown)
		g.pass()
		g.want("t0001 1 shutdown shutdown", "t0002 1 running new")
		g.run("t0002", "a")
		g.end("t0002", cluster.StateFailed)
		g.pass()
		g.want("t0001 1 shutdown shutdown", "t0002 1 shutdown failed", "t0003 1 ready new")
	})
}
