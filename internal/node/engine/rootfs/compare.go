package rootfs

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"
)

// compare walks a directory of a snapshotter that copies whole layers: only a comparison with the
// image shows what was changed.
func (w *walker) compare(p string) error {
	if err := w.ctx.Err(); err != nil {
		return err
	}
	upperNames, err := namesIn(filepath.Join(w.upper, p))
	if err != nil {
		return err
	}
	lowerNames, err := namesIn(filepath.Join(w.lower, p))
	if err != nil {
		return err
	}
	all := slices.Concat(upperNames, lowerNames)
	slices.Sort(all)
	for _, name := range slices.Compact(all) {
		if err := w.compareEntry(path.Join(p, name)); err != nil {
			return err
		}
	}
	return nil
}

func (w *walker) compareEntry(p string) error {
	c := change{kind: container.ChangeModify, path: p, file: filepath.Join(w.upper, p)}
	lowerFile := filepath.Join(w.lower, p)
	upperInfo, err := os.Lstat(c.file)
	if ignoreGone(err) != nil {
		return err
	}
	lowerInfo, lowerErr := os.Lstat(lowerFile)
	if ignoreGone(lowerErr) != nil {
		return lowerErr
	}
	switch {
	case err != nil && lowerErr != nil: // removed since the directory was listed
		return nil
	case err != nil:
		return w.yield(change{kind: container.ChangeDelete, path: p})
	case lowerErr != nil:
		c.kind = container.ChangeAdd
		if !isStub(p, upperInfo) {
			err = w.yield(c)
		}
	default:
		same, sameErr := sameFile(c.file, lowerFile, upperInfo, lowerInfo)
		if err = ignoreGone(sameErr); err == nil && !same {
			err = w.yield(c)
		}
	}
	if err != nil || !upperInfo.IsDir() {
		return err
	}
	return w.compare(p)
}

// sameFile reports whether a file is as in the image. If both modification times are whole seconds, as
// in archives, it compares the content.
func sameFile(upper, lower string, upperInfo, lowerInfo fs.FileInfo) (bool, error) {
	x, ok1 := upperInfo.Sys().(*syscall.Stat_t)
	y, ok2 := lowerInfo.Sys().(*syscall.Stat_t)
	if !ok1 || !ok2 || x.Mode != y.Mode || x.Uid != y.Uid || x.Gid != y.Gid || x.Rdev != y.Rdev {
		return false, nil
	}
	if !bytes.Equal(capability(upper), capability(lower)) {
		return false, nil
	}
	switch {
	case upperInfo.IsDir():
		return true, nil
	case upperInfo.Size() != lowerInfo.Size() || upperInfo.ModTime().Unix() != lowerInfo.ModTime().Unix():
		return false, nil
	case x.Mtim.Nsec != 0 || y.Mtim.Nsec != 0:
		return x.Mtim.Nsec == y.Mtim.Nsec, nil
	case upperInfo.Mode()&fs.ModeSymlink != 0:
		upperTarget, err := os.Readlink(upper)
		lowerTarget, lowerErr := os.Readlink(lower)
		return upperTarget == lowerTarget, errors.Join(err, lowerErr)
	case !upperInfo.Mode().IsRegular():
		return true, nil
	}
	return sameContent(upper, lower)
}

func capability(file string) []byte {
	buf := make([]byte, 64)
	n, err := unix.Lgetxattr(file, "security.capability", buf)
	if err != nil {
		return nil
	}
	return buf[:n]
}

func sameContent(upperPath, lowerPath string) (bool, error) {
	upper, err := openFile(upperPath)
	if err != nil {
		return false, err
	}
	defer upper.Close()
	lower, err := os.Open(lowerPath)
	if err != nil {
		return false, err
	}
	defer lower.Close()
	x, y := make([]byte, 64<<10), make([]byte, 64<<10)
	for {
		n, err := io.ReadFull(upper, x)
		m, lowerErr := io.ReadFull(lower, y)
		for _, err := range []error{err, lowerErr} {
			if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
				return false, err
			}
		}
		if !bytes.Equal(x[:n], y[:m]) {
			return false, nil
		}
		if err != nil || lowerErr != nil {
			return true, nil // both are at their end
		}
	}
}
