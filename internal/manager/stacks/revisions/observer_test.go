package revisions

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestAnUndoIsNotJudgedByCrashesFromBeforeTheUpdate(t *testing.T) {
	s, index := store.New(), uint64(0)
	now := func() time.Time { return time.Unix(int64(index), 0) }
	apply := func(change store.Change) {
		t.Helper()
		index++
		if err := s.Apply(index, store.Entry{At: now(), Changes: []store.Change{change}}); err != nil {
			t.Fatal(err)
		}
	}

	specOf := func(image string) *swarm.ServiceSpec {
		spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web"}}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: image}
		return spec
	}
	update := func(image string) {
		service := *s.View().Service("web")
		service.Previous, service.Spec = service.Spec, specOf(image)
		apply(store.Services.Update(&service))
	}
	crash := func(id string) {
		task := slot.NewTask(store.View{}, s.View().Service("web"), cluster.SlotKey{Slot: 1}, cluster.StateRunning, time.Time{})
		task.ID = id
		apply(store.CreateTask(task))
		apply(store.SetStatus(id, cluster.Status{State: cluster.StateFailed, At: now()}))
	}

	apply(store.Services.Create(&cluster.Service{ID: "web", Spec: specOf("v1")}))
	crash("before")
	update("v2")
	crash("of the update")
	update("v1")
	crash("of the undo")

	var got []string
	for _, task := range (&observer{v: s.View()}).presentTasks(s.View().Service("web")) {
		got = append(got, task.ID)
	}
	if !slices.Equal(got, []string{"of the undo"}) {
		t.Errorf("the undo is judged by the tasks %q", got)
	}
}
