package sim

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// activeTasks returns the number of a service's tasks that run or will soon run.
func activeTasks(v store.View, id string) (n int) {
	for _, t := range v.TasksOf(id) {
		if t.Desired <= cluster.StateRunning && !t.Status.State.Terminal() {
			n++
		}
	}
	return n
}

func TestAJobRunsSoManyTasksAtATimeUntilAllHaveCompleted(t *testing.T) {
	simulate(t, 3, func(s *Swarm, nodes []string) {
		job := s.Create(Job("migrate", "once 5s", 7, 2))
		s.Until(time.Second, "two at work", func(v store.View) bool { return activeTasks(v, job) == 2 })
		most := 0
		s.Until(30*time.Second, "all seven are done", func(v store.View) bool {
			most = max(most, activeTasks(v, job))
			return Completed(v, job) == 7
		})
		if most != 2 {
			t.Errorf("%d tasks at a time; want 2", most)
		}
		s.Stays(10*time.Minute, "a completed job starts no more tasks", func(v store.View) bool { return taskCount(v, job) == 7 && activeTasks(v, job) == 0 })
	})
}

func TestAJobsTaskThatFailsIsTriedAgain(t *testing.T) {
	for _, c := range []struct {
		name   string
		policy swarm.RestartPolicy
		made   int
	}{
		{"by default", swarm.RestartPolicy{}, 4}, // 1 s each and 5 s between; the last one waits
		{"none", swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}, 1},
		{"attempts", swarm.RestartPolicy{MaxAttempts: ptr(uint64(1)), Delay: ptr(time.Second)}, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, 2, func(s *Swarm, nodes []string) {
				spec := Job("migrate", "crash 1s", 1, 1)
				spec.TaskTemplate.RestartPolicy = &c.policy
				job := s.Create(spec)
				time.Sleep(15 * time.Second)
				if n := taskCount(s.View(), job); n != c.made {
					t.Errorf("%d tasks; want %d\n%s", n, c.made, s.Dump())
				}
				s.Update(job, image("once 1s"))
				s.Until(10*time.Second, "the next run is done", func(v store.View) bool { return Completed(v, job) == 1 })
			})
		})
	}
}

// TestAPermanentFailureBlocksNoOtherSlot: the slots of a job are independent.
func TestAPermanentFailureBlocksNoOtherSlot(t *testing.T) {
	simulate(t, 3, func(s *Swarm, nodes []string) {
		spec := Job("migrate", "once 10s", 4, 1)
		spec.TaskTemplate.RestartPolicy.Condition = swarm.RestartPolicyConditionNone
		job := s.Create(spec)
		s.Until(3*time.Second, "the first runs", func(v store.View) bool { return Running(v, job) == 1 })
		s.Fleet.Fail(s.View().TasksOf(job)[0])
		s.Until(time.Minute, "three of four are done", func(v store.View) bool { return Completed(v, job) == 3 })
		s.Stays(time.Minute, "the fourth is not tried again", func(v store.View) bool { return taskCount(v, job) == 4 })
	})
}

func TestAnUpdateRunsAJobAgain(t *testing.T) {
	simulate(t, 3, func(s *Swarm, nodes []string) {
		job := s.Create(Job("migrate", "once 1s", 3, 3))
		s.Until(10*time.Second, "done", func(v store.View) bool { return Completed(v, job) == 3 })
		s.Update(job, image("once 1h"))
		s.Until(10*time.Second, "it runs again", func(v store.View) bool { return Running(v, job) == 3 })
		s.Update(job, image("once 2s"))
		s.Until(20*time.Second, "unfinished tasks are removed and the next run completes", func(v store.View) bool {
			return Completed(v, job) == 3 && taskCount(v, job) == 6
		})
		for range 5 {
			s.Update(job, image("once 1s"))
			s.Until(10*time.Second, "done", func(v store.View) bool { return Completed(v, job) == 3 })
		}
		s.Until(time.Second, "five tasks are kept for each slot", func(v store.View) bool { return taskCount(v, job) == 15 })
		s.Update(job, func(spec *swarm.ServiceSpec) { *spec.Mode.ReplicatedJob.TotalCompletions = 1 })
		s.Until(10*time.Second, "removed slots have no history", func(v store.View) bool { return taskCount(v, job) == 5 })
		s.Rollback(job)
		s.Until(10*time.Second, "the rolled-back spec runs again", func(v store.View) bool { return Completed(v, job) == 3 })
	})
}

