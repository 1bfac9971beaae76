package volume

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/skepapi"
)

// borrowed returns a store that has borrowed the volume db, with the file rows.
func borrowed(t *testing.T) (s *Store, theirs string) {
	s, theirs = newStore(t, t.TempDir(), nil), filepath.Join(t.TempDir(), "_data")
	v := skepapi.BorrowedVolume{Name: "db", Path: theirs}
	err := errors.Join(os.Mkdir(theirs, 0o700), os.WriteFile(theirs+"/rows", nil, 0o600), (Borrower{s}).Borrow(t.Context(), v), (Borrower{s}).Borrow(t.Context(), v))
	if err != nil {
		t.Fatal(err)
	}
	return s, theirs
}

func hasRows(dir string) bool {
	_, err := os.Stat(dir + "/rows")
	return err == nil
}

func TestBorrowedDataIsNeitherMovedNorDeleted(t *testing.T) {
	ctx := t.Context()
	s, theirs := borrowed(t)
	data, _ := s.Data("db")
	for _, err := range []error{data.Immovable, s.Seal(ctx, "db", "move", ""), s.SetAside(ctx, "db", data.ID, ".old")} {
		if !errdefs.IsConflict(err) {
			t.Errorf("a step of a move: %v", err)
		}
	}
	if path, err := s.Mount(ctx, "db", "c1"); path != theirs || err != nil || !errdefs.IsConflict((Borrower{s}).Return(ctx)) {
		t.Errorf("it is mounted from %s (%v), or was returned while it is in use", path, err)
	}
	_, err := s.Create(ctx, volume.CreateRequest{Name: "own"})
	if err := errors.Join(err, s.Unmount(ctx, "db", "c1"), (Borrower{s}).Return(ctx)); err != nil {
		t.Fatal(err)
	}
	if left := names(t, s, nil); len(left) != 1 || left[0] != "own" || !hasRows(theirs) {
		t.Errorf("the volumes are %v; the data is there: %t", left, hasRows(theirs))
	}
	if err := (Borrower{s}).Borrow(ctx, skepapi.BorrowedVolume{Name: "own", Path: theirs}); !errdefs.IsConflict(err) {
		t.Errorf("borrowing under the name of a volume: %v", err)
	}
}

func TestTakeOverGoesOnAfterAnInterruption(t *testing.T) {
	for _, interrupted := range []bool{false, true} {
		s, theirs := borrowed(t)
		if interrupted {
			if err := os.Rename(theirs, s.data("db")); err != nil {
				t.Fatal(err)
			}
			if data, _ := s.Data("db"); !hasRows(data.Path) || (Borrower{s}).Return(t.Context()) == nil {
				t.Fatal("the renamed data is not found, or was deleted")
			}
		}
		if err := (Borrower{s}).TakeOver(t.Context(), t.TempDir()); err != nil {
			t.Fatal(err)
		}
		if data, _ := s.Data("db"); data.Path != s.data("db") || !hasRows(data.Path) || data.Immovable != nil || hasRows(theirs) {
			t.Errorf("interrupted: %t; the volume is %+v", interrupted, data)
		}
	}
}
