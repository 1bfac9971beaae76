package build

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"sync"

	"github.com/containerd/continuity/sysx"
	fsutilcopy "github.com/tonistiigi/fsutil/copy"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// tree is a directory that is being copied.
type tree struct {
	slots   chan struct{} // has an element for each directory that is copied concurrently
	buffers sync.Pool

	mu    sync.Mutex
	links map[[2]uint64]string // the copies of files with several hard links, by device and inode
}

// smallFile is the size up to which files are copied by one read and one write.
const smallFile = 64 << 10

// copyTree copies the entries of a directory into an empty one, with contents, owners, modes, times, extended
// attributes and hard links.
func copyTree(ctx context.Context, src, dst *os.File) error {
	t := &tree{
		slots: make(chan struct{}, runtime.GOMAXPROCS(0)-1), links: map[[2]uint64]string{},
		buffers: sync.Pool{New: func() any { return new([smallFile]byte) }},
	}
	return t.copyDir(ctx, src, dst)
}

func (t *tree) copyDir(ctx context.Context, src, dst *os.File) error {
	names, err := src.Readdirnames(-1)
	if err != nil {
		return err
	}
	parallel, ctx := errgroup.WithContext(ctx)
	for _, name := range names {
		e := entry{from: src, to: dst, name: name}
		copy := func() error {
			if err := e.copy(ctx, t); err != nil {
				return fmt.Errorf("copy %s: %w", name, err)
			}
			return nil
		}
		if err = context.Cause(ctx); err != nil {
			break
		}
		if err = unix.Fstatat(int(src.Fd()), name, &e.st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			break
		}
		if e.st.Mode&unix.S_IFMT == unix.S_IFDIR {
			select {
			case t.slots <- struct{}{}:
				parallel.Go(func() error {
					defer func() { <-t.slots }()
					return copy()
				})
				continue
			default:
			}
		}
		if err = copy(); err != nil {
			break
		}
	}
	if waitErr := parallel.Wait(); waitErr != nil {
		return waitErr
	}
	return err
}

// entry is an entry of a directory.
type entry struct {
	from, to *os.File // the directories
	name     string
	st       unix.Stat_t
}

func (e *entry) copy(ctx context.Context, t *tree) error {
	switch e.st.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		return e.copyDir(ctx, t)
	case unix.S_IFREG:
	default:
		return fsutilcopy.Copy(ctx, e.from.Name(), e.name, e.to.Name(), e.name, fsutilcopy.AllowXAttrErrors)
	}
	if e.st.Nlink > 1 {
		t.mu.Lock() // held until the copy exists, because the file's other names are linked to it
		defer t.mu.Unlock()
		id, path := [2]uint64{uint64(e.st.Dev), e.st.Ino}, filepath.Join(e.to.Name(), e.name)
		if first := t.links[id]; first != "" {
			return unix.Linkat(unix.AT_FDCWD, first, unix.AT_FDCWD, path, 0)
		}
		t.links[id] = path
	}
	return e.copyFile(t)
}

func (e *entry) copyDir(ctx context.Context, t *tree) error {
	if err := unix.Mkdirat(int(e.to.Fd()), e.name, 0o700); err != nil {
		return err
	}
	src, err := e.open(e.from, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := e.open(e.to, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer dst.Close()
	if err := t.copyDir(ctx, src, dst); err != nil {
		return err
	}
	return e.copyMetadata(int(src.Fd()), int(dst.Fd()))
}

func (e *entry) open(in *os.File, flags int) (*os.File, error) {
	fd, err := unix.Openat(int(in.Fd()), e.name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), filepath.Join(in.Name(), e.name)), nil
}

// copyFile copies a regular file. It does not use os.File, whose overhead is large for small files.
func (e *entry) copyFile(t *tree) error {
	src, err := unix.Openat(int(e.from.Fd()), e.name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(src)
	dst, err := unix.Openat(int(e.to.Fd()), e.name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	defer unix.Close(dst)
	if err := e.copyContents(t, src, dst); err != nil {
		return err
	}
	return e.copyMetadata(src, dst)
}

func (e *entry) copyContents(t *tree, src, dst int) error {
	if e.st.Size <= smallFile {
		b := t.buffers.Get().(*[smallFile]byte)
		defer t.buffers.Put(b)
		for left := e.st.Size; left > 0; {
			n, err := unix.Read(src, b[:left])
			if err == nil && n == 0 {
				err = io.ErrUnexpectedEOF
			}
			if err != nil {
				return err
			}
			w, err := unix.Write(dst, b[:n])
			if err == nil && w < n {
				err = io.ErrShortWrite
			}
			if err != nil {
				return err
			}
			left -= int64(n)
		}
		return nil
	}
	from, err := dup(src)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := dup(dst)
	if err != nil {
		return err
	}
	defer to.Close()
	_, err = io.Copy(to, from) // uses copy_file_range, if the file system supports it
	return err
}

// dup returns an *os.File for a duplicate of fd, because the *os.File closes its descriptor.
func dup(fd int) (*os.File, error) {
	fd, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	return os.NewFile(uintptr(fd), ""), err
}

// copyMetadata copies owner, mode, extended attributes and times.
func (e *entry) copyMetadata(src, dst int) error {
	if err := unix.Fchown(dst, int(e.st.Uid), int(e.st.Gid)); err != nil {
		return err
	}
	if err := unix.Fchmod(dst, e.st.Mode&0o7777); err != nil {
		return err
	}
	if n, err := unix.Flistxattr(src, nil); err == nil && n > 0 {
		e.copyAttributes()
	}
	return unix.UtimesNanoAt(int(e.to.Fd()), e.name, []unix.Timespec{e.st.Atim, e.st.Mtim}, unix.AT_SYMLINK_NOFOLLOW)
}

// copyAttributes copies the extended attributes that the other file system accepts, as BuildKit does.
func (e *entry) copyAttributes() {
	src, dst := filepath.Join(e.from.Name(), e.name), filepath.Join(e.to.Name(), e.name)
	all, _ := sysx.LListxattr(src)
	for _, key := range all {
		if v, err := sysx.LGetxattr(src, key); err == nil {
			_ = sysx.LSetxattr(dst, key, v, 0)
		}
	}
}
