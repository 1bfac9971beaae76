package follow

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const (
	first  = "sha256:1111111111111111111111111111111111111111111111111111111111111111"
	second = "sha256:2222222222222222222222222222222222222222222222222222222222222222"
	third  = "sha256:3333333333333333333333333333333333333333333333333333333333333333"
)

// world is a store with services, and a registry in which all tags lead to one digest.
type world struct {
	t        *testing.T
	st       *store.Store
	index    uint64
	now      time.Time
	digest   string
	err      string // of the registry
	answers  map[image]answer
	services reconcile.ServiceSet
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, st: store.New(), now: time.Date(2026, 12, 24, 12, 0, 0, 0, time.UTC), digest: first, answers: map[image]answer{}}
	w.services.Has = involved
	w.write(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format}))
	return w
}

func (w *world) write(changes ...store.Change) {
	w.t.Helper()
	w.index++
	if err := w.st.Apply(w.index, store.Entry{At: w.now, Changes: changes}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) create(id, ref string, labels ...string) {
	w.t.Helper()
	spec := &swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: ref}}}
	spec.Name, spec.Labels = id, map[string]string{"skep.follow": "1h"}
	for i := 0; i < len(labels); i += 2 {
		spec.Labels[labels[i]] = labels[i+1]
	}
	w.write(store.Services.Create(&cluster.Service{ID: id, Spec: spec}))
}

// run lets time pass, in steps of a minute, and returns how many requests the registry got.
func (w *world) run(d time.Duration) (requests int) {
	w.t.Helper()
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(time.Minute) {
		v := w.st.View()
		todo, ask, _ := Plan(w.now, v, w.services.In(v), w.answers)
		for img, every := range ask {
			requests++
			w.answers[img] = answer{w.digest, w.err, w.now, every}
		}
		for _, group := range todo {
			w.write(group...)
		}
	}
	return requests
}

func (w *world) has(id, want string) {
	w.t.Helper()
	if got := w.st.View().Service(id).Spec.TaskTemplate.ContainerSpec.Image; got != want {
		w.t.Errorf("%s has the image %s, want %s", id, got, want)
	}
}

func TestAServiceFollowsItsImage(t *testing.T) {
	w := newWorld(t)
	w.create("web", "nginx:1@"+first)
	w.create("same", "docker.io/library/nginx:1@"+first)
	if n := w.run(3 * time.Hour); n != 3 {
		t.Errorf("the registry got %d requests in three hours, want one each hour for both services", n)
	}
	w.has("web", "nginx:1@"+first)
	w.digest = second
	w.run(65 * time.Minute)
	w.has("web", "nginx:1@"+second)
	if s := w.st.View().Service("web"); s.Previous == nil || s.Previous.TaskTemplate.ContainerSpec.Image != "nginx:1@"+first {
		t.Errorf("it cannot be rolled back: %+v", s.Previous)
	}
}

func TestAnImageThatWasRolledBackIsNotTriedAgain(t *testing.T) {
	w := newWorld(t)
	w.create("web", "nginx:1@"+first)
	w.digest = second
	w.run(2 * time.Hour)
	w.has("web", "nginx:1@"+second)
	s := *w.st.View().Service("web")
	s.Spec, s.Previous = s.Previous, s.Spec
	s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackCompleted}
	w.write(store.Services.Update(&s))
	w.run(5 * time.Hour)
	w.has("web", "nginx:1@"+first)
	w.digest = third
	w.run(2 * time.Hour)
	w.has("web", "nginx:1@"+third)
}

func TestUpdatesWaitForAgeWindowAndEachOther(t *testing.T) {
	w := newWorld(t)
	w.create("old", "nginx:1@"+first, "skep.follow.age", "24h")
	w.create("night", "nginx:1@"+first, "skep.follow.window", "01:00-05:00 Europe/Berlin")
	w.digest = second
	w.run(11 * time.Hour) // until 23:00 UTC
	w.has("night", "nginx:1@"+first)
	w.run(2 * time.Hour)
	w.has("night", "nginx:1@"+second)
	w.run(9 * time.Hour)
	w.has("old", "nginx:1@"+first)
	s := *w.st.View().Service("night")
	s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating}
	w.write(store.Services.Update(&s))
	w.run(4 * time.Hour)
	w.has("old", "nginx:1@"+first) // the other update has not ended
	s = *w.st.View().Service("night")
	s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateCompleted}
	w.write(store.Services.Update(&s))
	w.run(10 * time.Minute)
	w.has("old", "nginx:1@"+second)
}

