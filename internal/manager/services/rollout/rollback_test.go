package rollout

import (
	"errors"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

func rollingBackStage(t *testing.T, n int) *stage {
	return newStage(t, n, &swarm.UpdateConfig{Parallelism: 1, FailureAction: swarm.UpdateFailureActionRollback})
}

func TestARollbackThatCannotWorkPausesWithTheReason(t *testing.T) {
	g := rollingBackStage(t, 2)
	g.check = func(store.View, *cluster.Service) error {
		return errors.New("rpc error: code = InvalidArgument desc = secret not found: s1")
	}
	g.update()
	g.pass()
	failed := g.svc().Spec
	g.end("new1", cluster.StateFailed)
	g.pass()
	g.want(swarm.UpdateStatePaused, "new1 1 ready", "old2 2 running")
	const want = "update paused due to failure or early termination of task new1; it cannot be rolled back: secret not found: s1"
	if s := g.svc(); s.Update.Message != want || s.Spec != failed {
		t.Errorf("the status is %q; the spec has changed: %t", s.Update.Message, s.Spec != failed)
	}
}

func TestARollbackKeepsTheFailureOfAHook(t *testing.T) {
	g := rollingBackStage(t, 1)
	g.update()
	var hook cluster.Hook
	hook.Fail("exit 3", "  | no such table")
	g.service(func(s *cluster.Service) { slot.RollBack(s, hook.Failure, g.now) })
	g.pass()
	g.want(swarm.UpdateStateRollbackCompleted, "old1 1 running")
	if got, want := g.svc().Update.Message, "rollback completed: "+hook.Failure; got != want {
		t.Errorf("the status is %q; want %q", got, want)
	}
}

// Package replicas restarts a task with the current spec, and may do so before this package has seen the update.
func TestAnUpdateThatARestartBeginsIsRolledBack(t *testing.T) {
	g := rollingBackStage(t, 1)
	g.end("old1", cluster.StateFailed)
	g.update()
	old, next := *g.s.View().Task("old1"), slot.NewTask(store.View{}, g.svc(), cluster.SlotKey{Slot: 1}, cluster.StateRunning, time.Time{})
	old.Desired, next.ID, g.now = cluster.StateShutdown, "restarted", g.now.Add(time.Second)
	g.apply(store.UpdateTask(&old), store.CreateTask(next))
	g.pass()
	g.want(swarm.UpdateStateUpdating, "restarted 1 running")
	g.end("restarted", cluster.StateFailed)
	g.pass()
	g.want(swarm.UpdateStateRollbackStarted, "new1 1 running")
}

func TestAPowerCutDoesNotFailAnUpdate(t *testing.T) {
	g := rollingBackStage(t, 2)
	g.update()
	g.pass()
	g.run("new1")
	lost, next := *g.s.View().Task("new1"), slot.NewTask(store.View{}, g.svc(), cluster.SlotKey{Slot: 1}, cluster.StateRunning, time.Time{})
	lost.Desired, next.ID, g.now = cluster.StateShutdown, "restarted", g.now.Add(time.Second)
	g.apply(store.UpdateTask(&lost), store.CreateTask(next),
		store.SetStatus("new1", cluster.Status{State: cluster.StateFailed, At: g.now, Err: statustext.HostWentDown + " (exit code 137)"}))
	g.pass()
	g.want(swarm.UpdateStateUpdating, "old2 2 running", "restarted 1 running")
}

func TestTimeWithoutALeaderDoesNotFailAnUpdate(t *testing.T) {
	g := rollingBackStage(t, 1)
	g.update()
	g.pass()
	g.now = g.now.Add(time.Hour)
	g.memory, g.memo = NewMemory(g.now), nil
	g.pass()
	g.want(swarm.UpdateStateUpdating, "new1 1 ready")
	g.now = g.now.Add(ProgressDeadline)
	if g.pass(); g.svc().Previous != nil {
		t.Errorf("a task that never serves is not rolled back: %+v", g.svc().Update)
	}
}

func TestAChangeDuringAnUpdateKeepsTheTargetOfItsRollback(t *testing.T) {
	for replicas := 1; replicas <= 2; replicas++ {
		g := rollingBackStage(t, replicas)
		good := g.svc().Spec
		g.update()
		g.pass()
		for _, value := range []string{"a", "b"} {
			g.service(func(s *cluster.Service) {
				spec := *s.Spec
				spec.Labels = map[string]string{"team": value}
				slot.Update(s, &spec, "", g.now)
			})
			g.service(func(s *cluster.Service) { s.Allocated = s.SpecVersion })
			g.pass()
		}
		g.end("new1", cluster.StateFailed)
		g.pass()
		if s := g.svc(); state(s) != swarm.UpdateStateRollbackStarted || s.Spec.TaskTemplate.ForceUpdate != good.TaskTemplate.ForceUpdate {
			t.Errorf("%d replicas have not returned to the good spec: %+v", replicas, s.Update)
		}
	}
}

func TestAnUpdateWaitsForTheSuccessorOfALostTask(t *testing.T) {
	g := rollingBackStage(t, 1)
	g.update()
	g.pass()

	g.apply(store.SetStatus("new1", cluster.Status{State: cluster.StateFailed, At: g.now, Err: statustext.HostWentDown + " (exit code 137)"}))
	g.pass()

	g.want(swarm.UpdateStateUpdating, "new1 1 ready")
}

func TestAnEarlierCrashDoesNotFailTheReturnToItsSpec(t *testing.T) {
	g := rollingBackStage(t, 1)
	g.update()
	g.pass()
	crashed := *g.s.View().Task("new1")
	crashed.Desired = cluster.StateShutdown
	g.apply(store.UpdateTask(&crashed))
	g.end("new1", cluster.StateFailed)

	// A deploy and its undo both keep the previous spec, as slot.KeepRollbackTarget does after a crash.
	g.now = g.now.Add(10 * time.Second)
	former := g.svc().Spec
	other := *former
	other.TaskTemplate.ForceUpdate++
	g.service(func(s *cluster.Service) { s.Spec = &other })
	g.service(func(s *cluster.Service) {
		s.Spec, s.Update = former, &swarm.UpdateStatus{State: swarm.UpdateStateUpdating, StartedAt: new(g.now)}
	})
	g.service(func(s *cluster.Service) { s.Allocated = s.SpecVersion })
	next := slot.NewTask(store.View{}, g.svc(), cluster.SlotKey{Slot: 1}, cluster.StateRunning, time.Time{})
	next.ID = "returned"
	g.apply(store.CreateTask(next))
	g.pass()

	g.want(swarm.UpdateStateUpdating, "returned 1 running")
}

// The task of an update that was taken back is newer than the one that has served all the time.
func TestARestartAfterAnUpdateThatWasTakenBackIsNoUpdate(t *testing.T) {
	g := newStage(t, 1, &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst})
	former := g.svc().Spec
	stop := func(id string, state cluster.State) {
		g.now = g.now.Add(time.Second)
		task := *g.s.View().Task(id)
		task.Desired = cluster.StateShutdown
		g.apply(store.UpdateTask(&task))
		g.end(id, state)
	}

	g.now = g.now.Add(time.Second)
	g.update()
	g.pass()
	stop("new1", cluster.StateShutdown)
	g.service(func(s *cluster.Service) { s.Previous, s.Spec, s.Update = s.Spec, former, nil })
	g.service(func(s *cluster.Service) { s.Allocated = s.SpecVersion })
	g.pass()
	g.want("", "old1 1 running")

	stop("old1", cluster.StateFailed)
	next := slot.NewTask(store.View{}, g.svc(), cluster.SlotKey{Slot: 1}, cluster.StateRunning, time.Time{})
	next.ID = "restarted"
	g.apply(store.CreateTask(next))
	g.pass()

	g.want("", "restarted 1 running")
}
