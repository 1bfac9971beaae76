package raftlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"

	"github.com/skep-dev/skep/internal/manager/state/store"
)

// damages are ways in which a manager's log can be damaged while it is stopped.
var damages = map[string]func(t *testing.T, dir string){
	"cut off":         cutOff,
	"removed":         func(t *testing.T, dir string) { must(t, os.RemoveAll(filepath.Join(dir, "wal"))) },
	"all of it gone":  func(t *testing.T, dir string) { must(t, os.RemoveAll(dir)) },
	"a segment gone":  func(t *testing.T, dir string) { must(t, os.Remove(newestSegment(t, dir))) },
	"a segment empty": func(t *testing.T, dir string) { must(t, os.Truncate(newestSegment(t, dir), 0)) },
	"bytes flipped":   func(t *testing.T, dir string) { flip(t, newestSegment(t, dir), 3000) },
	"its head flipped": func(t *testing.T, dir string) {
		flip(t, newestSegment(t, dir), 0)
	},
	"meta flipped": func(t *testing.T, dir string) { flip(t, filepath.Join(dir, "wal", "wal-meta.db"), 16) },
	"meta gone":    func(t *testing.T, dir string) { must(t, os.Remove(filepath.Join(dir, "wal", "wal-meta.db"))) },
	"meta cut off": func(t *testing.T, dir string) { must(t, os.Truncate(filepath.Join(dir, "wal", "wal-meta.db"), 5000)) },
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newestSegment(t *testing.T, dir string) string {
	t.Helper()
	all, err := filepath.Glob(filepath.Join(dir, "wal", "*.wal"))
	if err != nil || len(all) == 0 {
		t.Fatalf("no segment: %v", err)
	}
	return slices.Max(all)
}

// flip changes 64 bytes of a file.
func flip(t *testing.T, path string, at int64) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	b := make([]byte, 64)
	if _, err := f.ReadAt(b, at); err != nil {
		t.Fatal(err)
	}
	for i := range b {
		b[i] ^= 0xA5
	}
	_, err = f.WriteAt(b, at)
	must(t, err)
}

// cutOff truncates a log to half its entries, so cleanly that no library notices.
func cutOff(t *testing.T, dir string) {
	t.Helper()
	dir = filepath.Join(dir, "wal")
	meta := &metadb.BoltMetaDB{}
	w, err := openWAL(dir, meta, segmentSize, nil)
	must(t, err)
	last, err := w.LastIndex()
	must(t, err)
	must(t, w.DeleteRange(last/2, last))
	must(t, errors.Join(w.Close(), meta.Close()))
}

// end shuts down a log that is open but not running.
func end(l *Log) error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return l.Run(ctx)
}

// TestManagerThatLostEntriesHasNoVote lets two of three managers acknowledge a write. One of them then
// loses it from its disk, and the other is cut off. The remaining two must not continue without the write.
// When it is back, all have it and the vote is restored.
func TestManagerThatLostEntriesHasNoVote(t *testing.T) {
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { lostOnDisk(t, damage) })
		})
	}
}

// TestLogAndMarkAreLost: the log and its mark are lost, so nothing shows what was acknowledged.
func TestLogAndMarkAreLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lostOnDisk(t, func(t *testing.T, dir string) { must(t, errors.Join(os.RemoveAll(dir), os.Remove(dir+markSuffix))) })
	})
}

// TestLogWithoutAMark checks that a missing mark is created from the log.
func TestLogWithoutAMark(t *testing.T) {
	n := &network{hosts: map[string]*host{}}
	root := t.TempDir()
	set := func(c *Config) {
		c.Dir, c.Tick, c.WasMember = filepath.Join(root, "raft"), 50*time.Millisecond, true
	}
	m := n.manager(t, "m1", root, func(c *Config) { set(c); c.WasMember = false })
	must(t, m.Bootstrap())
	leaderOf(t, m)
	must(t, m.Propose(t.Context(), named("web")))
	m.end()
	want := m.mark.get()
	must(t, os.Remove(filepath.Join(root, "raft"+markSuffix)))
	cfg := m.cfg
	set(&cfg)
	cfg.Store, cfg.Listener = store.New(), n.listen("m1")
	l, err := New(cfg)
	must(t, err)
	if got := l.mark.get(); l.MissingEntries() != nil || got.Term < want.Term || got.Term == 0 || got.VoteTerm == 0 || string(got.Candidate) != "m1" || got.Last < want.Last {
		t.Errorf("MissingEntries = %v, mark = %+v; want it rebuilt to match %+v", l.MissingEntries(), got, want)
	}
	must(t, end(l))
}

