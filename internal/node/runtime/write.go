package runtime

import (
	"compress/gzip"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/xi2/xz"
)

// write writes the program atomically and syncs it, because a partial file after a power failure would prevent
// all container starts. An intact file is not replaced, because it may be running.
func (p program) write(path string) error {
	if p.isIntact(path) {
		return nil
	}
	if p.twin != "" {
		if err := os.RemoveAll(path); err != nil {
			return err
		}
		return os.Link(filepath.Join(filepath.Dir(path), p.twin), path)
	}
	content, err := p.open()
	if err != nil {
		return err
	}
	defer content.Close()
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if _, err := io.Copy(f, content); err != nil {
		return errors.Join(err, f.Close())
	}
	if err := errors.Join(f.Chmod(0o755), f.Sync(), f.Close()); err != nil {
		return err
	}
	if os.Rename(f.Name(), path) == nil {
		return nil
	}
	return errors.Join(os.RemoveAll(path), os.Rename(f.Name(), path)) // path is not a regular file
}

func (p program) open() (io.ReadCloser, error) {
	if p.packed == nil {
		return os.Open(p.source)
	}
	packed, err := p.packed.Open(p.source)
	if err != nil {
		return nil, err
	}
	var content io.Reader
	if filepath.Ext(p.source) == ".xz" {
		content, err = xz.NewReader(packed, 0)
	} else {
		content, err = gzip.NewReader(packed)
	}
	if err != nil {
		return nil, errors.Join(err, packed.Close())
	}
	return struct {
		io.Reader
		io.Closer
	}{content, packed}, nil
}

// isIntact reports whether the program is intact on disk. For a copy, only the size is compared, because the
// directory's name covers its content.
func (p program) isIntact(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil || st.Mode().Perm()&0o100 == 0 {
		return false
	}
	if p.packed == nil {
		source, err := os.Stat(p.source)
		return err == nil && source.Size() == st.Size()
	}
	if uint32(st.Size()) != binary.LittleEndian.Uint32(p.trailer[4:]) {
		return false
	}
	sum := crc32.NewIEEE()
	_, err = io.Copy(sum, f)
	return err == nil && sum.Sum32() == binary.LittleEndian.Uint32(p.trailer)
}

// Sweep removes the directories that Unpack created below dir, except those of the programs in use. It
// compares only the directories' names, because the data root may have been given by another path.
func Sweep(dir string, used []string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var errs []error
	for _, entry := range entries {
		if !slices.ContainsFunc(used, func(path string) bool { return filepath.Base(filepath.Dir(path)) == entry.Name() }) {
			errs = append(errs, os.RemoveAll(filepath.Join(dir, entry.Name())))
		}
	}
	return errors.Join(errs...)
}
