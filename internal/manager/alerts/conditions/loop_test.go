package conditions

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// manager is a store with the service "s", and the loop on it.
type manager struct {
	t     *testing.T
	st    *store.Store
	board *health.Board
	log   bytes.Buffer
}

func simulate(t *testing.T, spec swarm.ServiceSpec, play func(m *manager)) {
	synctest.Test(t, func(t *testing.T) {
		m := &manager{t: t, st: store.New()}
		m.board, spec.Name = health.New(slog.New(slog.NewTextHandler(&m.log, nil))), "s"
		m.write(store.Services.Create(&cluster.Service{ID: "s", Spec: &spec}))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go (&Loop{Store: m.st, Complete: func() error { return nil }, Health: m.board}).Run(ctx)
		play(m)
	})
}

func (m *manager) write(changes ...store.Change) {
	m.t.Helper()
	if err := m.st.Apply(m.st.View().Index()+1, store.Entry{At: time.Now(), Changes: changes}); err != nil {
		m.t.Fatal(err)
	}
}

func (m *manager) change(edit func(*cluster.Service)) {
	m.t.Helper()
	s := *m.st.View().Service("s")
	edit(&s)
	m.write(store.Services.Update(&s))
}

// run starts a run whose task has a status, and returns the id of the task.
func (m *manager) run(state cluster.State, err string) string {
	m.t.Helper()
	m.change(func(s *cluster.Service) { s.Run(time.Now()) })
	task := slot.NewTask(store.View{}, m.st.View().Service("s"), cluster.SlotKey{Slot: 1}, cluster.StateRunning, time.Time{})
	task.ID = fmt.Sprint("t", task.Iteration)
	m.write(store.CreateTask(task), store.SetStatus(task.ID, cluster.Status{State: state, Err: err, At: time.Now()}))
	return task.ID
}

// shows checks the only warning after some seconds. If want is empty, there must be none.
func (m *manager) shows(want string) {
	m.t.Helper()
	time.Sleep(3 * minInterval)
	synctest.Wait()
	got := m.board.Warnings()
	if want == "" && len(got) == 0 {
		return
	}
	if len(got) != 1 || want == "" || !strings.HasPrefix(got[0], "WARNING: service s: "+want) {
		m.t.Errorf("warnings = %q, want %q", got, want)
	}
}

func job(set map[string]string) swarm.ServiceSpec {
	one := uint64(1)
	return swarm.ServiceSpec{
		Annotations: swarm.Annotations{Labels: set},
		Mode:        swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: &one, TotalCompletions: &one}},
	}
}

func TestAFailureOfRunsIsLoggedWhenItBeginsAndEnds(t *testing.T) {
	simulate(t, job(map[string]string{labels.Schedule: "@daily"}), func(m *manager) {
		m.shows("")
		for range 3 {
			m.run(cluster.StateFailed, "exit 7")
			m.shows("its scheduled run has failed: exit 7")
		}
		task := m.run(cluster.StateRunning, "")
		m.shows("its scheduled run has failed: exit 7")
		m.write(store.SetStatus(task, cluster.Status{State: cluster.StateComplete, At: time.Now()}))
		m.shows("")
		if log := m.log.String(); strings.Count(log, "\n") != 2 || strings.Count(log, "over: ") != 1 {
			m.t.Errorf("want two lines:\n%s", log)
		}
	})
}

func TestRunsThatWaitOrAreSkipped(t *testing.T) {
	simulate(t, job(map[string]string{labels.Schedule: "@daily"}), func(m *manager) {
		task := m.run(cluster.StatePending, "no suitable node")
		m.shows("")
		time.Sleep(patience)
		m.shows("its scheduled run waits: no suitable node")
		m.write(store.SetStatus(task, cluster.Status{State: cluster.StateRunning}))
		m.shows("")
		m.change(func(s *cluster.Service) {
			s.Scheduled = &cluster.Scheduled{Skips: []cluster.Skip{{At: time.Now(), Reason: "it hangs"}}}
		})
		m.shows("a scheduled run was skipped: it hangs")
		m.write(store.SetStatus(task, cluster.Status{State: cluster.StateComplete, At: time.Now()}))
		m.shows("")
	})
}

func TestAnInvalidScheduleOfCronjob(t *testing.T) {
	simulate(t, job(map[string]string{"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "often"}), func(m *manager) {
		m.shows("it is never started")
		m.write(store.Services.Delete(m.st.View().Service("s")))
		m.shows("")
	})
}

func TestWhatLoopsRecordIsShown(t *testing.T) {
	failed := &cluster.Hook{}
	failed.Fail("exit 1", "a line of its log")
	const hookText = "the post-update command has failed: exit 1; the next"
	for _, c := range []struct {
		edit func(*cluster.Service)
		want string
	}{
		{func(s *cluster.Service) { s.FollowErr = "a:1: denied" }, "its image cannot be followed: a:1: denied"},
		{func(s *cluster.Service) { s.Followed = &cluster.Followed{Failure: "a:1 has failed"} }, "the followed image a:1 has failed"},
		{func(s *cluster.Service) { s.Hook = failed }, hookText},
		{func(s *cluster.Service) { s.Update = &swarm.UpdateStatus{Message: failed.Failure} }, hookText},
		{func(s *cluster.Service) { s.ScaleErr = "no room" }, "it cannot scale with the load: no room"},
	} {
		simulate(t, swarm.ServiceSpec{Annotations: swarm.Annotations{Labels: map[string]string{labels.Scale: "1..2"}}}, func(m *manager) {
			m.change(c.edit)
			m.shows(c.want)
		})
	}
}

func TestAHookThatWasRolledBackIsShownForADay(t *testing.T) {
	failed := &cluster.Hook{}
	failed.Fail("exit 1", "")
	simulate(t, swarm.ServiceSpec{}, func(m *manager) {
		m.change(func(s *cluster.Service) {
			s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackCompleted, StartedAt: new(time.Now()), Message: failed.Failure}
		})
		m.shows("the post-update command has failed")
		time.Sleep(rollbackAge)
		m.shows("")
	})
}
