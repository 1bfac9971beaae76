package checkout

import (
	"bytes"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/filemode"
	"github.com/go-git/go-git/v5/plumbing/format/packfile"
	"github.com/go-git/go-git/v5/plumbing/object"
)

func TestAFileMustMatchItsID(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	id := plumbing.ComputeHash(plumbing.BlobObject, []byte("right"))
	src := source{objects: &objectStore{unpacked: map[plumbing.Hash]*scratchObject{
		id: {id: id, kind: plumbing.BlobObject, content: io.NewSectionReader(strings.NewReader("wrong"), 0, 5)},
	}}}
	for name, mode := range map[string]filemode.FileMode{"file": filemode.Regular, "link": filemode.Symlink} {
		err := (&writer{root: root, left: small}).file(src, object.TreeEntry{Mode: mode, Hash: id}, name)
		if err == nil || !strings.Contains(err.Error(), name+": the content does not match") {
			t.Errorf("%s: %v", name, err)
		}
	}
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
