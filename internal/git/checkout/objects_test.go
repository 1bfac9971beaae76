package checkout

import (
	"bytes"
	"crypto/sha1"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/packfile"
	"github.com/go-git/go-git/v5/storage/memory"
)

// unpacked returns a store with the objects of a pack.
func unpacked(t *testing.T, pack []byte) (*objectStore, error) {
	scratch, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { scratch.Close() })

	s := newObjectStore(scratch, 1<<20)
	return s, s.unpack(t.Context(), bytes.NewReader(pack), 100)
}

// packOf returns a pack of similar files, whose deltas name their bases by id or by offset.
func packOf(t testing.TB, byID bool) (pack []byte, ids []plumbing.Hash) {
	files := memory.NewStorage()
	for i := range 5 {
		o := &plumbing.MemoryObject{}
		o.SetType(plumbing.BlobObject)
		fmt.Fprint(o, strings.Repeat("the same line\n", 100), strings.Repeat("one more\n", i))

		id, _ := files.SetEncodedObject(o)
		ids = append(ids, id)
	}

	var b bytes.Buffer
	if _, err := packfile.NewEncoder(&b, files, byID).Encode(ids, 10); err != nil {
		t.Fatal(err)
	}

	return b.Bytes(), ids
}

func TestBothKindsOfDeltasAreApplied(t *testing.T) {
	for _, byID := range []bool{false, true} {
		pack, ids := packOf(t, byID)
		s, err := unpacked(t, pack)
		if err != nil || slices.ContainsFunc(ids, func(id plumbing.Hash) bool { return s.byID[id] == nil }) {
			t.Errorf("by id %t: %d of %d objects: %v", byID, len(s.byID), len(ids), err)
		}
	}
}

// FuzzPack checks that each object of any pack matches its id.
func FuzzPack(f *testing.F) {
	for _, byID := range []bool{false, true} {
		pack, _ := packOf(f, byID)
		f.Add(pack[:len(pack)-sha1.Size])
	}

	f.Fuzz(func(t *testing.T, body []byte) {
		sum := sha1.Sum(body)
		s, err := unpacked(t, slices.Concat(body, sum[:]))
		if err != nil {
			return
		}

		for id, o := range s.byID {
			if content, err := io.ReadAll(o.content); err != nil || plumbing.ComputeHash(o.kind, content) != id {
				t.Errorf("%s has %q, %v", id, content, err)
			}
		}
	})
}

// FuzzDelta compares deltaReader with go-git's function for deltas in memory.
func FuzzDelta(f *testing.F) {
	f.Add([]byte("abcdef"), []byte("\x06\x07\x91\x02\x02\x90\x02\x01x\x91\x04\x02"))
	f.Fuzz(func(t *testing.T, base, delta []byte) {
		var got bytes.Buffer
		r, size, err := newDeltaReader(io.NewSectionReader(bytes.NewReader(base), 0, int64(len(base))), bytes.NewReader(delta))
		if err != nil {
			return
		}
		_, err = io.CopyN(&got, r, size)
		if want, invalid := packfile.PatchDelta(base, delta); invalid == nil && (err != nil || !bytes.Equal(got.Bytes(), want)) {
			t.Errorf("got %q, %v; want %q", got.Bytes(), err, want)
		}
	})
}
