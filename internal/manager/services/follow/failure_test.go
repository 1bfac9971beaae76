package follow

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestTheErrorOfARegistryIsRecordedWhileItLasts(t *testing.T) {
	w := newWorld(t)
	w.create("web", "nginx:1@"+first)
	wants := func(want string) {
		t.Helper()
		w.run(2 * time.Hour)
		if got := w.st.View().Service("web").FollowErr; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	w.digest, w.err = "", "reset at port 40001"
	wants("nginx:1: reset at port 40001")
	w.err = "reset at port 40002"
	wants("nginx:1: reset at port 40001")
	w.err = "denied"
	wants("nginx:1: denied")
	w.digest, w.err = first, ""
	wants("")
}

func TestAFailedImageIsRecordedUntilTheNextOne(t *testing.T) {
	for state, want := range map[cluster.State]string{
		cluster.StateFailed:  "nginx:1@" + second + " has failed: exit 3",
		cluster.StateRunning: "", // a user has rolled it back
	} {
		w := newWorld(t)
		w.create("web", "nginx:1@"+first)
		w.digest = second
		w.run(2 * time.Hour)
		s := *w.st.View().Service("web")
		task := slot.NewTask(store.View{}, &s, cluster.SlotKey{Slot: 1}, cluster.StateShutdown, time.Time{})
		task.ID = "t"
		w.write(store.CreateTask(task), store.SetStatus("t", cluster.Status{State: state, Err: "exit 3"}))
		s.Spec, s.Previous, s.Update = s.Previous, s.Spec, &swarm.UpdateStatus{State: swarm.UpdateStateRollbackCompleted}
		w.write(store.Services.Update(&s))
		w.run(time.Hour)
		if got := w.st.View().Service("web").Followed.Failure; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		w.digest = third
		w.run(2 * time.Hour)
		if got := w.st.View().Service("web").Followed.Failure; got != "" {
			t.Errorf("with the next image: %q", got)
		}
	}
}
