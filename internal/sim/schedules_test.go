package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/labels"
	"github.com/skep-dev/skep/internal/manager/store"
)

func scheduled(spec swarm.ServiceSpec, times string, more ...string) swarm.ServiceSpec {
	spec.Labels = map[string]string{labels.Schedule: times}
	for i := 0; i < len(more); i += 2 {
		spec.Labels[more[i]] = more[i+1]
	}
	return spec
}

// untilNext returns the time until the fake clock reaches the next multiple of d.
func untilNext(d time.Duration) time.Duration {
	return time.Until(time.Now().Truncate(d).Add(d))
}

func TestASchedule(t *testing.T) {
	simulate(t, 3, func(s *Swarm, nodes []string) {
		job := s.Create(scheduled(Job("backup", "once 5s", 2, 2), "0 * * * *"))
		s.Stays(untilNext(time.Hour)-time.Second, "it waits for its time", func(v store.View) bool { return taskCount(v, job) == 0 })
		for run := range 3 {
			s.Until(time.Minute, "it runs", func(v store.View) bool { return Completed(v, job) == 2 && v.Service(job).JobIteration == uint64(run+1) })
			s.Stays(untilNext(time.Hour)-time.Second, "once", func(v store.View) bool { return taskCount(v, job) == 2*(run+1) })
		}
		s.Update(job, func(spec *swarm.ServiceSpec) { spec.Labels[labels.SchedulePaused] = "true" })
		s.Stays(150*time.Minute, "it is paused", func(v store.View) bool { return taskCount(v, job) == 6 })
		s.Update(job, func(spec *swarm.ServiceSpec) { delete(spec.Labels, labels.SchedulePaused) })
		s.Stays(untilNext(time.Hour)-time.Second, "runs skipped during the pause are not repeated", func(v store.View) bool { return taskCount(v, job) == 6 })
		s.Until(time.Minute, "the schedule resumes", func(v store.View) bool { return taskCount(v, job) == 8 })
		s.Update(job, func(spec *swarm.ServiceSpec) { spec.Labels[labels.Schedule] = "30 * * * *" })
		s.Stays(untilNext(time.Hour)-31*time.Minute, "another schedule", func(v store.View) bool { return taskCount(v, job) == 8 })
		s.Until(2*time.Minute, "the job follows its own schedule", func(v store.View) bool { return taskCount(v, job) == 10 })
	})
}

// TestOneRunForEachTime loses the leader repeatedly, also while a run is being written.
func TestOneRunForEachTime(t *testing.T) {
	simulate(t, 3, func(s *Swarm, nodes []string) {
		s.Flaky(20)
		job := s.Create(scheduled(Job("tick", "once 1s", 1, 1), "* * * * *"))
		time.Sleep(untilNext(time.Minute) + 30*time.Second)
		const minutes = 120
		first := s.View().Service(job).JobIteration
		for range minutes {
			time.Sleep(untilNext(time.Minute) - s.Random(2*time.Second))
			s.LoseLeader()
			time.Sleep(10 * time.Second)
		}
		time.Sleep(30 * time.Second)
		if runs := s.View().Service(job).JobIteration - first; runs != minutes {
			t.Errorf("%d runs in %d minutes", runs, minutes)
		}
	})
}

func TestMissedRuns(t *testing.T) {
	simulate(t, 1, func(s *Swarm, nodes []string) {
		often := s.Create(scheduled(Job("often", "once 1s", 1, 1), "* * * * *"))
		daily := s.Create(scheduled(Job("daily", "once 1s", 1, 1), "@daily"))
		patient := s.Create(scheduled(Job("patient", "once 1s", 1, 1), "@daily", labels.ScheduleLate, "12h"))
		time.Sleep(untilNext(24*time.Hour) - 30*time.Second)
		s.StopLeader()
		before := s.View().Service(often).JobIteration
		time.Sleep(3 * time.Hour)
		s.StartLeader()
		s.Until(10*time.Second, "one run for many that were missed", func(v store.View) bool { return v.Service(often).JobIteration == before+1 })
		s.Stays(20*time.Second, "only one", func(v store.View) bool {
			return v.Service(often).JobIteration == before+1 && v.Service(daily).JobIteration == 0 && v.Service(patient).JobIteration == 1
		})
	})
}

func TestOverlappingRuns(t *testing.T) {
	for _, c := range []struct {
		overlap string
		works   []int // active tasks 10 s after each minute
		made    int   // tasks created after three and a half minutes
	}{
		{labels.OverlapForbid, []int{1, 1, 1}, 2}, // the task of 90 s holds up every second run
		{labels.OverlapReplace, []int{1, 1, 1}, 3},
		{labels.OverlapAllow, []int{1, 2, 2}, 3},
	} {
		t.Run(c.overlap, func(t *testing.T) {
			simulate(t, 2, func(s *Swarm, nodes []string) {
				job := s.Create(scheduled(Job("long", "once 90s", 1, 1), "* * * * *", labels.ScheduleOverlap, c.overlap))
				time.Sleep(untilNext(time.Minute) + 10*time.Second)
				var got []int
				for range 3 {
					got = append(got, activeTasks(s.View(), job))
					time.Sleep(time.Minute)
				}
				if !slices.Equal(got, c.works) {
					t.Errorf("at work: %v, want %v\n%s", got, c.works, s.Dump())
				}
			})
		})
	}
}

// TestScheduleOfCronjob: stack files for the program swarm-cronjob have services without replicas, which
// never restart.
func TestScheduleOfCronjob(t *testing.T) {
	simulate(t, 3, func(s *Swarm, nodes []string) {
		spec := Replicated("date", "once 5s", 0)
		spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
		spec.Labels = map[string]string{"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "* * * * *", "swarm.cronjob.replicas": "2"}
		job := s.Create(spec)
		s.Stays(untilNext(time.Minute)-time.Second, "it waits", func(v store.View) bool { return taskCount(v, job) == 0 })
		done := func(v store.View) (n int) {
			for _, task := range v.TasksOf(job) {
				if task.Status.State == cluster.StateComplete {
					n++
				}
			}
			return n
		}
		for run := range 3 {
			s.Until(time.Minute, "it runs", func(v store.View) bool { return done(v) == 2*(run+1) })
			s.Stays(untilNext(time.Minute)-time.Second, "once", func(v store.View) bool { return taskCount(v, job) == 2*(run+1) })
		}
		other := s.Create(func() swarm.ServiceSpec {
			spec := Replicated("cronjob", "", 1)
			spec.TaskTemplate.ContainerSpec.Image = "crazymax/swarm-cronjob:latest"
			return spec
		}())
		s.Stays(5*time.Minute, "it is left to swarm-cronjob while that runs", func(v store.View) bool { return taskCount(v, job) == 6 })
		s.Remove(other)
		s.Until(3*time.Minute, "the schedule runs without swarm-cronjob", func(v store.View) bool { return taskCount(v, job) == 8 })
	})
}
