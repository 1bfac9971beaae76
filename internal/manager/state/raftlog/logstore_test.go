package raftlog

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
)

// A follower whose last entries were replaced by a new leader must still join the others after a
// power failure.
func TestLogSurvivesDroppedSuffix(t *testing.T) {
	keys, err := OpenKeys(filepath.Join(t.TempDir(), "keys"), nil)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	mark, _, err := openMark(filepath.Join(t.TempDir(), "mark"))
	if err != nil {
		t.Fatal(err)
	}
	defer mark.close()
	entries := func(s raft.LogStore, from, to, term uint64) {
		t.Helper()
		for i := from; i <= to; i++ {
			if err := s.StoreLog(&raft.Log{Index: i, Term: term, Data: fmt.Appendf(nil, "%d of term %d", i, term)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	last := uint64(0)
	for term := uint64(1); term <= 3; term++ {
		meta := &metadb.BoltMetaDB{}
		w, err := openWAL(dir, meta, segmentSize, nil)
		if err != nil {
			t.Fatal(err)
		}
		s := &sealedLog{LogStore: w, keys: keys, mark: mark, snaps: &snapshots{}}
		for i := uint64(1); i <= last; i++ {
			var l raft.Log
			if err := s.GetLog(i, &l); err != nil {
				t.Fatalf("term %d, entry %d: %v", term, i, err)
			}
		}
		entries(s, last+1, last+20, term)
		last += 20
		if err := s.DeleteRange(last-4, last); err != nil {
			t.Fatal(err)
		}
		last -= 5
		entries(s, last+1, last+2, term+1)
		last += 2
		var l raft.Log
		if err := s.GetLog(last, &l); err != nil || string(l.Data) != fmt.Sprintf("%d of term %d", last, term+1) {
			t.Fatalf("the last entry is %q, %v", l.Data, err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		if err := meta.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
