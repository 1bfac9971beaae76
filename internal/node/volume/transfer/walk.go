package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
)

// errVanished means that a name no longer leads to the file whose status was read.
var errVanished = errors.New("vanished")

// errNotAsKnown means that the source differs from Pass.Known.
var errNotAsKnown = fmt.Errorf("%w: the copy differs from its manifest", ErrDamaged)

// walker compares the source with the previous manifest, emits the differences and writes the next manifest.
type walker struct {
	ctx      context.Context
	trees    trees
	still    bool
	skipsHot bool
	minAge   time.Duration
	before   *manifestReader
	known    *manifestReader
	settled  *manifestReader
	after    *encoder
	emit     func(operation) error
	cloner   *destination // nil without reflinks
	stamp    uint64       // the hash of the blocks that this pass clones

	root       unix.Statx_t
	tracksMmap bool // a mapped write to a clean page updates the ctime
	seed       uint64
	buf        []byte
	path       []string // of the current file, also after an error
	entered    int      // how many directories of path the destination has entered
	links      map[inode]firstLink
	stats      Stats
	notStill   error // for the first file that vanished in a still pass
}

type inode struct{ device, number uint64 }

// firstLink is the first name of an inode that has several.
type firstLink struct {
	path    string
	created bool // its inode in the destination is new, so that the other names must be linked again
}

// file is a name of the source.
type file struct {
	dir  int
	name string
	stat unix.Statx_t
	old  entry // zero if the destination does not have the name
}

