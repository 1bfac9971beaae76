package raftlog

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"
)

// TestZerosReplaceNoEntry writes entries that are smaller and larger than zeroAhead, through several segments and
// restarts.
func TestZerosReplaceNoEntry(t *testing.T) {
	dir, r := t.TempDir(), rand.New(rand.NewPCG(1, 2))
	var written [][]byte
	for range 6 {
		meta := &metadb.BoltMetaDB{}
		w, err := openWAL(dir, meta, 8*zeroAhead, nil)
		if err != nil {
			t.Fatal(err)
		}
		for range 20 {
			data := bytes.Repeat([]byte{byte(1 + r.IntN(255))}, 1+r.IntN(2*zeroAhead>>r.IntN(8)))
			written = append(written, data)
			if err := w.StoreLog(&raft.Log{Index: uint64(len(written)), Data: data}); err != nil {
				t.Fatal(err)
			}
		}
		for i, want := range written {
			var l raft.Log
			if err := w.GetLog(uint64(i+1), &l); err != nil || !bytes.Equal(l.Data, want) {
				t.Fatalf("entry %d of %d has changed (%v)", i+1, len(written), err)
			}
		}
		w.Close()
		meta.Close()
	}
}

// limitedFile is a file on a disk with little room. It records the writes that make it longer.
type limitedFile struct {
	types.WritableFile
	room int64
	ends []int64
}

func (f *limitedFile) WriteAt(b []byte, at int64) (int, error) {
	end := at + int64(len(b))
	if end > f.room {
		return 0, syscall.ENOSPC
	}
	if len(f.ends) == 0 || end > f.ends[len(f.ends)-1] {
		f.ends = append(f.ends, end)
	}
	return len(b), nil
}

func TestZerosAreWrittenAheadWhileThereIsRoom(t *testing.T) {
	const size = zeroAhead / 4
	disk := &limitedFile{room: 2*zeroAhead + 2*size}
	f := &segmentFile{WritableFile: disk}
	for at := int64(0); at < disk.room; at += size {
		if n, err := f.WriteAt(make([]byte, size), at); n != size || err != nil {
			t.Fatalf("write at %d: %d, %v", at, n, err)
		}
	}
	if want := []int64{size, zeroAhead, 2 * zeroAhead, 2*zeroAhead + size, disk.room}; !slices.Equal(disk.ends, want) {
		t.Errorf("the file grew to %v, want %v", disk.ends, want)
	}
}
