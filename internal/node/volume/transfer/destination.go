package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
)

// destination applies operations to a tree that nothing else changes. It follows no symbolic link.
type destination struct {
	ctx       context.Context
	writeBack bool // start to write large files back, so that a later sync is shorter
	replays   bool // see Replay
	simulated bool // see trees

	dirs    []int // from the root to the current directory; empty after the last operation
	file    int   // the open file, or -1
	pending int64 // bytes written to file since its writeback was last started
	budget  int64 // bytes that may be used before the free space is read again
	buf     []byte
	path    []string // the names of dirs without the root
	name    string   // of the last operation that had one
}

func openDestination(ctx context.Context, t trees) (*destination, error) {
	root, err := open(unix.AT_FDCWD, t.dest, unix.O_DIRECTORY)
	return &destination{ctx: ctx, simulated: t.simulated, dirs: []int{root}, file: -1, buf: make([]byte, maxXattr)}, err
}

func (d *destination) close() {
	for _, fd := range d.dirs {
		_ = unix.Close(fd)
	}
	if d.file >= 0 {
		_ = unix.Close(d.file)
	}
}

func (d *destination) apply(op operation) error {
	if err := d.ctx.Err(); err != nil {
		return err
	}
	if op.code.needsFile() != (d.file >= 0) {
		return fmt.Errorf("%w: operation %d is out of order", ErrDamaged, op.code)
	}
	if d.file < 0 {
		d.name = op.name
	}
	if err := d.reserve(op.cost()); err != nil {
		return err
	}
	if d.file >= 0 {
		return d.applyToFile(op)
	}
	return d.applyToDir(d.dirs[len(d.dirs)-1], op)
}

func (d *destination) applyToDir(dir int, op operation) (err error) {
	// A pass that creates a name also sends all that is in and below it, so a replay can begin that again.
	if d.replays && (op.code == opRemove || op.code.creates()) {
		if err := d.remove(dir, op.name); err != nil && !errors.Is(err, unix.ENOENT) {
			return err
		}
		if op.code == opRemove {
			return nil
		}
	}

	switch op.code {
	case opRemove:
		return d.remove(dir, op.name)
	case opMkdir:
		return os.NewSyscallError("mkdir", unix.Mkdirat(dir, op.name, 0o700))
	case opEnter:
		if len(d.path) == maxDepth {
			return fmt.Errorf("directories are nested more than %d deep", maxDepth)
		}
		fd, err := open(dir, op.name, unix.O_DIRECTORY)
		if err == nil {
			d.dirs, d.path = append(d.dirs, fd), append(d.path, op.name)
		}
		return err
	case opLeave:
		if err := d.setAttrs(dir, ".", op.attrs); err != nil {
			return err
		}
		d.dirs, d.path = d.dirs[:len(d.dirs)-1], d.path[:max(len(d.path)-1, 0)]
		return os.NewSyscallError("close", unix.Close(dir))
	case opCreate:
		d.file, err = open(dir, op.name, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL)
		return err
	case opOpen:
		if st, err := stat(dir, op.name); err != nil || fileType(st.Mode) != unix.S_IFREG {
			return cmp.Or(err, errors.New("not a regular file"))
		}
		d.file, err = open(dir, op.name, unix.O_RDWR|unix.O_NOATIME)
		return err
	case opSymlink:
		return os.NewSyscallError("symlink", unix.Symlinkat(op.target, dir, op.name))
	case opLink:
		return link(d.dirs[0], op.target, dir, op.name)
	case opMknod:
		return os.NewSyscallError("mknod", unix.Mknodat(dir, op.name, uint32(fileType(op.attrs.mode)), int(op.offset)))
	default: // opSetAttrs
		return d.setAttrs(dir, op.name, op.attrs)
	}
}

func (d *destination) applyToFile(op operation) error {
	if op.code == opWrite {
		return d.write(op.offset, op.data)
	}
	st, err := stat(d.file, "")
	if err != nil {
		return err
	}
	size := int64(st.Size)
	if op.code == opPunch {
		if op.length < size-op.offset {
			const mode = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
			return os.NewSyscallError("fallocate", unix.Fallocate(d.file, mode, op.offset, op.length))
		}
		// Unlike a punch, this also frees a partial block at the end.
		return os.NewSyscallError("truncate", unix.Ftruncate(d.file, min(op.offset, size)))
	}
	// The operation is opClose.
	if size != op.length {
		if err := unix.Ftruncate(d.file, op.length); err != nil {
			return os.NewSyscallError("truncate", err)
		}
	}
	fd := d.file
	d.file, d.pending = -1, 0
	return os.NewSyscallError("close", unix.Close(fd))
}

