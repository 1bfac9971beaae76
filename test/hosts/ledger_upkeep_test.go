package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestLedgerLosesNothing upgrades all nodes from this build to itself, restarts daemons and updates the reference
// application. It must lose no request and no acknowledged row. With SKEP_LONG=1 there are 20 restarts and 20 updates.
func TestLedgerLosesNothing(t *testing.T) {
	t.Parallel()
	inCloud(t, func(t *testing.T) {
		rounds := 2
		if os.Getenv("SKEP_LONG") != "" {
			rounds = 20
		}
		nodes := []string{"w1", "m1", "m2", "m3"}
		installed := t.TempDir()
		if out, err := exec.Command("cp", skepBin(), skepBin()+"d", installed).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		f, replace := fleetOf(t, filepath.Join(installed, "skep"), nodes)
		f.swarm(nodes[1:], nodes[:1])
		l := f.newLedger("m1", "w1", nodes)
		l.deploy(f)
		l.waitServing(f, nodes...)

		t.Run("upgrade", func(t *testing.T) {
			f := f.in(t)
			l.losesNoRequest(f, nodes, func() {
				for _, m := range nodes {
					f.waitNewDaemon(m, func() { replace(m) })
				}
			})
		})
		for _, program := range []string{"skep", "skepd"} { // as a package manager does
			if err := os.Remove(filepath.Join(installed, program)); err != nil {
				t.Fatal(err)
			}
		}
		t.Run("restarts and updates", func(t *testing.T) {
			f := f.in(t)
			l.losesNoRequest(f, nodes, func() {
				for i := range rounds {
					f.restartDaemon(nodes[i%len(nodes)], []string{"TERM", "KILL", "TERM"}[i%3])
					l.deploy(f)
				}
			})
		})
		l.checkRows(f)
		l.checkVolumeUsers(f, 1)
	})
}

// TestLedgerOnOneNode runs the reference application on a single node. It loses no request when the daemon restarts,
// or in an update. Its database takes 70 seconds to stop, and no other task gets the volume meanwhile.
func TestLedgerOnOneNode(t *testing.T) {
	t.Parallel()
	inCloud(t, func(t *testing.T) {
		nodes := []string{"m1"}
		f := newCloudFleet(t, nodes...)
		f.swarm(nodes, nil)
		l := f.newLedger("m1", "m1", nodes)
		l.deploy(f)
		l.waitServing(f, nodes...)

		t.Run("restart and update", func(t *testing.T) {
			f := f.in(t)
			l.losesNoRequest(f, nodes, func() {
				f.restartDaemon("m1", "TERM")
				l.deploy(f)
			})
		})
		dbTasks := 1
		replaceDatabase := func(f *fleet, stopTime time.Duration, replace func()) {
			l.stopSlowly(f, stopTime)
			end := l.write(f, nodes...)
			replace()
			dbTasks++
			end()
			l.waitServing(f, nodes...)
			l.checkVolumeUsers(f, dbTasks)
		}
		t.Run("slow stop in an update", func(t *testing.T) {
			f := f.in(t)
			replaceDatabase(f, 70*time.Second, func() { f.do("m1", "service update --quiet --no-resolve-image --force ledger_db") })
		})
		t.Run("slow stop after stack rm", func(t *testing.T) {
			f, stopTime := f.in(t), 15*time.Second
			if os.Getenv("SKEP_LONG") != "" {
				stopTime = 70 * time.Second
			}
			replaceDatabase(f, stopTime, func() {
				f.do("m1", "stack rm ledger")
				l.deploy(f)
			})
		})
		l.checkRows(f)
	})
}

// restartDaemon ends a machine's daemon with a signal, and waits as waitNewDaemon does.
func (f *fleet) restartDaemon(machine, signal string) {
	f.t.Helper()
	f.waitNewDaemon(machine, func() { f.inside(machine, "kill -"+signal+" $(cat /run/skep.pid)") })
}

// waitNewDaemon calls end, and waits until the machine has another daemon that is active in the swarm.
func (f *fleet) waitNewDaemon(machine string, end func()) {
	f.t.Helper()
	pid := func() string {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/root/run/skep.pid", f.pid(machine))) // missing between two daemons
		return string(text)
	}
	old := pid()
	end()
	f.eventually("the daemon of "+machine+" is back", func() string {
		if now := pid(); now == old || now == "" {
			return "there is no new process"
		}
		if r := f.try(machine, "info --format", "{{.Swarm.LocalNodeState}} {{.Swarm.Error}}"); strings.TrimSpace(r.out) != "active" {
			return r.out + r.err
		}
		return ""
	})
}
