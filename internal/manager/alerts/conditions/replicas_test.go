package conditions

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

// start creates the next task of the first replica, in one entry with other changes, and returns its id.
func (m *manager) start(state cluster.State, err string, with ...store.Change) string {
	m.t.Helper()
	task := slot.NewTask(store.View{}, m.st.View().Service("s"), cluster.SlotKey{Slot: 1}, cluster.StateRunning, time.Time{})
	task.ID = fmt.Sprintf("t%03d", m.st.View().Index())
	m.write(append(with, store.CreateTask(task), store.SetStatus(task.ID, cluster.Status{State: state, Err: err, At: time.Now()}))...)
	return task.ID
}

// ending returns the changes that give a task a terminal state and give it up.
func (m *manager) ending(id string, state cluster.State) []store.Change {
	task := *m.st.View().Task(id)
	task.Desired = cluster.StateShutdown
	return []store.Change{store.UpdateTask(&task), store.SetStatus(id, cluster.Status{State: state, Err: "exit " + id, At: time.Now()})}
}

// replace lets a task run for a time, and returns the id of the next one. As in package replicas, the replacement is one
// entry: no pass sees the place empty.
func (m *manager) replace(id string, after time.Duration, state cluster.State) string {
	m.t.Helper()
	time.Sleep(after)
	return m.start(cluster.StateRunning, "", m.ending(id, state)...)
}

func TestACrashLoopIsOneConditionUntilATaskLasts(t *testing.T) {
	const want = "a replica keeps failing: exit t"
	simulate(t, swarm.ServiceSpec{}, func(m *manager) {
		task := m.replace(m.start(cluster.StateRunning, ""), time.Minute, cluster.StateFailed)
		m.shows("")
		for range 4 {
			task = m.replace(task, time.Minute, cluster.StateFailed)
			m.shows(want)
		}
		time.Sleep(3 * time.Minute)
		m.shows("")
		if log := m.log.String(); strings.Count(log, "\n") != 2 {
			m.t.Errorf("want two lines:\n%s", log)
		}
	})
}

func TestACrashLoopEndsWithANewSpec(t *testing.T) {
	simulate(t, swarm.ServiceSpec{}, func(m *manager) {
		m.replace(m.replace(m.start(cluster.StateRunning, ""), 0, cluster.StateRejected), 0, cluster.StateRejected)
		m.shows("a replica keeps failing")
		m.change(func(s *cluster.Service) {
			s.Spec = &swarm.ServiceSpec{Annotations: s.Spec.Annotations, TaskTemplate: swarm.TaskSpec{ForceUpdate: 1}}
		})
		m.shows("")
	})
}

func TestRareFailuresAndCleanExitsAreNoCrashLoop(t *testing.T) {
	for state, after := range map[cluster.State]time.Duration{cluster.StateFailed: time.Hour, cluster.StateComplete: time.Minute} {
		simulate(t, swarm.ServiceSpec{}, func(m *manager) {
			task := m.start(cluster.StateRunning, "")
			for range 3 {
				task = m.replace(task, after, state)
				m.shows("")
			}
		})
	}
}

func TestAReplicaThatWaitsOrIsNotRestarted(t *testing.T) {
	never := &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	simulate(t, swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{RestartPolicy: never}}, func(m *manager) {
		task := m.start(cluster.StatePending, "no suitable node")
		m.shows("")
		time.Sleep(patience)
		m.shows("a replica waits: no suitable node")
		m.write(store.SetStatus(task, cluster.Status{State: cluster.StateRunning}))
		m.shows("")
		m.write(m.ending(task, cluster.StateFailed)...)
		m.shows("a replica has failed and is not restarted: exit t")
	})
}

func TestAProgramThatExitsAtOnceKeepsFailing(t *testing.T) {
	simulate(t, swarm.ServiceSpec{}, func(m *manager) {
		m.replace(m.replace(m.start(cluster.StateRunning, ""), 0, cluster.StateComplete), 5*time.Second, cluster.StateComplete)
		m.shows("a replica keeps failing: its program exits")
	})
}

func TestALongRestartDelayIsShown(t *testing.T) {
	simulate(t, swarm.ServiceSpec{}, func(m *manager) {
		m.write(m.ending(m.start(cluster.StateRunning, ""), cluster.StateFailed)...)
		next := slot.NewTask(store.View{}, m.st.View().Service("s"), cluster.SlotKey{Slot: 1}, cluster.StateReady, time.Now().Add(time.Hour))
		next.ID = "z"
		m.write(store.CreateTask(next))
		m.shows("a replica has failed and waits for its restart delay: exit t")
	})
}

