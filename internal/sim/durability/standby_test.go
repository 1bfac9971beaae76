package durability

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/testenv"
)

// TestARecoveryLosesOnlyWhatItHasNamed loses, partitions and hangs hosts and fills their disks, also during passes. Nothing is
// lost without a recovery. One gives up only the writes after the time that it names, and those stay on some disk.
func TestARecoveryLosesOnlyWhatItHasNamed(t *testing.T) {
	const otherDiskBeforeAStart = 119
	for _, n := range append(testenv.Seeds(t, 10), otherDiskBeforeAStart) {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, n)
				if n%2 == 0 {
					w.recoverAutomatically()
				}
				w.pass(100 * time.Second)

				for range 14 {
					w.fault()
					w.passUntilAnyMoment()
				}

				for _, h := range w.prod.allHosts() {
					h.full.Store(false)
				}
				w.heal()
				w.checkGivenUpWrites()
			})
		})
	}
}

// recoveries is what the world knows of the recoveries of its volume.
type recoveries struct {
	last    string // the copy that the last one has replaced
	byHand  bool   // a user has asked for the next one
	givenUp [][]byte
}

func (w *world) recoverAutomatically() {
	w.note("swarm update --auto-recover")
	for _, h := range w.prod.allHosts() {
		w.prod.editNode(h.nodeID, func(n *cluster.Node) { n.Manager = &cluster.Manager{RaftID: n.ID} })
	}

	w.prod.write(func(v store.View) []store.Change {
		c, spec := *v.Cluster(), *v.Cluster().Spec
		spec.Labels = map[string]string{labels.AutoRecover: "true", labels.KeepData: spec.Labels[labels.KeepData]}
		c.Spec = &spec
		return []store.Change{store.PutCluster(&c)}
	})
}

// passUntilAnyMoment lets time pass. Often it stops when a host is receiving a journal.
func (w *world) passUntilAnyMoment() {
	if w.IntN(3) > 0 {
		w.pass(time.Duration([]int{0, 2, 20, 70, 130, 230}[w.IntN(6)]) * time.Second)
		return
	}

	for range 130 {
		if journals, _ := filepath.Glob(filepath.Join(w.prod.dir, "*/disk/.standby/volumes/*/journal")); len(journals) > 0 {
			break
		}
		w.pass(500 * time.Millisecond)
	}
}

func (w *world) fault() {
	hosts := w.prod.allHosts()
	h := hosts[w.IntN(len(hosts))]
	if w.IntN(3) > 0 {
		h = w.homeHost()
	}

	faults := []func(){
		w.recover, w.recover, w.recover, w.changeLeader, func() { w.drain(h) },
		func() { w.reboot(h) }, func() { w.reboot(h) }, func() { w.cutOff(h) }, func() { w.isolate(h) }, func() { w.hang(h) }, func() { w.fill(h) },
		func() { w.bringBack(h) }, func() { w.bringBack(hosts[w.IntN(len(hosts))]) }, func() { w.bringBack(hosts[w.IntN(len(hosts))]) },
	}
	faults[w.IntN(len(faults))]()
}

func (w *world) homeHost() *host {
	hosts, home := w.prod.allHosts(), w.prod.store.View().LocalVolume(w.app.volume).Home
	return hosts[slices.IndexFunc(hosts, func(h *host) bool { return h.nodeID == home })]
}

// isolate cuts a host off from all others.
func (w *world) isolate(h *host) {
	w.note("%s reaches no host", h.name)
	w.cutOff(h)
	h.isolated.Store(true)
}

// hang stops the daemon of a host, so that no fence stops its containers.
func (w *world) hang(h *host) {
	if h.on {
		w.note("%s hangs", h.name)
		h.shutDown()
		w.prod.setState(h.nodeID, swarm.NodeStateDown)
	}
}

func (w *world) fill(h *host) {
	h.full.Store(!h.full.Load())
	w.note("the disk of %s is full: %t", h.name, h.full.Load())
}

func (w *world) recover() {
	h := w.homeHost()
	plan, err := w.prod.data.RecoverNode(background, h.name, skepapi.RecoverRequest{})
	w.note("node recover %s: %+v, %v", h.name, plan.Losses, err)
	w.recoveries.byHand = w.recoveries.byHand || len(plan.Transfers) > 0
}

