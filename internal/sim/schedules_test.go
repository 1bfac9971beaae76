package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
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
		if skips := s.View().Service(daily).Scheduled.Skips; len(skips) != 1 {
			t.Errorf("skipped times = %v, want the one that was missed", skips)
		}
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

func TestAScheduledRunIsRetriedOnlyOnRequest(t *testing.T) {
	two := uint64(2)
	simulate(t, 1, func(s *Swarm, _ []string) {
		create := func(name string, policy *swarm.RestartPolicy) string {
			spec := scheduled(Job(name, "crash 1s", 1, 1), "0 * * * *")
			spec.TaskTemplate.RestartPolicy = policy
			return s.Create(spec)
		}
		once, limited := create("once", nil), create("limited", &swarm.RestartPolicy{MaxAttempts: &two})
		endless := create("endless", &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionOnFailure})
		time.Sleep(untilNext(time.Hour) + time.Minute)
		if v := s.View(); taskCount(v, once) != 1 || taskCount(v, limited) != 3 || taskCount(v, endless) < 5 {
			t.Errorf("want 1, 3 and many attempts\n%s", s.Dump())
		}
		s.Update(endless, func(spec *swarm.ServiceSpec) { spec.Labels[labels.SchedulePaused] = "true" })
		time.Sleep(30 * time.Second)
		s.Stays(time.Minute, "a pause ends retries without a limit", func(v store.View) bool { return activeTasks(v, endless) == 0 })
	})
}

func TestRunsThatNeverEndAreRecorded(t *testing.T) {
	simulate(t, 1, func(s *Swarm, _ []string) {
		nowhere := scheduled(Job("nowhere", "once 1s", 1, 1), "* * * * *")
		nowhere.Mode = swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}
		nowhere.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.labels.x==y"}}
		skips := map[string]int{
			s.Create(scheduled(Job("hangs", "once 90s", 1, 1), "* * * * *", labels.ScheduleOverlap, labels.OverlapReplace)): 2,
			s.Create(scheduled(Job("works", "once 1s", 1, 1), "* * * * *", labels.ScheduleOverlap, labels.OverlapReplace)):  0,
			s.Create(scheduled(Job("empty", "once 1s", 0, 0), "* * * * *")):                                                 2,
			s.Create(nowhere): 2,
		}
		time.Sleep(untilNext(time.Minute) + 150*time.Second)
		for id, want := range skips {
			if svc := s.View().Service(id); len(svc.Scheduled.Skips) != want {
				t.Errorf("%s has the skips %v, want %d", svc.Spec.Name, svc.Scheduled.Skips, want)
			}
		}
	})
}

// cronjob returns a service as stack files for swarm-cronjob have it.
func cronjob(name, part, times string) swarm.ServiceSpec {
	spec := Replicated(name, part, 0)
	spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	spec.Labels = map[string]string{"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": times}
	return spec
}

func TestAnUpdateNeitherEndsNorStartsARunOfCronjob(t *testing.T) {
	simulate(t, 1, func(s *Swarm, _ []string) {
		job := s.Create(cronjob("dump", "once 5m", "0 * * * *"))
		time.Sleep(untilNext(time.Hour) + time.Minute)
		first := s.View().TasksOf(job)[0].ID
		only := func(state cluster.State) func(store.View) bool {
			return func(v store.View) bool {
				tasks := v.TasksOf(job)
				return len(tasks) == 1 && tasks[0].ID == first && tasks[0].Status.State == state
			}
		}
		s.Update(job, func(spec *swarm.ServiceSpec) {
			*spec.Mode.Replicated.Replicas = 0 // as in the file
			spec.TaskTemplate.ContainerSpec.Env = []string{"A=b"}
		})
		s.Stays(3*time.Minute, "the run continues after a deploy", only(cluster.StateRunning))
		s.Until(2*time.Minute, "it completes", only(cluster.StateComplete))
		s.Update(job, func(spec *swarm.ServiceSpec) { spec.TaskTemplate.ContainerSpec.Image = "once 6m" })
		s.Stays(untilNext(time.Hour)-time.Second, "a new image waits for the schedule", only(cluster.StateComplete))
		s.Until(time.Minute, "the next run", func(v store.View) bool { return activeTasks(v, job) == 1 })
		s.Scale(job, 0)
		s.Until(time.Minute, "scaling to 0 stops it", func(v store.View) bool { return activeTasks(v, job) == 0 })
	})
}

func TestSchedulesOfCronjobKeepTheirSecondsAndZone(t *testing.T) {
	simulate(t, 1, func(s *Swarm, _ []string) {
		spec := Replicated("cronjob", "", 1)
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "crazymax/swarm-cronjob", Env: []string{"TZ=Asia/Tokyo"}}
		program := s.Create(spec)
		job := s.Create(cronjob("dump", "once 1s", "30 0 12 * * *"))
		time.Sleep(untilNext(24 * time.Hour))
		s.Remove(program)
		s.Stays(3*time.Hour+29*time.Second, "it waits for noon in Tokyo", func(v store.View) bool { return taskCount(v, job) == 0 })
		s.Until(5*time.Second, "it runs", func(v store.View) bool { return taskCount(v, job) == 1 })
	})
}

func TestAnUpdateIsTriedOnAServiceThatIsScaledToZero(t *testing.T) {
	simulate(t, 1, func(s *Swarm, _ []string) {
		for image, want := range map[string]swarm.UpdateState{"crash 1s": swarm.UpdateStateRollbackCompleted, "slow 1s": swarm.UpdateStateCompleted} {
			spec := published(string(want), "ok", 0)
			spec.Labels = map[string]string{labels.Scale: "0..1"}
			spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, FailureAction: swarm.UpdateFailureActionRollback}
			web := s.Create(spec)
			s.Update(web, func(spec *swarm.ServiceSpec) { spec.TaskTemplate.ContainerSpec.Image = image })
			s.Until(time.Minute, string(want), func(v store.View) bool {
				u := v.Service(web).Update
				return u != nil && u.State == want && Running(v, web) == 1
			})
			s.Remove(web)
		}
	})
}

func TestAnOverlappingRunThatTimesOutStaysInTheHistory(t *testing.T) {
	simulate(t, 2, func(s *Swarm, _ []string) {
		id := s.Create(scheduled(Job("hangs", "ok", 1, 1), "* * * * *", labels.ScheduleOverlap, labels.OverlapAllow, labels.JobTimeout, "70s"))
		time.Sleep(untilNext(time.Minute) + 100*time.Second)
		s.Stays(time.Minute, "a run has failed", func(v store.View) bool { return slices.ContainsFunc(v.TasksOf(id), slot.TimedOut) })
	})
}
