package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/node/volume/transfer"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

var volumes = []string{"log", "tables"}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func standbysOf(snapshot string) (all []datacall.Standby) {
	for _, name := range volumes {
		all = append(all, datacall.Standby{TransferVolume: cluster.TransferVolume{Name: name}, Copy: "copy", Source: "source", Snapshot: snapshot})
	}

	return all
}

// feed sends a snapshot in which each volume has a file with its id, and one that is named after it. It drops the last cut
// bytes of the stream.
func feed(t *testing.T, s *Store, snapshot string, cut int) error {
	p, err := s.Begin(t.Context(), standbysOf(snapshot), nil)
	if err != nil {
		return err
	}
	defer p.Close()

	var stream bytes.Buffer
	for _, manifest := range p.Manifests {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, "id"), []byte(snapshot), 0o600), os.WriteFile(filepath.Join(dir, snapshot), nil, 0o600))

		_, err := transfer.Pass{Source: dir, Before: manifest, After: filepath.Join(t.TempDir(), "after")}.Send(t.Context(), &stream)
		must(t, err)
	}
	stream.Truncate(stream.Len() - cut)

	if err := p.Receive(t.Context(), &stream, 1<<20); err != nil {
		return err
	}

	return p.Commit(t.Context())
}

// recovered returns the snapshot that a new daemon recovers from a directory. It fails unless all volumes are all of that.
func recovered(t *testing.T, root string) string {
	t.Helper()
	s := New(root, "")
	must(t, s.Claim(t.Context(), standbysOf(""), false))

	listed, err := s.List()
	must(t, err)
	for _, x := range listed {
		dest := filepath.Join(t.TempDir(), "data")
		must(t, s.Take(t.Context(), x, dest))

		id, _ := os.ReadFile(filepath.Join(dest, "id"))
		files, _ := os.ReadDir(dest)
		if want := listed[0].Snapshot; string(id) != want || len(files) != 2 || files[1].Name() != want {
			t.Fatalf("volume %s should be the snapshot %s, and has %v with the id %s", x.Name, want, files, id)
		}
	}

	return listed[0].Snapshot
}

func TestAStandbyIsOneWholeSnapshotWhereverItsNodeStops(t *testing.T) {
	for last, seen := 0, map[string]bool{}; ; last++ {
		root := t.TempDir()
		s := New(root, "")
		must(t, feed(t, s, "old", 0))

		calls := 0
		undo := faultfs.Fail(func(op, path string) error {
			if calls++; calls > last {
				return fmt.Errorf("the power is cut before %s %s", op, path)
			}
			return nil
		})
		err := feed(t, s, "young", 0)
		undo()

		got := recovered(t, root)
		seen[got] = true
		if err != nil {
			continue
		}

		if got != "young" || !seen["old"] {
			t.Errorf("the complete pass has left %s, and the interrupted ones %v", got, seen)
		}
		return
	}
}

func TestAJournalIsSyncedBeforeItIsCommittedAndTheDataBeforeItIsDeleted(t *testing.T) {
	s := New(t.TempDir(), "")
	must(t, feed(t, s, "old", 0))

	var steps string
	defer faultfs.Fail(func(op, path string) error {
		if step := op + " " + filepath.Base(path); step == "sync journal" || step == "remove journal" || op == "rename" || op == "syncfs" {
			steps += op + " "
		}
		return nil
	})()
	must(t, feed(t, s, "young", 0))

	if want := "sync sync rename syncfs rename remove remove "; steps != want {
		t.Errorf("the steps are %q, want %q", steps, want)
	}
}

func TestASourceThatIsLostInAPassLeavesTheStandbyAsItWas(t *testing.T) {
	for _, cut := range []int{1, 100} {
		root := t.TempDir()
		s := New(root, "")
		must(t, feed(t, s, "old", 0))

		if err := feed(t, s, "young", cut); err == nil || recovered(t, root) != "old" {
			t.Errorf("a stream that lacks %d bytes was used: %v", cut, err)
		}
	}
}

func TestAnIncompleteFirstCopyIsNeverUsed(t *testing.T) {
	s := New(t.TempDir(), "")
	if feed(t, s, "old", 1) == nil || s.Claim(t.Context(), standbysOf(""), false) == nil {
		t.Error("it was claimed")
	}
	if s.Take(t.Context(), standbysOf("")[0], filepath.Join(t.TempDir(), "data")) == nil {
		t.Error("it was taken")
	}
}

func TestAStandbyKeepsItsPromisesAndMakesNoneAfterAClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := t.TempDir()
		s := New(root, "")
		must(t, feed(t, s, "old", 0))
		refuses := func(s *Store) bool { return s.Claim(t.Context(), standbysOf(""), true) != nil }

		if s.Promise("log", "another node") || !s.Promise("log", "source") {
			t.Error("only the source should get a promise")
		}

		time.Sleep(cluster.PromiseTime - time.Second)
		if !refuses(s) || !refuses(New(root, "")) {
			t.Error("a promise was broken")
		}

		time.Sleep(time.Second)
		if refuses(s) || s.Promise("log", "source") || New(root, "").Promise("log", "source") {
			t.Error("after its promise, it should consent and promise no more")
		}

		must(t, s.Confirm(standbysOf("old")))
		if !New(root, "").Promise("log", "source") {
			t.Error("it promises nothing after the source has returned")
		}
	})
}

func TestOnlyAPassThatNamesItOverwritesTheStandbyOfAnotherCopy(t *testing.T) {
	s := New(t.TempDir(), "")
	must(t, feed(t, s, "old", 0))

	next := standbysOf("young")[:1]
	next[0].Copy = "recovered"
	if _, err := s.Begin(t.Context(), next, nil); err == nil {
		t.Fatal("the pass has begun")
	}

	next[0].Replaces = "copy"
	p, err := s.Begin(t.Context(), next, nil)
	must(t, err)
	p.Close()
}