func TestOnlyAnAutomaticRollbackIsShownForADay(t *testing.T) {
	simulate(t, swarm.ServiceSpec{}, func(m *manager) {
		m.replace(m.start(cluster.StateRunning, ""), time.Second, cluster.StateFailed)
		m.change(func(s *cluster.Service) {
			s.Previous, s.Update = s.Spec, &swarm.UpdateStatus{State: swarm.UpdateStatePaused, StartedAt: new(time.Now())}
		})
		m.shows("its update has failed and is paused: exit t")
		m.change(func(s *cluster.Service) {
			s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackStarted, StartedAt: new(time.Now())}
		})
		m.shows("")
		m.change(func(s *cluster.Service) { slot.RollBack(s, "", time.Now()) })
		m.shows("its update has failed and was rolled back: exit t")
		m.change(func(s *cluster.Service) {
			s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackCompleted, StartedAt: s.Update.StartedAt, CompletedAt: new(time.Now().Add(1))}
		})
		m.replace(m.start(cluster.StateRunning, ""), time.Hour, cluster.StateFailed)
		m.shows("its update has failed and was rolled back: exit t001")
		time.Sleep(rollbackAge)
		m.shows("")
	})
}

func TestASlowCrashLoopAndAStartThatHangs(t *testing.T) {
	simulate(t, swarm.ServiceSpec{}, func(m *manager) {
		task := m.start(cluster.StateRunning, "")
		for range 3 {
			m.shows("")
			task = m.replace(task, 20*time.Minute, cluster.StateFailed)
		}
		m.shows("a replica keeps failing")
		time.Sleep(time.Hour)
		m.shows("")

		task = m.start(cluster.StateAssigned, "", m.ending(task, cluster.StateShutdown)...)
		assigned := *m.st.View().Task(task)
		assigned.NodeID = "n"
		m.write(store.Nodes.Create(&cluster.Node{ID: "n"}), store.UpdateTask(&assigned))
		time.Sleep(slowStart - time.Minute)
		m.shows("")
		time.Sleep(time.Minute)
		m.shows("a replica has not started within 10m")
		m.write(store.SetStatus(task, cluster.Status{State: cluster.StateRunning, At: time.Now()}))
		m.shows("")
	})
}

func TestOldFailuresDoNotExplainALostNode(t *testing.T) {
	simulate(t, swarm.ServiceSpec{}, func(m *manager) {
		task := m.replace(m.replace(m.start(cluster.StateRunning, ""), time.Second, cluster.StateFailed), time.Second, cluster.StateFailed)
		time.Sleep(time.Hour)
		m.start(cluster.StatePending, "no suitable node", m.ending(task, cluster.StateRunning)...)
		time.Sleep(patience)
		m.shows("a replica waits: no suitable node")
	})
}

func TestACleanExitMattersOnlyWithAPublishedPort(t *testing.T) {
	task := swarm.TaskSpec{RestartPolicy: &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionOnFailure}}
	for want, ports := range map[string][]swarm.PortConfig{"": nil, "a replica with a published port exited": {{TargetPort: 80}}} {
		simulate(t, swarm.ServiceSpec{TaskTemplate: task, EndpointSpec: &swarm.EndpointSpec{Ports: ports}}, func(m *manager) {
			m.write(m.ending(m.start(cluster.StateRunning, ""), cluster.StateComplete)...)
			m.shows(want)
		})
	}
}

func TestARunFarLongerThanUsual(t *testing.T) {
	simulate(t, job(nil), func(m *manager) {
		for _, minutes := range []time.Duration{59, 180} {
			task := m.run(cluster.StateRunning, "")
			time.Sleep(minutes * time.Minute)
			m.shows("")
			time.Sleep(minutes * time.Minute / 2)
			m.shows(map[time.Duration]string{59: "it is still running after 1h0m0s"}[minutes])
			m.write(m.ending(task, cluster.StateComplete)...)
			m.shows("")
		}
		m.run(cluster.StateRunning, "")
		time.Sleep(14 * time.Hour)
		m.shows("it is still running after 13h")
	})
}

func TestAnUpdateThatFailsTheSiteCheckSaysWhatTheSiteAnswered(t *testing.T) {
	simulate(t, swarm.ServiceSpec{}, func(m *manager) {
		const failure = statustext.FailedCheck + "http://a.test answers with status 500"
		m.change(func(s *cluster.Service) {
			s.Update = &swarm.UpdateStatus{State: swarm.UpdateStatePaused, StartedAt: new(time.Now()), Message: "update paused: " + failure}
		})

		m.shows("its update has failed and is paused: " + failure)
	})
}
