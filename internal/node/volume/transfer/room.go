package transfer

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// diskBlock is the unit in which file systems usually allocate space.
const diskBlock = 4096

// onDisk returns the space that n bytes of a file take.
func onDisk(n int64) int64 { return (n + diskBlock - 1) / diskBlock * diskBlock }

// Floor returns the bytes of a file system that copies leave free for running services: 5 % or 1 GiB, whichever is less.
func Floor(fs *unix.Statfs_t) int64 { return min(int64(fs.Blocks)*int64(fs.Frsize)/20, 1<<30) }

// Measure returns the Stats.Space that a copy of source will have, without reading any data. reflinks means that the
// copy can share the data of source. point is as in Pass.
func Measure(ctx context.Context, point, source string, reflinks bool) (int64, error) {
	m := measurer{walker: walker{ctx: ctx, buf: make([]byte, readSize), links: map[inode]firstLink{}}, reflinks: reflinks}
	_, err := trees{source: source}.within(point, func(t trees) error {
		root, err := open(unix.AT_FDCWD, t.source, unix.O_DIRECTORY)
		if err != nil {
			return err
		}
		defer unix.Close(root)
		if m.root, err = stat(root, ""); err != nil {
			return err
		}
		if err := m.addDir(root); err != nil {
			return fileError(m.path, err)
		}
		return nil
	})
	return m.stats.Space, err
}

// measurer walks a tree for Measure.
type measurer struct {
	walker
	reflinks bool
}

func (m *measurer) addDir(dir int) error {
	names, err := readNames(m.ctx, dir, m.buf)
	if err != nil {
		return err
	}
	depth := len(m.path)
	for _, name := range names {
		m.path = append(m.path, name)
		if err := m.add(&file{dir: dir, name: name}); err != nil && !errors.Is(err, errVanished) {
			return err
		}
		m.path = m.path[:depth]
	}
	return nil
}

func (m *measurer) add(f *file) error {
	if err := m.status(f); err != nil {
		return err
	}
	id, size := inode{device(f.stat), f.stat.Ino}, int64(f.stat.Size)
	if fileType(f.stat.Mode) == unix.S_IFDIR {
		fd, err := f.open(unix.O_DIRECTORY)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		m.stats.Space += diskBlock
		return m.addDir(fd)
	}
	if _, seen := m.links[id]; seen || fileType(f.stat.Mode) != unix.S_IFREG || m.reflinks && size > blockSize {
		return m.ctx.Err()
	}
	if f.stat.Nlink > 1 {
		m.links[id] = firstLink{}
	}
	if size <= blockSize { // too small to be worth opening
		m.stats.Space += onDisk(size)
		return m.ctx.Err()
	}
	// The number of its blocks would include space that is only reserved, which is not copied.
	fd, err := f.open(unix.O_RDONLY)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for start, end := int64(0), int64(0); end < size && m.ctx.Err() == nil; {
		if start, end, err = nextData(fd, end, size); err != nil {
			return err
		}
		m.stats.Space += onDisk(end - start)
	}
	return m.ctx.Err()
}

// CanReflink reports whether files in the directory dir can share the data of those in source.
func CanReflink(dir, source string) bool {
	var a, b unix.Statfs_t
	// The subvolumes of one Btrfs differ in their ids.
	if unix.Statfs(dir, &a) != nil || unix.Statfs(source, &b) != nil || a.Type != b.Type || a.Blocks != b.Blocks {
		return false
	}
	var files [2]int
	for i := range files {
		f, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
		if err != nil {
			return false
		}
		defer f.Close()
		files[i] = int(f.Fd())
	}
	return unix.IoctlFileClone(files[0], files[1]) == nil
}