func lostOnDisk(t *testing.T, damage func(*testing.T, string)) {
	n := &network{hosts: map[string]*host{}}
	ms := threeIn(t, n)
	for i := range 40 {
		must(t, ms[0].Propose(t.Context(), named(fmt.Sprintf("s%d", i))))
	}
	until(t, "all managers have the last write", func() bool { return ms[1].has("s39") && ms[2].has("s39") })
	ms[2].host.unplug(true)
	must(t, ms[0].Propose(t.Context(), named("acknowledged")))
	ms[1].end()
	ms[0].host.unplug(true)
	damage(t, filepath.Join(ms[1].dir, "raft"))
	ms[1] = n.manager(t, "m2", ms[1].dir, func(c *Config) { c.Dir, c.WasMember = filepath.Join(ms[1].dir, "raft"), true })
	ms[2].host.unplug(false)
	if ms[1].MissingEntries() == nil {
		t.Error("MissingEntries = nil, want the lost entries reported")
	}
	time.Sleep(time.Minute) // on the fake clock: time for many elections
	if ms[1].IsLeader() || ms[2].IsLeader() {
		t.Fatal("a leader was elected that lacks an acknowledged write")
	}

	ms[0].host.unplug(false)
	until(t, "the log has no missing entries", func() bool { return ms[1].MissingEntries() == nil })
	if !ms[1].has("acknowledged") {
		t.Error("the manager may vote again although it lacks the acknowledged write")
	}
	until(t, "all managers have the acknowledged write", func() bool { return ms[2].has("acknowledged") })
	lost := leaderOf(t, ms...)
	lost.host.unplug(true)
	left := slices.DeleteFunc(slices.Clone(ms), func(m *manager) bool { return m == lost })
	if next := leaderOf(t, left...); !next.has("acknowledged") {
		t.Error("the next leader lacks the write")
	}
	if _, err := os.Stat(filepath.Join(ms[1].dir, "raft"+tornSuffix)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the damaged log was not removed: %v", err)
	}
	for _, m := range ms {
		m.end()
	}
}

// threeIn is like three, with the log in a directory of its own.
func threeIn(t *testing.T, n *network) []*manager {
	t.Helper()
	var ms []*manager
	for _, id := range []string{"m1", "m2", "m3"} {
		dir := t.TempDir()
		ms = append(ms, n.manager(t, id, dir, func(c *Config) { c.Dir = filepath.Join(dir, "raft") }))
	}
	must(t, ms[0].Bootstrap())
	leaderOf(t, ms[0])
	for _, m := range ms[1:] {
		must(t, ms[0].AddVoter(t.Context(), m.id, m.id, nil))
	}
	return ms
}

// TestDamagedLogOfOnlyManager: a manager without others reports the damage and changes nothing. Its user can
// continue with what is left.
func TestDamagedLogOfOnlyManager(t *testing.T) {
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			n := &network{hosts: map[string]*host{}}
			root := t.TempDir()
			set := func(c *Config) { c.Dir, c.Tick = filepath.Join(root, "raft"), 50*time.Millisecond }
			m := n.manager(t, "m1", root, set)
			must(t, m.Bootstrap())
			leaderOf(t, m)
			for i := range 40 {
				must(t, m.Propose(t.Context(), named(fmt.Sprintf("s%d", i))))
			}
			m.end()
			damage(t, filepath.Join(root, "raft"))

			cfg := m.cfg
			cfg.Store, cfg.Listener, cfg.Log = store.New(), n.listen("m1"), slog.New(slog.NewTextHandler(io.Discard, nil))
			l, err := New(cfg)
			if torn := new(DamagedError); err != nil && !errors.As(err, &torn) {
				t.Fatalf("%T: %v", err, err)
			}
			if err == nil {
				if l.MissingEntries() == nil {
					t.Error("MissingEntries = nil, want the damage reported")
				}
				if l.raft.State() != raft.Follower {
					t.Error("a manager with a damaged log started an election")
				}
				must(t, end(l))
			}
			cfg.ForceNewCluster, cfg.Store, cfg.Listener = true, store.New(), n.listen("m1")
			l, err = New(cfg)
			if err != nil {
				t.Logf("nothing can be taken over: %v", err)
				return
			}
			t.Logf("%d of 40 are left", len(cfg.Store.View().Services()))
			if l.MissingEntries() != nil {
				t.Error(l.MissingEntries())
			}
			must(t, end(l))
		})
	}
}

// TestOnlyCompactedEntriesAreReadable covers a log whose only readable entries were already replaced by a
// snapshot.
func TestOnlyCompactedEntriesAreReadable(t *testing.T) {
	n, dir := &network{hosts: map[string]*host{}}, t.TempDir()
	quick := func(c *Config) { c.Tick, c.Limits.Trailing = 50*time.Millisecond, 10 }
	m := n.manager(t, "m1", dir, quick)
	must(t, m.Bootstrap())
	leaderOf(t, m)
	for i := range 100 {
		must(t, m.Propose(t.Context(), named(fmt.Sprint("s", i))))
	}
	must(t, m.Snapshot())
	must(t, m.Propose(t.Context(), named("late")))
	m.end()
	for at := range int64(10) { // including the header of a frame
		flip(t, newestSegment(t, dir), 3000+64*at)
	}

	m = n.manager(t, "m1", dir, func(c *Config) { quick(c); c.WasMember = true })
	if m.MissingEntries() == nil {
		t.Error("MissingEntries = nil, want the lost entries reported")
	}
	m.end()
	for _, force := range []bool{true, false} {
		m = n.manager(t, "m1", dir, func(c *Config) { quick(c); c.ForceNewCluster = force })
		leaderOf(t, m)
		must(t, m.Propose(t.Context(), named(fmt.Sprint("force ", force))))
		if !m.has("s99") || !m.has("force true") || m.has("late") {
			t.Errorf("by force: %v; %d services", force, len(m.store.View().Services()))
		}
		m.end()
	}
}