// followRecoveries checks the data of a recovery once it is in place, and gives up the writes that it lacks.
func (w *world) followRecoveries() {
	o := w.prod.store.View().LocalVolume(w.app.volume)
	if o == nil || len(o.LostWrites) == 0 || o.LostWrites[len(o.LostWrites)-1].Copy == w.recoveries.last {
		return
	}

	lost, home := o.LostWrites[len(o.LostWrites)-1], w.homeHost()
	t := store.Transfers.Get(w.prod.store.View(), o.Copy)
	if t.Phase == cluster.TransferInstalling {
		return
	}

	w.note("recovered on %s from the %s of %s", home.name, t.Source, lost.Since.Format("15:04:05.0"))
	w.checkFence(t)
	w.recoveries.last, w.recoveries.byHand = lost.Copy, false

	var moments []time.Time
	for _, name := range t.Names() {
		content, _, err := home.read(name)
		w.must(err)

		acked := w.model.acked[pathOf(name)]
		if !bytes.HasPrefix(acked, content) && t.Source == cluster.FromStandby {
			w.fatal("the volume %s is no earlier state of its data", name)
		}
		if rest, isEarlier := bytes.CutPrefix(acked, content); isEarlier && len(rest) > 0 {
			first := w.timeOf(rest)
			moments = append(moments, first)
			if first.Before(lost.Since) {
				w.fatal("the volume %s lacks a write of %s", name, first.Format("15:04:05.0"))
			}
		}

		w.recoveries.givenUp = append(w.recoveries.givenUp, acked)
		w.model.replace(w.prod, pathOf(name), content)
	}

	if len(slices.CompactFunc(moments, time.Time.Equal)) > 1 {
		w.fatal("the volumes of one task are of different moments: %v", moments)
	}
	w.app.restored = true
}

// timeOf returns when the first line of a volume's content was written.
func (w *world) timeOf(content []byte) time.Time {
	line, _, _ := bytes.Cut(content, []byte("\n"))
	n, err := strconv.Atoi(string(line))
	w.must(err)

	return w.model.written[n-1]
}

// checkFence fails if the task that an automatic recovery replaces still runs on a host whose daemon works.
func (w *world) checkFence(t *cluster.Transfer) {
	for _, h := range w.prod.allHosts() {
		if h.nodeID == t.From && h.on && !h.connected() && len(h.Running()) > 0 && !w.recoveries.byHand {
			w.fatal("%s still runs the task that was recovered automatically", h.name)
		}
	}
}

// checkGivenUpWrites fails unless each write that a recovery has given up is still in a volume.
func (w *world) checkGivenUpWrites() {
	files, err := filepath.Glob(filepath.Join(w.prod.dir, "*/*/*/_data", dataFile)) // also below the mount point of a disk
	w.must(err)

	for _, acked := range w.recoveries.givenUp {
		hasAll := func(file string) bool {
			content, _ := os.ReadFile(file)
			return bytes.HasPrefix(content, acked)
		}
		if len(acked) > 0 && !slices.ContainsFunc(files, hasAll) {
			w.fatal("no volume has the %d writes from before a recovery", lines(acked))
		}
	}
}

// TestFrequentBackupsDoNotPileUp lets a volume change for days, or for a month with $SKEP_LONG.
func TestFrequentBackupsDoNotPileUp(t *testing.T) {
	days := 3
	if os.Getenv("SKEP_LONG") != "" {
		days = 31
	}

	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.app.keepsBackups = true
		w.deploy()
		for _, h := range w.prod.allHosts() {
			if h != w.homeHost() {
				h.leave()
			}
		}
		w.removeFormerNodes()

		for day := range days {
			firstEntry, made := w.prod.store.View().Index(), len(w.bucket.all())
			records, snapshots := 0, 0
			for range 24 * 12 {
				w.pass(0)
				time.Sleep(5 * time.Minute)
				records, snapshots = max(records, len(store.Backups.List(w.prod.store.View()))), max(snapshots, w.bucket.count())
			}

			entries, made := w.prod.store.View().Index()-firstEntry, len(w.bucket.all())-made
			t.Logf("day %d: %d snapshots made, %d entries, at most %d records and %d snapshots", day+1, made, entries, records, snapshots)
			if made < 280 || entries > 1500 || records > 220 || snapshots > 220 {
				w.fatal("day %d is out of bounds", day+1)
			}
		}
	})
}
