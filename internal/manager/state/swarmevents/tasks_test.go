package swarmevents

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestTaskLifecycleEvents: the leader, which also has observed states, publishes the same events as
// followers. A manager that got a snapshot only misses what happened in between.
func TestTaskLifecycleEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stores []*store.Store
		told := make([][]string, 3)
		for i := range told {
			st := store.New()
			stores = append(stores, st)
			go (&Watcher{State: func() (*store.Store, error) { return st, nil }, Publish: func(typ events.Type, action events.Action, actor events.Actor) {
				if a := actor.Attributes; typ == eventbus.Task {
					told[i] = append(told[i], strings.TrimSpace(fmt.Sprint(action, " ", a["name"], " on ", a[cluster.LabelNodeID], " of ",
						a[cluster.LabelServiceName], ": ", a["desired"], ", ", a["state"], " ", a["exitCode"], " ", a["reason"])))
				}
			}}).Run(t.Context())
		}
		synctest.Wait()
		var index uint64
		apply := func(to []*store.Store, cs ...store.Change) {
			t.Helper()
			index++
			for _, st := range to {
				if err := st.Apply(index, store.Entry{At: time.Now(), Changes: cs}); err != nil {
					t.Fatal(err)
				}
			}
		}
		leader, all := stores[0], stores
		apply(all, store.Services.Create(&cluster.Service{ID: "s", Spec: service("a:1", 1)}))
		apply(all, store.CreateTask(&cluster.Task{ID: "t", ServiceID: "s", SpecVersion: 1, Slot: 1, Desired: cluster.StateRunning, Status: cluster.Status{State: cluster.StateNew}}))
		leader.Observe("t", cluster.Status{State: cluster.StatePending})
		c := *leader.View().Task("t")
		c.NodeID = "n"
		apply(all, store.UpdateTask(&c), store.SetStatus("t", cluster.Status{State: cluster.StateAssigned}))
		leader.Observe("t", cluster.Status{State: cluster.StatePreparing})
		leader.Observe("t", cluster.Status{State: cluster.StateRunning, ContainerID: "c", At: time.Now().Add(time.Second)})
		apply(stores[:2], store.SetStatus("t", cluster.Status{State: cluster.StateRunning, ContainerID: "c", At: time.Now().Add(time.Second)}))
		apply(stores[:2], store.SetStatus("t", cluster.Status{
			State: cluster.StateFailed, ContainerID: "c", ExitCode: 3, Err: "task: non-zero exit (3)", At: time.Now().Add(2 * time.Second)}))
		var snapshot bytes.Buffer
		if err := leader.Freeze().Write(&snapshot); err != nil {
			t.Fatal(err)
		}
		if err := stores[2].Restore(&snapshot); err != nil {
			t.Fatal(err)
		}
		c = *leader.View().Task("t")
		c.Desired = cluster.StateShutdown
		apply(all, store.UpdateTask(&c))
		apply(all, store.Services.Delete(leader.View().Service("s")))
		apply(all, store.DeleteTask(leader.View().Task("t")))

		want := []string{
			"create web.1.t on  of web: running, new",
			"update web.1.t on n of web: running, assigned",
			"update web.1.t on n of web: running, running",
			"update web.1.t on n of web: running, failed 3 task: non-zero exit (3)",
			"update web.1.t on n of web: shutdown, failed 3 task: non-zero exit (3)",
			"remove web.1.t on n of web: shutdown, failed 3 task: non-zero exit (3)",
		}
		for i, got := range told {
			want := want
			if i == 2 {
				want = append(want[:2:2], want[3:]...)
			}
			if d := cmp.Diff(want, got); d != "" {
				t.Errorf("manager %d, want - got +:\n%s", i, d)
			}
		}
	})
}
