package agent

import (
	"log/slog"
	"os"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/faultfs/filestest"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// TestSaveIsAtomic: whichever file operation fails, a restart finds the old or the new record, and a save
// succeeds once the disk works again.
func TestSaveIsAtomic(t *testing.T) {
	dir := t.TempDir()
	filestest.EachOnce(t, dir, func(t *testing.T, faulty func(func())) {
		home, err := os.MkdirTemp(dir, "")
		if err != nil {
			t.Fatal(err)
		}
		a := &Agent{cfg: Config{Dir: home}, log: slog.New(slog.DiscardHandler)}
		at := func(s cluster.State) record {
			return record{Task: &nodeapi.WantedTask{ID: "t1", Desired: s, Spec: &swarm.TaskSpec{}}}
		}
		has := func() cluster.State {
			t.Helper()
			all, err := a.load()
			if err != nil || len(all) != 1 {
				t.Fatalf("%d tasks, %v", len(all), err)
			}
			return all[0].Task.Desired
		}
		if err := a.save(at(cluster.StateReady)); err != nil {
			t.Fatal(err)
		}
		var saved error
		faulty(func() { saved = a.save(at(cluster.StateRunning)) })
		if got := has(); got != cluster.StateRunning && (saved == nil || got != cluster.StateReady) {
			t.Errorf("state on disk = %v after a save that returned %v, want the old or the new state", got, saved)
		}
		if err := a.save(at(cluster.StateShutdown)); err != nil || has() != cluster.StateShutdown {
			t.Errorf("%v, %v", has(), err)
		}
	})
}