func (d *destination) write(offset int64, data []byte) error {
	for len(data) > 0 {
		n, err := unix.Pwrite(d.file, data, offset)
		if err != nil {
			return os.NewSyscallError("write", err)
		}
		offset, data, d.pending = offset+int64(n), data[n:], d.pending+int64(n)
	}
	if !d.writeBack || d.pending < windowSize {
		return nil
	}
	d.pending = 0
	return os.NewSyscallError("sync_file_range", unix.SyncFileRange(d.file, 0, offset, unix.SYNC_FILE_RANGE_WRITE))
}

// clone reflinks a range of source into the open file.
func (d *destination) clone(source int, offset, length int64) error {
	if err := cmp.Or(d.ctx.Err(), d.reserve(metadataCost)); err != nil {
		return err
	}
	return os.NewSyscallError("reflink", unix.IoctlFileCloneRange(d.file, &unix.FileCloneRange{
		Src_fd: int64(source), Src_offset: uint64(offset), Src_length: uint64(length), Dest_offset: uint64(offset),
	}))
}

func (d *destination) remove(dir int, name string) error {
	if err := d.ctx.Err(); err != nil {
		return err
	}
	if err := unix.Unlinkat(dir, name, 0); !errors.Is(err, unix.EISDIR) {
		return os.NewSyscallError("unlink", err)
	}
	fd, err := open(dir, name, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	names, err := readNames(d.ctx, fd, d.buf)
	if err != nil {
		return err
	}
	for _, child := range names {
		if err := d.remove(fd, child); err != nil {
			return err
		}
	}
	return os.NewSyscallError("rmdir", unix.Unlinkat(dir, name, unix.AT_REMOVEDIR))
}

// link creates name in dir as a hard link to path in root. It opens one element at a time, so that the path can be
// longer than PATH_MAX.
func link(root int, path string, dir int, name string) error {
	first, rest, ok := strings.Cut(path, "/")
	if !ok {
		return os.NewSyscallError("link", unix.Linkat(root, path, dir, name, 0))
	}
	fd, err := open(root, first, unix.O_DIRECTORY|unix.O_PATH)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return link(fd, rest, dir, name)
}

// metadataCost is a generous estimate of the space that an operation needs besides its data.
const metadataCost = 16 << 10

// cost returns the most space that op is expected to need.
func (op operation) cost() int64 {
	if op.code == opRemove || op.code == opEnter || op.code == opOpen || op.code == opClose {
		return 0
	}
	n := metadataCost + len(op.data)
	for _, x := range op.attrs.xattrs {
		n += 4096 + len(x.value)
	}
	return int64(n)
}

// reserve fails if n more bytes would leave less than 5 % of the file system or 1 GB free, whichever is smaller. It
// protects 5 % of the inodes, or 100,000, in the same way.
func (d *destination) reserve(n int64) error {
	if n > d.budget {
		var fs unix.Statfs_t
		if err := unix.Fstatfs(d.dirs[0], &fs); err != nil {
			return os.NewSyscallError("statfs", err)
		}
		free, floor := int64(fs.Bavail)*int64(fs.Frsize), Floor(&fs)
		if free-n < floor {
			return errs.Unavailablef("not enough disk space: %s is free and %s must stay free",
				units.BytesSize(float64(free)), units.BytesSize(float64(floor)))
		}
		d.budget = min(free-floor, windowSize)
		if floor := min(fs.Files/20, 100_000); fs.Files > 0 { // Btrfs has no fixed number
			if fs.Ffree <= floor {
				return errs.Unavailablef("not enough inodes: %d are free and %d must stay free", fs.Ffree, floor)
			}
			d.budget = min(d.budget, int64(min(fs.Ffree-floor, windowSize))*metadataCost)
		}
	}
	d.budget = max(d.budget-n, 0)
	return nil
}