func TestAJobOutlivesItsHostsAndLeaders(t *testing.T) {
	simulate(t, 3, func(s *Swarm, nodes []string) {
		job := s.Create(Job("migrate", "once 1m", 3, 3))
		s.Until(3*time.Second, "three run", func(v store.View) bool { return Running(v, job) == 3 })
		s.LoseLeader()
		s.Fleet.Kill(nodes[0])
		s.Fleet.Availability(nodes[1], swarm.NodeAvailabilityDrain)
		s.Until(30*time.Second, "all run on the node that is left", func(v store.View) bool { return ByNode(v, job)["node3"] == 3 && Running(v, job) == 3 })
		s.Until(2*time.Minute, "done", func(v store.View) bool { return Completed(v, job) == 3 })
		s.Fleet.Heal(nodes[0])
		s.Fleet.Availability(nodes[1], swarm.NodeAvailabilityActive)
		s.Fleet.Leave(nodes[2])
		s.Stays(5*time.Minute, "a completed job stays complete after its node is gone", func(v store.View) bool { return activeTasks(v, job) == 0 && Completed(v, job) == 3 })
	})
}

// TestAJobCompletesDuringAPartition: a partitioned node comes back with its task completed.
func TestAJobCompletesDuringAPartition(t *testing.T) {
	simulate(t, 2, func(s *Swarm, nodes []string) {
		job := s.Create(Job("migrate", "once 1m", 1, 1))
		s.Until(3*time.Second, "it runs", func(v store.View) bool { return Running(v, job) == 1 })
		first := s.View().TasksOf(job)[0]
		s.Fleet.PartitionUntilDown(first.NodeID)
		s.Until(30*time.Second, "it runs elsewhere, too", func(v store.View) bool { return Running(v, job) == 1 && taskCount(v, job) == 2 })
		time.Sleep(time.Until(first.Status.At.Add(time.Minute + time.Second)))
		s.Fleet.Heal(first.NodeID)
		s.Until(5*time.Second, "the first task's completion counts and the second task stops", func(v store.View) bool {
			return v.Task(first.ID).Status.State == cluster.StateComplete && activeTasks(v, job) == 0
		})
		s.Stays(time.Minute, "nothing more", func(v store.View) bool { return taskCount(v, job) == 2 })
	})
}

func TestAGlobalJobRunsOnceOnEachNodeThatWasThere(t *testing.T) {
	simulate(t, 3, func(s *Swarm, nodes []string) {
		s.Fleet.Availability(nodes[2], swarm.NodeAvailabilityPause)
		job := s.Create(GlobalJob("clean", "once 5s"))
		s.Until(20*time.Second, "done on two", func(v store.View) bool { return Completed(v, job) == 2 && taskCount(v, job) == 2 })
		s.Fleet.Availability(nodes[2], swarm.NodeAvailabilityActive)
		s.Until(20*time.Second, "the task on the third node completes", func(v store.View) bool { return Completed(v, job) == 3 })
		s.Fleet.Add("late")
		s.Fleet.Kill(nodes[0])
		s.Stays(time.Minute, "a node that joins later gets no task", func(v store.View) bool { return taskCount(v, job) == 3 })
		s.Update(job, image("once 1s"))
		s.Until(30*time.Second, "the new node takes part in the next run", func(v store.View) bool { return Completed(v, job) == 3 })
		s.Fleet.Heal(nodes[0])
		s.Until(20*time.Second, "a node that was down runs its task", func(v store.View) bool { return Completed(v, job) == 4 })
	})
}
