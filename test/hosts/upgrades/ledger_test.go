//go:build root

package upgrades

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/ledger"
	"github.com/skep-dev/skep/test/hosts/fixtures/releases"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestLedgerLosesNothing upgrades all nodes from this build to itself, restarts daemons and updates the reference
// application. It must lose no request and no acknowledged row. TestUpgrade shows the same with one update.
func TestLedgerLosesNothing(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	cloud.Run(t, func(t *testing.T) {
		const rounds = 20
		nodes := []string{"w1", "m1", "m2", "m3"}
		installed := t.TempDir()
		if out, err := exec.Command("cp", fleet.SkepBin(), fleet.SkepBin()+"d", installed).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		f, replace := releases.NewFleet(t, filepath.Join(installed, "skep"), nodes)
		f.Swarm(nodes[1:], nodes[:1])
		l := ledger.New(f, "m1", "w1", nodes)
		l.Deploy(f)
		l.WaitServing(f, nodes...)

		t.Run("upgrade", func(t *testing.T) {
			f := f.In(t)
			l.LosesNoRequest(f, nodes, func() {
				for _, m := range nodes {
					daemons.WaitNew(f, m, func() { replace(m) })
				}
			})
		})
		for _, program := range []string{"skep", "skepd"} { // as a package manager does
			if err := os.Remove(filepath.Join(installed, program)); err != nil {
				t.Fatal(err)
			}
		}
		t.Run("restarts and updates", func(t *testing.T) {
			f := f.In(t)
			l.LosesNoRequest(f, nodes, func() {
				for i := range rounds {
					daemons.Restart(f, nodes[i%len(nodes)], []string{"TERM", "KILL", "TERM"}[i%3])
					l.Deploy(f)
				}
			})
		})
		l.CheckRows(f)
		l.CheckVolumeUsers(f, 1)
	})
}

// TestLedgerOnOneNode runs the reference application on a single node. It loses no request when the daemon restarts,
// or in an update. Its database takes 70 seconds to stop, and no other task gets the volume meanwhile.
func TestLedgerOnOneNode(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	cloud.Run(t, func(t *testing.T) {
		nodes := []string{"m1"}
		f := cloud.NewFleet(t, nodes...)
		f.Swarm(nodes, nil)
		l := ledger.New(f, "m1", "m1", nodes)
		l.Deploy(f)
		l.WaitServing(f, nodes...)

		t.Run("restart and update", func(t *testing.T) {
			f := f.In(t)
			l.LosesNoRequest(f, nodes, func() {
				daemons.Restart(f, "m1", "TERM")
				l.Deploy(f)
			})
		})
		dbTasks := 1
		replaceDatabase := func(f *fleet.Fleet, stopTime time.Duration, replace func()) {
			l.StopSlowly(f, stopTime)
			end := l.Write(f, nodes...)
			replace()
			dbTasks++
			end()
			l.WaitServing(f, nodes...)
			l.CheckVolumeUsers(f, dbTasks)
		}
		t.Run("slow stop in an update", func(t *testing.T) {
			f := f.In(t)
			replaceDatabase(f, 70*time.Second, func() { f.Do("m1", "service update --quiet --no-resolve-image --force ledger_db") })
		})
		t.Run("slow stop after stack rm", func(t *testing.T) {
			f := f.In(t)
			replaceDatabase(f, 70*time.Second, func() {
				f.Do("m1", "stack rm ledger")
				l.Deploy(f)
			})
		})
		l.CheckRows(f)
	})
}
