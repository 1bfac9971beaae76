package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// hookedService is a service with three tasks whose updates have commands.
type hookedService struct {
	*Swarm
	id string
}

func newHooked(s *Swarm, action swarm.FailureAction) hookedService {
	spec := Replicated("web", "ok", 3)
	spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, FailureAction: action}
	h := hookedService{s, s.Create(spec)}
	s.Until(time.Minute, "the service runs", func(v store.View) bool { return h.runs(v, "") == 3 })
	return h
}

// deploy updates the service to a version, with pairs of labels and their values.
func (h hookedService) deploy(version string, pairs ...string) {
	h.Update(h.id, func(spec *swarm.ServiceSpec) {
		spec.TaskTemplate.ContainerSpec.Hostname, spec.Labels = version, map[string]string{}
		for i := 0; i < len(pairs); i += 2 {
			spec.Labels[pairs[i]] = pairs[i+1]
		}
	})
}

// runs returns the number of running tasks of a version.
func (h hookedService) runs(v store.View, version string) (n int) {
	for _, t := range v.TasksOf(h.id) {
		if t.Status.State == cluster.StateRunning && v.SpecOf(h.id, t.SpecVersion).Spec.TaskTemplate.ContainerSpec.Hostname == version {
			n++
		}
	}
	return n
}

func (h hookedService) done(version string) func(store.View) bool {
	return func(v store.View) bool {
		return h.runs(v, version) == 3 && v.Service(h.id).Hook == nil && len(v.Services()) == 1
	}
}

func (h hookedService) failed(text string) func(store.View) bool {
	return func(v store.View) bool {
		hook := v.Service(h.id).Hook
		return hook != nil && strings.Contains(hook.Failure, text)
	}
}

func TestHooksRunOnceWhicheverManagerLeads(t *testing.T) {
	simulate(t, 3, func(s *Swarm, _ []string) {
		h := newHooked(s, swarm.UpdateFailureActionPause)
		jobs := map[string]string{}
		s.Check(func(v store.View) error {
			for _, job := range v.Services() {
				if job.HookOf == nil {
					continue
				}
				jobs[job.ID] = job.Spec.Name
				if n := h.runs(v, "2"); job.Spec.Name == "web-pre-update" && n > 0 || job.Spec.Name == "web-post-update" && n < 3 {
					t.Errorf("%d new tasks run beside %s", n, job.Spec.Name)
				}
			}
			return Invariants(v)
		})
		s.Flaky(20)
		h.deploy("2", labels.HookPre, "once 20s", labels.HookPost, "once 20s")
		for range 12 {
			time.Sleep(s.Random(10 * time.Second))
			s.LoseLeader()
		}
		s.Until(3*time.Minute, "the update is complete", h.done("2"))
		s.Check(Invariants)
		if len(jobs) != 2 {
			t.Errorf("jobs: %v, want one before and one after the update", jobs)
		}
		s.Scale(h.id, 4)
		s.Stays(time.Minute, "scaling runs no command", func(v store.View) bool { return len(v.Services()) == 1 })
	})
}

func TestNoTaskIsReplacedAfterAFailedCommand(t *testing.T) {
	simulate(t, 3, func(s *Swarm, _ []string) {
		h := newHooked(s, swarm.UpdateFailureActionContinue)
		h.deploy("2", labels.HookPre, "crash 5s")
		s.Until(time.Minute, "the command fails", h.failed("the pre-update command has failed"))
		s.Scale(h.id, 5) // which tries the command again
		s.Until(time.Minute, "more tasks have the old spec", func(v store.View) bool { return h.runs(v, "") == 5 })
		s.Stays(time.Hour, "the update is stopped", func(v store.View) bool { return h.runs(v, "") == 5 && len(v.Services()) <= 2 })
		s.Scale(h.id, 3)
		h.deploy("3", labels.HookPre, "ok", labels.HookTimeout, "2m")
		s.Until(3*time.Minute, "the time limit ends the command", h.failed("within 2m0s"))
		s.Until(time.Minute, "its task is stopped, and stays for its log", func(v store.View) bool {
			tasks := v.TasksOf(v.Service(h.id).Hook.Job)
			return len(v.Services()) == 2 && len(tasks) == 1 && tasks[0].Status.State.Terminal()
		})
		h.deploy("4", labels.HookPre, "once 1s")
		s.Until(time.Minute, "the next update succeeds", h.done("4"))
	})
}

