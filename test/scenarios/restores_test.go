package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// wiki is the service of that name: it has a database that is dumped, and uploads.
type wiki struct{ *fleet.Fleet }

const loadRows = "sh -c 'cat /tmp/stdin >/d/rows'"

func inWiki(t *testing.T, scenario func(*testing.T, wiki)) {
	inSwarm(t, "m1 w1 w2 w3", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "node update --availability drain m1")
		backups.AddShare(f, "m1")
		f.Do("m1", "service create -q --no-resolve-image --name wiki --keep-data --mount src=pages,dst=/d --mount src=uploads,dst=/u --backup @yearly",
			"--backup-command", "sh -c 'test ! -e /d/rows || cat /d/rows'", "--backup-load-command", loadRows, "busybox", "sleep", "1000d")
		w := wiki{f}
		w.write("old")
		f.Do("m1", "backup run wiki")
		w.write("new")
		scenario(t, w)
	})
}

func (w wiki) write(text string) {
	w.Do("m1", "exec wiki.1 sh -c", "echo "+text+" >/d/rows; echo "+text+" >/u/file")
}

func (w wiki) has(rows, file string) {
	w.T.Helper()
	w.Running("m1", "wiki", 1)
	w.OutputIs(rows+"\n"+file, "m1", "exec wiki.1 sh -c", "cat /d/rows; cat /u/file")
}

func TestTheVolumesBesideADumpAreCopiedAndRestoredWithIt(t *testing.T) {
	inWiki(t, func(t *testing.T, w wiki) {
		var plan skepapi.RestorePlan
		if err := w.Call("m1", "POST", "/skep/backups/restore", skepapi.ServiceRestore{Service: "wiki"}, &plan); err != nil || len(plan.Restores) != 2 {
			t.Fatalf("the plan is %+v: %v", plan, err)
		}
		time.Sleep(2 * time.Minute) // without a client
		w.has("old", "old")

		w.write("new")
		w.Skep("machine", "kill", w.Running("m1", "wiki", 1)[0].Node)
		w.Prints("m1", "volume ls --nodes", "node is down")
		w.Says("The dump is loaded", "m1", "backup restore wiki")
		w.has("old", "old")
		w.Do("m1", "backup run wiki")
	})
}

func TestALostNodeIsRecoveredFromADump(t *testing.T) {
	inWiki(t, func(t *testing.T, w wiki) {
		lost := w.Running("m1", "wiki", 1)[0].Node
		w.Skep("machine", "kill", lost)
		w.Prints("m1", "service ps --no-trunc wiki", "skep node recover "+lost)

		w.Says("The dump is loaded", "m1", "node recover --yes "+lost)
		w.has("old", "old")
		await.Warning(w.Fleet, "m1", false, "started empty")
	})
}

func TestARecoveryFailsIfItsDumpDoesNotLoad(t *testing.T) {
	inWiki(t, func(t *testing.T, w wiki) {
		w.Do("m1", "service update -d wiki --backup-load-command", "sh -c 'echo role exists >&2; exit 3'")
		lost := w.Running("m1", "wiki", 1)[0].Node
		w.Skep("machine", "kill", lost)
		w.Prints("m1", "service ps --no-trunc wiki", "skep node recover "+lost)

		w.Refused(1, "role exists", "m1", "node recover --yes "+lost)
	})
}

func TestADumpThatDoesNotLoadLeavesTheServiceOnItsData(t *testing.T) {
	inWiki(t, func(t *testing.T, w wiki) {
		w.Do("m1", "service update -d wiki --backup-load-command", "sh -c 'echo half >/d/rows; echo role exists >&2; exit 3'")
		r := w.Try("m1", "backup restore --volume pages wiki")
		if contains(t, r.Err, "role exists", "The service has its former data again"); r.Exit != 1 || strings.Contains(r.Err, "Delete any") {
			t.Errorf("the restore: %+v", r)
		}
		w.has("new", "new")
		await.Warning(w.Fleet, "m1", true, "was not restored", "exited with 3")
		await.Warning(w.Fleet, "m1", false, "started empty")

		w.Do("m1", "service update -d wiki --backup-load-command", loadRows)
		w.Do("m1", "backup restore wiki")
		w.has("old", "old")
		await.Warning(w.Fleet, "m1", false, "was not restored")
	})
}

func TestABackupHasAllStoppedReplicas(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		backups.AddShare(f, "m1")
		f.Do("m1", "service create -q --name kv --keep-data --backup @yearly --replicas 3 --mount src=v{{.Task.Slot}},dst=/d busybox sh -c",
			"echo rows >/d/file; sleep 1d")
		f.Do("m1", "service scale -d kv=0")
		time.Sleep(time.Minute)
		f.Do("m1", "backup run kv")
		contains(t, f.Do("m1", "backup ls kv"), "v1", "v2", "v3")
	})
}

func TestARestoreThatWouldNotReachItsServiceIsRefused(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		backups.AddShare(f, "m1")
		f.Do("m1", "service create -q --name db --keep-data --backup @yearly --mount src=data,dst=/d busybox sh -c", "echo rows >/d/file; sleep 1d")
		f.Do("m1", "backup run db")
		f.Do("m1", "service update -q --mount-add src=other,dst=/d db")
		f.Refused(1, "db does not mount the volume data, but other", "m1", "backup restore db")
		first := backups.Of(f, "m1", "db")[0].ID

		f.Refused(1, "a new volume other has replaced", "m1", "backup run db")
		f.Refused(1, "Newer backups look incomplete, and were skipped: see 'skep backup ls db'", "m1", "backup restore db")
		f.Do("m1", "backup restore "+first)
	})
}

func TestASlowBackupSaysThatItRuns(t *testing.T) {
	inWiki(t, func(t *testing.T, w wiki) {
		if r := w.Try("m1", "backup run wiki"); r.Exit != 0 || strings.Contains(r.Err, "still") {
			t.Errorf("a quick backup: %+v", r)
		}

		w.Do("m1", "service update -q wiki --backup-command", "sh -c 'sleep 60; cat /d/rows'")
		if r := w.Try("m1", "backup run wiki"); r.Exit != 0 || !strings.Contains(r.Err, "wiki: still running") {
			t.Errorf("a slow backup: %+v", r)
		}
	})
}

func TestTheRemovalOfANodeNamesTheVolumesThatWereSetAside(t *testing.T) {
	inWiki(t, func(t *testing.T, w wiki) {
		node := w.Running("m1", "wiki", 1)[0].Node
		w.Do("m1", "backup restore wiki")
		aside := w.Do(node, "volume ls -q --filter name=^uploads"+cluster.AsideMark)
		w.Prints("m1", "volume ls --nodes", aside)

		move := "volume move " + aside + " "
		w.Refused(1, "skep "+move+"NODE", "m1", "node rm "+node)

		other := "w1"
		if node == other {
			other = "w2"
		}
		w.Do("m1", move+other)
		w.OutputIs(aside, other, "volume ls -q --filter name=^"+aside)
		w.Says("on a manager: skep "+move+"NODE", other, "swarm leave")

		w.Prints("m1", "node ls --filter name="+other, "Down")
		w.Says("bring the node back, and move it: skep "+move+"NODE", "m1", "node rm "+other)
	})
}