func (w *walker) walk() error {
	root, err := open(unix.AT_FDCWD, w.trees.source, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(root)
	var fs unix.Statfs_t
	if err := unix.Fstatfs(root, &fs); err != nil {
		return os.NewSyscallError("statfs", err)
	}
	switch uint32(fs.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC:
		w.tracksMmap = true
	}
	if w.root, err = stat(root, ""); err != nil {
		return err
	}
	w.seed, w.buf, w.links = w.before.seed(), make([]byte, readSize), map[inode]firstLink{}
	w.settled.seed()
	if w.known.isOpen() { // the next manifest gets its hashes
		w.after.ints(int64(w.known.seed()))
	} else {
		w.after.ints(int64(w.seed))
	}
	if err := w.children(root, w.root); err != nil {
		return fileError(w.path, err)
	}
	w.after.entry(entry{}) // ends the manifest
	return w.before.err()
}

// enter makes the destination enter the first depth directories of path. Until then, directories without changes
// cost no operation.
func (w *walker) enter(depth int) error {
	for ; w.entered < depth; w.entered++ {
		if err := w.emit(operation{code: opEnter, name: w.path[w.entered]}); err != nil {
			return err
		}
	}
	return nil
}

// change emits an operation on the current file.
func (w *walker) change(op operation) error {
	if err := w.enter(len(w.path) - 1); err != nil {
		return err
	}
	op.name = w.path[len(w.path)-1]
	w.stats.Modified = w.stats.Modified || op.code == opRemove || op.code == opLink
	return w.emit(op)
}

// replace emits an operation that creates f, after one that removes what the destination has there.
func (w *walker) replace(f *file, op operation) error {
	if f.old.typ != 0 {
		if err := w.change(operation{code: opRemove}); err != nil {
			return err
		}
	}
	return w.change(op)
}

// children merges the names in the current directory with those in the manifest.
func (w *walker) children(dir int, st unix.Statx_t) error {
	names, err := readNames(w.ctx, dir, w.buf)
	if err != nil {
		return err
	}
	depth := len(w.path)
	for {
		old := w.before.peek(depth + 1)
		if err := cmp.Or(w.ctx.Err(), w.before.err(), w.after.err); err != nil {
			return err
		}
		if old == nil && len(names) == 0 {
			break
		}
		if old != nil && (len(names) == 0 || old.name < names[0]) {
			w.path = append(w.path, w.before.take().name)
			err = w.change(operation{code: opRemove})
		} else {
			f := file{dir: dir, name: names[0]}
			if old != nil && old.name == f.name {
				f.old = w.before.take()
			}
			w.path, names = append(w.path, f.name), names[1:]
			err = w.child(&f)
		}
		if err != nil {
			return err
		}
		w.path = w.path[:depth]
	}
	if w.entered < depth { // nothing has changed here, so the destination has not entered this directory
		return nil
	}
	a, err := w.attrs(dir, st)
	if err != nil {
		return err
	}
	w.entered--
	return w.emit(operation{code: opLeave, attrs: a})
}

// child handles a name that was listed. If its file vanished, the name is missing until the next pass.
func (w *walker) child(f *file) error {
	if w.known.isOpen() {
		if w.known.peek(len(w.path)) == nil || w.known.take().name != f.name {
			return cmp.Or(w.known.err(), errNotAsKnown)
		}
	}

	w.settled.seek(len(w.path), f.name)

	err := w.visit(f)
	if err == nil {
		w.stats.Files++
	}
	if !errors.Is(err, errVanished) {
		return err
	}

	if w.still && w.notStill == nil {
		w.notStill = fileError(w.path, ErrNotStill)
	}
	w.stats.Modified = true
	if f.old.typ == 0 {
		return nil
	}
	return w.change(operation{code: opRemove})
}

// markVanished wraps in errVanished the errors that a container can cause by removing, replacing or leasing a file.
func markVanished(err error) error {
	var errno unix.Errno
	errors.As(err, &errno)
	switch errno {
	case unix.ENOENT, unix.ENOTDIR, unix.ELOOP, unix.ENXIO, unix.EACCES, unix.EINVAL, unix.ESTALE, unix.EWOULDBLOCK:
		return fmt.Errorf("%w: %w", errVanished, err)
	}
	return err
}

// visit handles a file of any type. It returns errVanished only before it has emitted or recorded anything.
func (w *walker) visit(f *file) (err error) {
	if err := w.status(f); err != nil {
		return err
	}
	if fileType(f.stat.Mode) == unix.S_IFDIR {
		return w.directory(f)
	}
	id := inode{device(f.stat), f.stat.Ino}
	if first, ok := w.links[id]; ok && f.stat.Nlink > 1 {
		w.after.entry(entry{depth: len(w.path), name: f.name, typ: hardLink, target: first.path})
		if f.old.typ == hardLink && f.old.target == first.path && !first.created {
			return nil
		}
		return w.replace(f, operation{code: opLink, target: first.path})
	}
	e := w.entry(f)
	w.stats.Modified = w.stats.Modified || e.version != f.old.version
	created := f.old.typ != e.typ
	switch {
	case f.old.describes(e) && !f.old.recheck.isDue(w.still), w.leavesToStillPass(f, e):
		err = w.unchanged(f.old)
	case e.typ == unix.S_IFREG:
		err = w.regular(f, e)
	default:
		created, err = w.special(f, e)
	}
	if err == nil && f.stat.Nlink > 1 {
		w.links[id] = firstLink{strings.Join(w.path, "/"), created}
	}
	return err
}

// leavesToStillPass reports whether a file is skipped because of Pass.SkipHot. One that has grown much is not, since
// writing that would prolong the still pass.
func (w *walker) leavesToStillPass(f *file, e entry) bool {
	isChangedFile := e.typ == unix.S_IFREG && f.old.typ == unix.S_IFREG && e.version != f.old.version
	isHot := time.Since(timeOf(f.stat.Ctime)) < hotAge && e.version.size < f.old.version.size+windowSize

	return w.skipsHot && w.cloner == nil && isChangedFile && isHot
}

// status reads the status of a file, and refuses what cannot be copied.
func (w *walker) status(f *file) (err error) {
	if len(w.path) > maxDepth {
		return errs.Invalidf("directories are nested more than %d deep", maxDepth)
	}
	if f.stat, err = stat(f.dir, f.name); err != nil {
		return markVanished(err)
	}
	if w.isMountPoint(f.stat) {
		return errs.Invalidf("it is a mount point; unmount it first")
	}
	return nil
}

func device(st unix.Statx_t) uint64 { return unix.Mkdev(st.Dev_major, st.Dev_minor) }

func (w *walker) isMountPoint(st unix.Statx_t) bool {
	if st.Attributes_mask&unix.STATX_ATTR_MOUNT_ROOT == 0 { // before Linux 5.8
		return device(st) != device(w.root)
	}
	return st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// entry returns the entry for a file of which only the status has been read. Any change that begins later gives it
// another version, unless its ctime is younger than minAge: then reread is set.
func (w *walker) entry(f *file) entry {
	st, ctime, minAge := &f.stat, timeOf(f.stat.Ctime), w.minAge
	if st.Ctime.Nsec == 0 { // the file system may store whole seconds
		minAge += time.Second
	}
	return entry{
		depth: len(w.path), name: f.name, typ: fileType(st.Mode), device: int64(unix.Mkdev(st.Rdev_major, st.Rdev_minor)),
		version: version{int64(st.Ino), ctime.UnixNano(), timeOf(st.Mtime).UnixNano(), int64(st.Size)},
		reread:  time.Since(ctime) < minAge,
	}
}

// describes reports whether no change of the file of the current entry has begun since e was made.
func (e entry) describes(current entry) bool {
	return e.typ == current.typ && e.version == current.version && !e.reread
}

// unchanged copies an entry with its blocks to the next manifest.
func (w *walker) unchanged(old entry) error {
	w.after.entry(old)
	if old.typ == unix.S_IFREG {
		for ; w.before.block.length > 0 && w.ctx.Err() == nil; w.before.nextBlock() {
			w.record(w.before.block)
		}
		w.after.block(block{})
	}
	return w.ctx.Err()
}

func attrsOf(st unix.Statx_t, xattrs []xattr) attrs {
	return attrs{mode: st.Mode, uid: st.Uid, gid: st.Gid, mtime: st.Mtime, xattrs: xattrs}
}

// attrs returns the attributes of an open file.
func (w *walker) attrs(fd int, st unix.Statx_t) (attrs, error) {
	xattrs, err := collectXattrs(fd, unix.Flistxattr, unix.Fgetxattr, w.buf)
	return attrsOf(st, xattrs), err
}

// attrsByName returns the attributes of a symbolic link, FIFO, socket or device node, which cannot be opened. Its name may
// lead to a file of another type by now. The next pass corrects that; this one leaves out what the destination would refuse.
func (w *walker) attrsByName(f *file) (attrs, error) {
	if w.trees.simulated {
		return attrsOf(f.stat, nil), nil
	}

	xattrs, err := readXattrs(f.dir, f.name, w.buf)
	xattrs = slices.DeleteFunc(xattrs, func(x xattr) bool {
		return strings.HasPrefix(x.name, "user.") || x.name == defaultACL || x.name == accessACL && fileType(f.stat.Mode) == unix.S_IFLNK
	})
	return attrsOf(f.stat, xattrs), markVanished(err)
}

// open opens the file whose status was read.
func (f *file) open(flags int) (int, error) {
	fd, err := open(f.dir, f.name, flags)
	if err != nil {
		return -1, markVanished(err)
	}
	st, err := stat(fd, "")
	if err == nil && (st.Ino != f.stat.Ino || device(st) != device(f.stat) || fileType(st.Mode) != fileType(f.stat.Mode)) {
		err = errVanished
	}
	if err != nil {
		_ = unix.Close(fd)
		return -1, err
	}
	return fd, nil
}

func (w *walker) directory(f *file) error {
	e := w.entry(f)
	w.stats.Modified = w.stats.Modified || e.version != f.old.version
	fd, err := f.open(unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	w.after.entry(e)
	w.stats.Space += diskBlock
	if f.old.typ != unix.S_IFDIR {
		if err := w.replace(f, operation{code: opMkdir}); err != nil {
			return err
		}
	}
	if !f.old.describes(e) { // entering it makes children emit opLeave, which sets its attributes
		if err := w.enter(len(w.path)); err != nil {
			return err
		}
	}
	return w.children(fd, f.stat)
}

// special handles a symbolic link, FIFO, socket or device node that may have changed.
func (w *walker) special(f *file, e entry) (created bool, err error) {
	a, err := w.attrsByName(f)
	if err != nil {
		return false, err
	}
	op := operation{code: opMknod, offset: e.device, attrs: attrs{mode: e.typ}}
	if e.typ == unix.S_IFLNK {
		n, err := unix.Readlinkat(f.dir, f.name, w.buf)
		if err != nil {
			return false, markVanished(os.NewSyscallError("readlink", err))
		}
		e.target = string(w.buf[:n])
		op = operation{code: opSymlink, target: e.target}
	}
	w.after.entry(e)
	if created = f.old.typ != e.typ || f.old.target != e.target || f.old.device != e.device; created {
		if err := w.replace(f, op); err != nil {
			return false, err
		}
	}
	return created, w.change(operation{code: opSetAttrs, attrs: a})
}
