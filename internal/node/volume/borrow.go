package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/events"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Borrower manages the volumes of a Store whose data is in a directory of another engine. The Store mounts that
// directory, and neither renames nor deletes it before TakeOver.
type Borrower struct{ Store *Store }

// dataOf returns the directory with the data of a local volume.
func (s *Store) dataOf(r record) string {
	own := cmp.Or(r.Path, s.data(r.Name))
	if r.Borrowed == "" {
		return own
	}
	if _, err := os.Lstat(own); err == nil { // TakeOver was interrupted after the rename
		return own
	}
	return r.Borrowed
}

// checkOwned returns an error for a borrowed volume. The other engine would not find its data after a move.
func (r record) checkOwned() error {
	if r.Borrowed != "" {
		return errs.Conflictf("volume %s still belongs to Docker: run 'skep migrate finish' first", r.Name)
	}
	return nil
}

// Borrow creates a borrowed volume, unless it exists.
func (b Borrower) Borrow(ctx context.Context, v skepapi.BorrowedVolume) error {
	if err := checkName(v.Name); err != nil {
		return err
	}
	if info, err := os.Stat(v.Path); !validMountpoint(v.Path) || err != nil || !info.IsDir() {
		return errs.Invalidf("volume %s: %.4096s is not a directory", v.Name, v.Path)
	}
	unlock, err := b.Store.busy.Lock(ctx, v.Name)
	if err != nil {
		return err
	}
	defer unlock()
	switch old, err := b.Store.read(v.Name); {
	case err == nil && old.Borrowed != v.Path:
		return errs.Conflictf("skep has a volume %s of its own, which may hold other data: see 'skep volume inspect %[1]s', "+
			"and save that data before you free the name", v.Name)
	case !errors.Is(err, fs.ErrNotExist): // err is nil if the volume is borrowed already
		return err
	}
	r := record{Name: v.Name, Created: time.Now(), Labels: v.Labels, Borrowed: v.Path}
	if err := b.Store.write(r); err != nil {
		return err
	}
	b.Store.event(events.ActionCreate, r, nil)
	return nil
}

// Return removes all borrowed volumes, and leaves their data. It fails if a container refers to one.
func (b Borrower) Return(ctx context.Context) error {
	return b.each(ctx, func(r record) error {
		if b.Store.dataOf(r) != r.Borrowed {
			return errs.Conflictf("it has been taken over")
		}
		return b.Store.remove(ctx, r, false)
	})
}

// TakeOver renames the data of all borrowed volumes into the Store, or below fallback if it is on another file system.
// A mount point stays where it is. Containers keep their mounts.
func (b Borrower) TakeOver(ctx context.Context, fallback string) error {
	if !validMountpoint(fallback) {
		return errs.Invalidf("fallback: %.4096q is not an absolute path", fallback)
	}
	return b.each(ctx, func(r record) error {
		if b.Store.dataOf(r) == r.Borrowed {
			if err := b.rename(&r, fallback); errors.Is(err, unix.EBUSY) { // a disk of its own is mounted there
				r.Path = r.Borrowed
			} else if err != nil {
				return err
			}
		}
		err := errors.Join(atomicfile.SyncDir(filepath.Dir(r.Borrowed)), atomicfile.SyncDir(filepath.Dir(b.Store.dataOf(r))))
		if err != nil {
			return err
		}
		r.Borrowed = ""
		return b.Store.save(r)
	})
}

// rename moves the borrowed data into the Store. If that is another file system, it moves the data below fallback,
// after it has saved the new Path in the record.
func (b Borrower) rename(r *record, fallback string) error {
	err := os.Rename(r.Borrowed, cmp.Or(r.Path, b.Store.data(r.Name)))
	if !errors.Is(err, unix.EXDEV) {
		return err
	}
	r.Path = filepath.Join(fallback, r.Name+"."+r.id())
	if err := os.MkdirAll(fallback, 0o700); err != nil {
		return err
	}
	if err := errors.Join(atomicfile.SyncDir(filepath.Dir(fallback)), b.Store.save(*r)); err != nil {
		return err
	}
	return os.Rename(r.Borrowed, r.Path)
}

// each calls do with the lock and the record of each borrowed volume.
func (b Borrower) each(ctx context.Context, do func(record) error) error {
	all, warnings, err := b.Store.all()
	if len(warnings) > 0 { // a volume with an unreadable record may be borrowed
		err = errors.New(warnings[0])
	}
	for _, r := range all {
		if r.Borrowed == "" {
			continue
		}
		editErr := b.Store.edit(ctx, r.Name, func(r record) error {
			if r.Borrowed == "" {
				return nil
			}
			return do(r)
		})
		if editErr != nil {
			err = errors.Join(err, fmt.Errorf("volume %s: %w", r.Name, editErr))
		}
	}
	return err
}