func TestFailedCommandsRollBack(t *testing.T) {
	for _, label := range []string{labels.HookPre, labels.HookPost} {
		t.Run(label, func(t *testing.T) {
			simulate(t, 3, func(s *Swarm, _ []string) {
				h := newHooked(s, swarm.UpdateFailureActionRollback)
				h.deploy("2", label, "crash 5s")
				s.Until(3*time.Minute, "the service is rolled back", func(v store.View) bool {
					svc := v.Service(h.id)
					return svc.Update != nil && svc.Update.State == swarm.UpdateStateRollbackCompleted && svc.Hook == nil && h.runs(v, "") == 3
				})
				s.Remove(h.id)
				s.Until(time.Minute, "the failed job goes with the service", func(v store.View) bool { return len(v.Services()) == 0 })
			})
		})
	}
}

func TestALaterUpdateWaitsForTheRunningCommand(t *testing.T) {
	simulate(t, 3, func(s *Swarm, _ []string) {
		h := newHooked(s, swarm.UpdateFailureActionPause)
		h.deploy("2", labels.HookPre, "once 60s")
		s.Until(time.Minute, "the command runs", func(v store.View) bool { return v.ServiceByName("web-pre-update") != nil })
		first := s.View().ServiceByName("web-pre-update").ID
		h.deploy("3", labels.HookPre, "once 1s")
		s.Stays(55*time.Second, "it goes on alone", func(v store.View) bool { return v.Service(first) != nil && len(v.Services()) == 2 })
		s.Until(time.Minute, "the later update is complete", func(v store.View) bool {
			if h.runs(v, "2") > 0 {
				t.Error("a task of the replaced update runs")
			}
			return h.done("3")(v)
		})
	})
}

func TestACommandWithoutANodeGoesWithItsUpdate(t *testing.T) {
	simulate(t, 3, func(s *Swarm, _ []string) {
		h := newHooked(s, swarm.UpdateFailureActionPause)
		h.Update(h.id, func(spec *swarm.ServiceSpec) {
			spec.Labels = map[string]string{labels.HookPre: "once 1s"}
			spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.labels.x==y"}}
			spec.TaskTemplate.ContainerSpec.Hostname = "2"
		})
		s.Until(time.Minute, "the command waits", func(v store.View) bool { return len(v.Services()) == 2 })
		h.Update(h.id, func(spec *swarm.ServiceSpec) { *spec = *s.View().Service(h.id).Spec })
		s.Until(time.Minute, "its job is removed", h.done(""))
	})
}

func TestACommandStaysDueIfALaterUpdateIsGivenUp(t *testing.T) {
	simulate(t, 3, func(s *Swarm, _ []string) {
		h := newHooked(s, swarm.UpdateFailureActionPause)
		h.deploy("2", labels.HookPost, "once 5s")
		h.deploy("3", labels.HookPre, "crash 5s")
		s.Until(time.Minute, "the later update is stopped", h.failed("the pre-update command has failed"))
		h.deploy("2", labels.HookPost, "once 5s")
		s.Until(3*time.Minute, "the command runs", func(v store.View) bool { return v.ServiceByName("web-post-update") != nil })
		s.Until(time.Minute, "the update is complete", h.done("2"))
	})
}

func TestACommandThatFailsDuringARollbackIsRolledBackToo(t *testing.T) {
	simulate(t, 3, func(s *Swarm, _ []string) {
		h := newHooked(s, swarm.UpdateFailureActionRollback)
		h.Update(h.id, func(spec *swarm.ServiceSpec) {
			spec.RollbackConfig = &swarm.UpdateConfig{Parallelism: 1, Delay: time.Minute}
		})
		h.deploy("2", labels.HookPost, "crash 5s")
		s.Until(3*time.Minute, "the rollback runs", func(v store.View) bool {
			u := v.Service(h.id).Update
			return u != nil && u.State == swarm.UpdateStateRollbackStarted
		})
		h.deploy("3", labels.HookPre, "crash 5s")
		s.Until(10*time.Minute, "both updates are rolled back", func(v store.View) bool {
			svc := v.Service(h.id)
			return svc.Hook == nil && h.runs(v, "") == 3 && svc.Update.State == swarm.UpdateStateRollbackCompleted &&
				strings.Contains(svc.Update.Message, "the pre-update command has failed")
		})
	})
}

