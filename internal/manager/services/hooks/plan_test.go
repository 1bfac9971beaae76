package hooks

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// The node of a swarm of one is never Down: after a power cut it reports the task as failed.
func TestACommandIsRepeatedAfterAPowerCut(t *testing.T) {
	st, now := store.New(), time.Now()
	write := func(changes ...store.Change) {
		t.Helper()
		if err := st.Apply(st.View().Index()+1, store.Entry{At: now, Changes: changes}); err != nil {
			t.Fatal(err)
		}
	}
	pass := func(nextJob string) *cluster.Hook {
		p := planner{now: now, v: st.View(), newID: func() string { return nextJob }, tail: func(string) string { return "" }}
		p.plan(st.View().Service("s"))
		for _, group := range p.todo {
			write(group...)
		}
		return st.View().Service("s").Hook
	}
	spec := &swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: "s", Labels: map[string]string{labels.HookPre: "migrate"}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{}},
	}
	write(store.Services.Create(&cluster.Service{ID: "s", Spec: spec, Hook: &cluster.Hook{Next: spec}}))
	pass("first")
	cut := func(job, next string) *cluster.Hook {
		task := slot.NewTask(store.View{}, st.View().Service(job), cluster.SlotKey{Slot: 1}, cluster.StateRunning, time.Time{})
		task.ID = "task-" + job
		write(store.CreateTask(task), store.SetStatus(task.ID, cluster.Status{State: cluster.StateFailed, Err: statustext.HostWentDown}))
		pass("")
		return pass(next)
	}
	if h := cut("first", "second"); h == nil || h.Failure != "" || h.Job != "second" {
		t.Fatalf("hook = %+v, want a second job", h)
	}
	cut("second", "third")
	if h := cut("third", "fourth"); h == nil || !strings.Contains(h.Failure, "its host went down 3 times") {
		t.Errorf("hook = %+v, want a failure, since the command may be the cause", h)
	}
}

func TestANewLeaderWaitsForTheResultOfACommand(t *testing.T) {
	now := time.Now()
	job := &cluster.Service{ID: "job", JobStarted: now.Add(-time.Hour), HookOf: &cluster.HookJob{Timeout: time.Second}}
	for leads, ended := range map[time.Duration]bool{0: false, 5 * time.Minute: true} {
		p := planner{now: now, electedAt: now.Add(-leads), v: store.New().View()}
		if r := p.result(job); r.ended != ended {
			t.Errorf("%v after the election: %+v", leads, r)
		}
	}
}
