// Package durability plays random sequences of ordinary commands against a database, on a fake clock. The managers' calls
// and loops, the agents and the volume stores are real. Every acknowledged write must be in the volume in use, unless a
// command that names the loss has given it up, and the last good backup must stay.
package durability

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/testenv"
)

const commandsPerSeed = 25

func TestNoOrdinaryCommandLosesData(t *testing.T) {
	for _, n := range testenv.Seeds(t, 10) {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, n)
				for range commandsPerSeed {
					w.command()
					w.pass(time.Duration([]int{0, 1, 3, 8, 20}[w.IntN(5)]) * time.Second)
				}
				w.heal()
			})
		})
	}
}

// world is a production swarm with its user, and whatever else uses its backup target.
type world struct {
	*rand.Rand
	t      *testing.T
	dir    string
	ids    atomic.Int64
	bucket bucket
	model  model
	prod   *site
	other  *site // staging or a restored copy; may be nil

	hasImageVolume bool
	image          agent.Image
	app            app
	lostDisk       bool // a host has run without the disk of its volumes
	recoveries     recoveries
	history        []string
	failure        atomic.Pointer[string]
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{Rand: rand.New(rand.NewPCG(seed, 0)), t: t}
	var err error
	if w.dir, err = os.MkdirTemp("/dev/shm", "skep-sim"); err != nil { // on a disk, the syncs would take most of the time
		w.dir = t.TempDir()
	}
	t.Cleanup(func() {
		time.Sleep(time.Minute) // for the goroutines that sleep
		os.RemoveAll(w.dir)
	})
	w.model.acked, w.model.fail = map[string][]byte{}, func(format string, args ...any) {
		w.failure.CompareAndSwap(nil, new(fmt.Sprintf(format, args...)))
	}
	if w.hasImageVolume = w.IntN(2) == 0; w.hasImageVolume {
		w.image = imageWithVolume()
	}
	byDefault := w.IntN(2) == 0
	swarmLabels := map[string]string{labels.KeepData: fmt.Sprint(byDefault)}
	w.app = app{stack: "shop", service: "db", volume: "shop_data", replicas: 1, keep: !byDefault}
	w.prod = w.newSite(w.newState(swarmLabels), "a", "b", "c")
	w.note("deploy, with an image's VOLUME: %t, keep-data by default: %t", w.hasImageVolume, byDefault)
	w.deploy()
	w.pass(3 * time.Second)
	return w
}

func (w *world) newID() string { return fmt.Sprintf("%04dxxxxxxxxxxxxxxxxxxxxx", w.ids.Add(1)) }

func (w *world) note(format string, args ...any) {
	w.history = append(w.history, time.Now().Format("15:04:05.0 ")+fmt.Sprintf(format, args...))
}

func (w *world) fatal(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s\n\n%s\n\n%s", fmt.Sprintf(format, args...), strings.Join(w.history, "\n"), w.prod)
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.fatal("%v", err)
	}
}

// pass lets time pass, in which clients write twice a second.
func (w *world) pass(d time.Duration) {
	w.t.Helper()
	for end := time.Now().Add(d); ; time.Sleep(500 * time.Millisecond) {
		synctest.Wait()
		w.followRecoveries()
		if w.model.write(w.prod, true); w.other != nil {
			w.model.write(w.other, false)
		}
		if failure := w.failure.Load(); failure != nil {
			w.fatal("%s", *failure)
		}
		if !time.Now().Before(end) {
			return
		}
	}
}

// await lets time pass without writes until done is true, and reports whether it has become so.
func await(limit time.Duration, done func() bool) bool {
	for end := time.Now().Add(limit); !done(); time.Sleep(500 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// checkBackups fails if a swarm has deleted a backup of another one, or if production has deleted the last backup that has
// a beginning of the present data, or the last one of data that was given up.
func (w *world) checkBackups() {
	var last *snapshot
	for _, s := range w.bucket.all() {
		if s.forgotten != nil && s.forgotten != s.writer {
			w.fatal("snapshot %.8s was deleted by another swarm", s.ID)
		}
		for name, content := range s.files {
			if s.writer == w.prod && strings.HasSuffix(name, "_data") && len(content) > 0 && bytes.HasPrefix(w.model.acked[namedVolume], content) {
				last = &s
			}
		}
	}
	if last != nil && last.forgotten != nil && !w.app.restored {
		w.fatal("snapshot %.8s, the last one of the present data, was deleted", last.ID)
	}
	for _, s := range w.bucket.all() {
		if s.forgotten != nil && slices.Contains(w.app.finalBackups, s.ID) {
			w.fatal("snapshot %.8s, the last one of data that was given up, was pushed out by backups of other data", s.ID)
		}
	}
}

// heal ends all faults, and requires that the database then runs. A user follows the advice of a waiting task only if a
// disk has been lost.
func (w *world) heal() {
	w.note("heal")
	for _, h := range w.prod.allHosts() {
		w.bringBack(h)
		w.setAvailability(h, "active")
	}
	w.removeFormerNodes()
	w.app.replicas = 1
	w.deploy()
	runs := func() bool {
		w.pass(0)
		v := w.prod.store.View()
		return slices.ContainsFunc(v.TasksOf(v.ServiceByName(w.app.name()).ID), func(t *cluster.Task) bool { return t.Active() && t.Status.Serving })
	}
	if !await(3*time.Minute, runs) && !w.lostDisk {
		w.fatal("the database does not run again")
	}
	w.pass(5 * time.Second)
	w.checkBackups()
}

var background = context.Background()

// awaitTransfer waits until a transfer has put its volumes in place or has failed, and reports which.
func (w *world) awaitTransfer(s *site, id string) bool {
	phase := func() cluster.TransferPhase {
		if t := store.Transfers.Get(s.store.View(), id); t != nil {
			return t.Phase
		}
		return cluster.TransferFailed
	}
	over := []cluster.TransferPhase{cluster.TransferStarting, cluster.TransferDone, cluster.TransferFailed}
	if !await(5*time.Minute, func() bool { return slices.Contains(over, phase()) }) {
		w.fatal("transfer %s does not end", id)
	}
	return phase() != cluster.TransferFailed
}