func TestNoTaskStartsBeforeTheFirstCommandHasSucceeded(t *testing.T) {
	simulate(t, 3, func(s *Swarm, _ []string) {
		spec := Replicated("web", "ok", 3)
		spec.UpdateConfig = &swarm.UpdateConfig{FailureAction: swarm.UpdateFailureActionRollback}
		spec.Labels = map[string]string{labels.HookPre: "crash 5s", labels.HookOnCreate: "true"}
		h := hookedService{s, s.Create(spec)}
		noTask := func(v store.View) bool { return len(v.TasksOf(h.id)) == 0 }
		s.Until(time.Minute, "the command fails", h.failed("the pre-update command has failed"))
		s.Stays(time.Hour, "no task exists", noTask)
		h.deploy("2", labels.HookPre, "once 30s", labels.HookOnCreate, "true")
		s.Stays(25*time.Second, "no task exists", noTask)
		s.Until(time.Minute, "the service runs", h.done("2"))
	})
}

// runOneOff starts a command that does not end by itself, and returns the id of its job.
func (h hookedService) runOneOff(mode string) string {
	job := &cluster.Service{
		ID: h.NewID(), Spec: slot.CommandSpec(h.id, h.View().Service(h.id).Spec, []string{"ok"}),
		HookOf: &cluster.HookJob{Service: h.id, Timeout: cluster.OneOffTimeout},
	}
	job.Run(time.Now())
	if job.Spec.Name, job.Spec.Labels[labels.OneOff] = mode, mode; mode == labels.OneOffAttached {
		job.HookOf.Renewed = job.JobStarted
	}
	h.Must(store.Services.Create(job))
	h.Until(time.Minute, "the command runs", func(v store.View) bool { return hookedService{id: job.ID}.runs(v, "") == 1 })
	return job.ID
}

func TestAOneOffCommandOutlivesAnUpdateAndIsNeverRepeated(t *testing.T) {
	simulate(t, 3, func(s *Swarm, _ []string) {
		h := newHooked(s, swarm.UpdateFailureActionPause)
		job := h.runOneOff(labels.OneOffDetached)
		h.deploy("2", labels.HookPre, "once 1s")
		s.Until(2*time.Minute, "the update is complete", func(v store.View) bool { return h.runs(v, "2") == 3 })
		task := s.View().TasksOf(job)[0]
		if !task.Active() {
			t.Fatal("the update has stopped the command")
		}
		s.Fleet.Availability(task.NodeID, swarm.NodeAvailabilityDrain)
		s.Until(time.Minute, "the drain stops it", func(v store.View) bool { return !v.Task(task.ID).MayBeAlive() })
		s.Stays(23*time.Hour, "it has one task", func(v store.View) bool { return len(v.TasksOf(job)) == 1 })
		s.Until(time.Hour, "its job is removed", func(v store.View) bool { return v.Service(job) == nil })
	})
}

func TestAOneOffCommandEndsAMinuteAfterItsClient(t *testing.T) {
	simulate(t, 3, func(s *Swarm, nodes []string) {
		s.Fleet.Change(nodes[0], func(n *cluster.Node) { n.SupportedFormat = store.Format })
		job := newHooked(s, swarm.UpdateFailureActionPause).runOneOff(labels.OneOffAttached)
		s.StopLeader()
		time.Sleep(time.Hour)
		s.StartLeader()
		s.Stays(55*time.Second, "the client has time to find the new leader", func(v store.View) bool { return v.Service(job) != nil })
		s.Until(10*time.Second, "the job is removed", func(v store.View) bool { return v.Service(job) == nil })
	})
}