func TestAStuckUpdateHoldsUpOthersOnlyForAWhile(t *testing.T) {
	w := newWorld(t)
	w.create("stuck", "nginx:1@"+first)
	w.digest = second
	w.run(2 * time.Hour)
	s := *w.st.View().Service("stuck")
	s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating, StartedAt: new(w.now)}
	w.write(store.Services.Update(&s))
	w.create("web", "nginx:2@"+first)
	w.run(10 * time.Minute)
	w.has("web", "nginx:2@"+first)
	w.run(10 * time.Minute)
	w.has("web", "nginx:2@"+second)
}

func TestTag(t *testing.T) {
	for ref, want := range map[string]string{
		"nginx": "nginx:latest", "nginx:1": "nginx:1", "nginx:1@" + first: "nginx:1", "nginx@" + first: "",
		"localhost:5000/a/b:2@" + first: "localhost:5000/a/b:2", "Not valid": "",
	} {
		if got := Tag(ref); got != want {
			t.Errorf("%s: got %q, want %q", ref, got, want)
		}
	}
}

func TestImagesAreLeftToTheProgramOfTheLabelsWhileItRuns(t *testing.T) {
	w := newWorld(t)
	w.create("web", "nginx:1@"+first, "skep.follow", "", "gantry.services.excluded", "false")
	w.create("gantry", "shizunge/gantry:latest", "skep.follow", "")
	w.digest = second
	if n := w.run(time.Hour); n != 0 {
		t.Errorf("the registry got %d requests while gantry runs", n)
	}
	w.write(store.Services.Delete(w.st.View().Service("gantry")))
	w.run(10 * time.Minute)
	w.has("web", "nginx:1@"+second)
	if s := w.st.View().Service("web"); slot.FailureAction(s, s.Spec) != swarm.UpdateFailureActionRollback {
		t.Error("a failed update would not be rolled back, as gantry does")
	}
}

func TestANewImageWaitsForTheCommandBeforeUpdates(t *testing.T) {
	w := newWorld(t)
	w.create("web", "nginx:1@"+first, "skep.hook.pre-update", "migrate")
	w.digest = second
	w.run(2 * time.Hour)
	w.has("web", "nginx:1@"+first)
	if s := w.st.View().Service("web"); !s.Hook.Before() || current(s) != second {
		t.Errorf("the new image does not wait for the command: %+v", s.Hook)
	}
}

func TestARollbackOfATagWithoutADigestLeavesTheNewImage(t *testing.T) {
	w := newWorld(t)
	w.create("web", "nginx:1", "skep.follow.age", "3h")
	w.run(time.Hour)
	w.digest = second // it is replaced before it is old enough
	w.run(2 * time.Hour)
	w.digest = third
	w.run(5 * time.Hour)
	w.has("web", "nginx:1@"+third)
	s := *w.st.View().Service("web")
	slot.RollBack(&s, "", w.now)
	w.write(store.Services.Update(&s))
	w.run(5 * time.Hour)
	w.has("web", "nginx:1@"+first)
}

func TestADrillFollowsNoImage(t *testing.T) {
	w := newWorld(t)
	w.create("web", "nginx:1@"+second)
	c := *w.st.View().Cluster()
	c.Drill = true
	w.write(store.PutCluster(&c))
	w.run(3 * time.Hour)
	w.has("web", "nginx:1@"+second)
}

func TestASealedStackGetsTheDigestThatItFollows(t *testing.T) {
	w := newWorld(t)
	w.write(store.Stacks.Create(&cluster.Stack{Name: "shop", Seal: &cluster.Seal{}, Images: []string{first}}))
	w.create("shop_web", "nginx:1@"+first, cluster.LabelStack, "shop")
	w.create("other", "nginx:1@"+first)
	if n := w.run(time.Minute); n != 2 {
		t.Errorf("the registry got %d requests, want one with the rights of the stack and one without", n)
	}
	w.digest = second
	w.run(2 * time.Hour)
	w.has("shop_web", "nginx:1@"+second)
	if got := store.Stacks.Get(w.st.View(), "shop").Images; len(got) != 2 || got[1] != second {
		t.Errorf("the stack has the images %v", got)
	}
}
