// Package atomicfile replaces small files atomically: a write is on disk when the call returns, and a
// power cut leaves the old or the new content. Files that need not survive a power cut, such as the
// state of a task, are written without it, since a sync is slow.
package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// WriteFile replaces the file at path by b, readable by its owner only. A crash
// leaves the old file or the new one, and the new one once WriteFile has
// returned. Two calls for the same path must not overlap.
func WriteFile(path string, b []byte) error {
	tmp := path + ".new" // one name, so that a crash leaves no more than one
	f, err := faultfs.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	err = errors.Join(err, f.Sync(), f.Close())
	if err == nil {
		err = faultfs.Rename(tmp, path)
	}
	if err != nil {
		if removeErr := faultfs.Remove(tmp); !errors.Is(removeErr, fs.ErrNotExist) {
			err = errors.Join(err, removeErr)
		}
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir makes the entries of a directory durable, after a file was created, renamed or removed.
func SyncDir(dir string) error {
	d, err := faultfs.OpenFile(dir, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
