package raftlog

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"

	"github.com/skep-dev/skep/internal/disk/faultfs/filestest"
)

// TestWritesAreAtomicUnderDiskFaults fails each disk operation in turn. Confirmed writes must survive,
// also after a restart, and the manager must accept writes once its disk works again.
func TestWritesAreAtomicUnderDiskFaults(t *testing.T) {
	dir := t.TempDir()
	filestest.EachOnce(t, dir, func(t *testing.T, faulty func(func())) {
		n := &network{hosts: map[string]*host{}}
		home := filepath.Join(dir, filepath.Base(t.Name()))
		if err := os.Mkdir(home, 0o700); err != nil {
			t.Fatal(err)
		}
		m := n.manager(t, "m1", home, nil)
		if err := m.Bootstrap(); err != nil {
			t.Fatal(err)
		}
		leaderOf(t, m)
		if err := m.Propose(t.Context(), named("before")); err != nil {
			t.Fatal(err)
		}
		var made error
		faulty(func() { made = m.Propose(t.Context(), named("during")) })
		until(t, "writes are accepted again", func() bool { return m.Propose(t.Context(), named("after")) == nil || m.has("after") })
		m.end()
		m = n.manager(t, "m1", m.dir, nil)
		leaderOf(t, m)
		if !m.has("before") || !m.has("after") || made == nil && !m.has("during") {
			t.Errorf("before %v, during %v (%v), after %v", m.has("before"), m.has("during"), made, m.has("after"))
		}
		m.end()
	})
}

// TestLogSpansSegments checks that no entry is lost at the end of a segment file.
func TestLogSpansSegments(t *testing.T) {
	dir := t.TempDir()
	filestest.EachOnce(t, dir, func(t *testing.T, faulty func(func())) {
		home, meta := filepath.Join(dir, filepath.Base(t.Name())), &metadb.BoltMetaDB{}
		if err := os.Mkdir(home, 0o700); err != nil {
			t.Fatal(err)
		}
		s, err := openWAL(home, meta, 4<<10, nil)
		if err != nil {
			t.Fatal(err)
		}
		next := uint64(1)
		store := func(term uint64) {
			if err := s.StoreLog(&raft.Log{Index: next, Term: term, Data: bytes.Repeat([]byte{byte(next)}, 300)}); err == nil {
				next++
			} else if term == 3 {
				t.Error(err)
			}
		}
		faulty(func() {
			for range 40 {
				store(1)
			}
			if s.DeleteRange(next-3, next-1) == nil {
				next -= 3
			}
			store(2)
		})
		had := next
		store(3)
		if next != had+1 {
			t.Fatal("no entry was stored after the fault")
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		if s, err = openWAL(home, meta, 4<<10, nil); err != nil {
			t.Fatal(err)
		}
		for i := uint64(1); i < next; i++ {
			var l raft.Log
			if err := s.GetLog(i, &l); err != nil || !bytes.Equal(l.Data, bytes.Repeat([]byte{byte(i)}, 300)) {
				t.Fatalf("entry %d of %d: %v", i, next-1, err)
			}
		}
		if err := errors.Join(s.Close(), meta.Close()); err != nil {
			t.Error(err)
		}
	})
}

// A read reopens the log after a failed write, so the next write can succeed at its first attempt.
func TestAWriteEndsTheReportOfAFailedOne(t *testing.T) {
	meta := &metadb.BoltMetaDB{}
	s, err := openWAL(t.TempDir(), meta, 4<<10, nil)
	must(t, err)
	s.writeErr = &writeError{}
	_ = s.writeErr.note(errors.New("no space left on device"))
	must(t, s.StoreLog(&raft.Log{Index: 1, Term: 1}))
	if err := s.writeErr.err.Load(); err != nil {
		t.Errorf("still reported: %v", *err)
	}
	must(t, errors.Join(s.Close(), meta.Close()))
}

// TestAFullFileIsFollowedByTheNext checks this even if the manager was stopped between the two files.
func TestAFullFileIsFollowedByTheNext(t *testing.T) {
	dir := t.TempDir()
	for i := uint64(1); i <= 40; i++ {
		meta := &metadb.BoltMetaDB{}
		s, err := openWAL(dir, meta, 4<<10, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := s.StoreLog(&raft.Log{Index: i, Term: 1, Data: make([]byte, 300)}); err != nil {
			t.Fatalf("entry %d: %v", i, err)
		}
		if err := errors.Join(s.Close(), meta.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

// refusing is a disk that refuses to store terms until a given time.
type refusing struct {
	raft.StableStore
	until time.Time
}

func (s refusing) GetUint64([]byte) (uint64, error) { return 0, nil }

func (s refusing) SetUint64([]byte, uint64) error {
	if time.Now().Before(s.until) {
		return syscall.ENOSPC
	}
	return nil
}

// TestATermWaitsForTheDisk checks that writing a term is retried, since Raft would panic on an error.
func TestATermWaitsForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _, err := openMark(filepath.Join(t.TempDir(), "mark"))
		if err != nil {
			t.Fatal(err)
		}
		defer m.close()
		closing, start := make(chan struct{}), time.Now()
		s := &markedStable{StableStore: refusing{until: start.Add(time.Minute)}, mark: m, closing: closing, log: slog.New(slog.DiscardHandler)}
		if err := s.SetUint64(keyTerm, 7); err != nil || time.Since(start) < time.Minute || m.get().Term != 7 {
			t.Errorf("%v after %v, term %d", err, time.Since(start), m.get().Term)
		}
		s.StableStore = refusing{until: start.Add(time.Hour)}
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_ = s.SetUint64(keyTerm, 8)
			t.Error("SetUint64 returned although the term was not saved")
		}()
		time.Sleep(10 * time.Second)
		close(closing)
		<-ended
	})
}

// TestLateSnapshotLosesNoEntries covers a leader that timed out, sent the snapshot again and continued.
// The first copy then reaches a manager that already has more.
func TestLateSnapshotLosesNoEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &network{hosts: map[string]*host{}}
		m1 := n.manager(t, "m1", t.TempDir(), func(c *Config) { c.Limits.Trailing = 1 })
		must(t, m1.Bootstrap())
		leaderOf(t, m1)
		must(t, m1.Propose(t.Context(), named("first")))
		must(t, m1.Snapshot())
		m2 := n.manager(t, "m2", t.TempDir(), nil) // its log begins after the snapshot
		must(t, m1.AddVoter(t.Context(), "m2", "m2", nil))
		must(t, m1.Propose(t.Context(), named("second")))
		until(t, "m2 has all writes", func() bool { return m2.has("second") })

		kept, err := m1.snaps.List()
		must(t, err)
		meta, r, err := m1.snaps.Open(kept[0].ID)
		must(t, err)
		defer r.Close()
		var resp raft.InstallSnapshotResponse
		must(t, m1.transport.InstallSnapshot("m2", "m2", &raft.InstallSnapshotRequest{
			RPCHeader: m1.header(), SnapshotVersion: meta.Version, Term: m1.raft.CurrentTerm(), Leader: []byte("m1"), LastLogIndex: meta.Index, LastLogTerm: meta.Term,
			Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex, Size: meta.Size,
		}, &resp, r))
		if !resp.Success || !m2.has("second") {
			t.Errorf("response = %+v, write after the snapshot present = %v; want success and true", resp, m2.has("second"))
		}
		must(t, m1.Propose(t.Context(), named("third")))
		until(t, "m2 goes on", func() bool { return m2.has("third") })
		m2.end()
		m1.end()
	})
}
