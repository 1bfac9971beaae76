package rootfs

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	ctrarchive "github.com/containerd/containerd/v2/pkg/archive"
	continuity "github.com/containerd/continuity/fs"
	"github.com/moby/go-archive"
	"github.com/moby/go-archive/compression"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
)

// The functions in this file are called inside of a View.

// Path returns a user's path as an absolute one. A trailing "/" or "/." is kept, since it tells a
// directory from its content.
func Path(path string) string {
	return archive.PreserveTrailingDotOrSeparator(filepath.Join("/", path), path)
}

// Stat returns what is at a path, for docker cp. The target of a symbolic link is resolved, even if
// it does not exist.
func Stat(p string) (container.PathStat, error) {
	fi, err := os.Lstat(p)
	if err != nil {
		return container.PathStat{}, err
	}
	st := container.PathStat{Name: filepath.Base(p), Size: fi.Size(), Mode: fi.Mode(), Mtime: fi.ModTime()}
	if fi.Mode()&fs.ModeSymlink != 0 {
		st.LinkTarget, err = continuity.RootPath("/", p)
	}
	return st, err
}

// Pack writes what is at from as a tar, under the name as. If that is empty, the tar has only the
// content of the directory. The container may write meanwhile: a file that is removed is left out,
// and one that shrinks is padded with zeros. users are the view's.
func Pack(ctx context.Context, w io.Writer, from, as string, users *Users) error {
	p := newPacker(w)
	p.users = users
	err := filepath.WalkDir(from, func(file string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) && file != from {
			return nil
		}
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, file)
		if err != nil {
			return err
		}
		name := rel
		switch {
		case rel == "." && as == "":
			return nil
		case rel == ".":
			name = as
		case as != "":
			name = strings.TrimSuffix(as, "/") + "/" + rel
		}
		if err := p.add(file, name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	})
	if err != nil {
		return err
	}
	return p.tw.Close()
}

const nobody = 65534 // the kernel's overflow id, shown for ids that a user namespace does not map

type inode struct{ dev, ino uint64 }

type packer struct {
	tw   *tar.Writer
	buf  []byte
	seen map[inode]string // for each file with hard links, its first name in the tar

	users *Users
}

func newPacker(w io.Writer) *packer {
	return &packer{tw: tar.NewWriter(w), buf: make([]byte, 256<<10), seen: map[inode]string{}}
}

// add writes the file at the path file to the tar, under name.
func (p *packer) add(file, name string) error {
	fi, err := os.Lstat(file)
	if err != nil || fi.Mode()&fs.ModeSocket != 0 { // a tar has no sockets
		return err
	}
	link := ""
	if fi.Mode()&fs.ModeSymlink != 0 {
		if link, err = os.Readlink(file); err != nil {
			return err
		}
	}
	hdr, err := archive.FileInfoHeader(name, fi, link)
	if err != nil {
		return err
	}
	if err := archive.ReadSecurityXattrToTarHeader(file, hdr); err != nil {
		return err
	}
	if p.users != nil {
		if hdr.Uid, hdr.Gid, err = p.users.ToContainer(hdr.Uid, hdr.Gid); err != nil {
			hdr.Uid, hdr.Gid = nobody, nobody // as the container sees it
		}
	}
	if st, ok := fi.Sys().(*syscall.Stat_t); ok && !fi.IsDir() && st.Nlink > 1 {
		id := inode{st.Dev, st.Ino}
		if first := p.seen[id]; first != "" {
			hdr.Typeflag, hdr.Linkname, hdr.Size = tar.TypeLink, first, 0
		} else {
			p.seen[id] = hdr.Name
		}
	}
	if hdr.Typeflag != tar.TypeReg {
		return p.tw.WriteHeader(hdr)
	}
	f, err := openFile(file)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := p.tw.WriteHeader(hdr); err != nil {
		return err
	}
	n, err := io.CopyBuffer(struct{ io.Writer }{p.tw}, io.LimitReader(f, hdr.Size), p.buf)
	if err != nil {
		return fmt.Errorf("%s: %w", file, hideNotExist(err))
	}
	return p.padWithZeros(hdr.Size - n) // the file may have shrunk
}

// openFile opens a regular file for reading. If the container has replaced it by something else, it
// returns fs.ErrNotExist: a FIFO, for example, would block the reader.
func openFile(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	fi, err := f.Stat()
	if err == nil && !fi.Mode().IsRegular() {
		err = &os.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// hideNotExist removes the kind fs.ErrNotExist from an error, because the missing file is not the one that the client
// has named.
func hideNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New(err.Error())
	}
	return err
}

func (p *packer) padWithZeros(n int64) error {
	clear(p.buf)
	for n > 0 {
		part := min(n, int64(len(p.buf)))
		if _, err := p.tw.Write(p.buf[:part]); err != nil {
			return err
		}
		n -= part
	}
	return nil
}

// UnpackOptions are the options of Unpack.
type UnpackOptions struct {
	// KeepKinds returns an error where a file would replace a directory, or a directory a file.
	KeepKinds bool
	// Owner is the owner of all files. If nil, the archive names their owners.
	Owner *Owner
	Users *Users // the view's
}

// Owner is a user and a group.
type Owner struct{ UID, GID int }

// Unpack unpacks a tar into a directory. After an error, the files that were complete stay, and no part of the
// next one.
func Unpack(ctx context.Context, stream io.Reader, dir string, opts UnpackOptions) error {
	files := replacer{dirs: map[string]bool{}}
	// WithConvertWhiteout makes names that begin with .wh. ordinary files, instead of deletions as in a layer.
	_, err := ctrarchive.Apply(ctx, "/", stream, ctrarchive.WithFilter(func(hdr *tar.Header) (bool, error) {
		if err := files.commit(); err != nil { // the entry before is complete
			return false, err
		}
		wanted, err := opts.relocate(dir, hdr)
		if wanted {
			files.begin(hdr)
		}
		return wanted, err
	}), ctrarchive.WithConvertWhiteout(func(*tar.Header, string) (bool, error) { return true, nil }))
	return hideNotExist(unpackError(files.finish(err)))
}

// Decompress decompresses a tar if necessary. It is called outside of views, since it may run
// programs of the host.
func Decompress(tar io.Reader) (io.ReadCloser, error) {
	stream, err := compression.DecompressStream(tar)
	if err != nil {
		return nil, errs.Invalidf("unrecognized archive format: %s", err)
	}
	return stream, nil
}

// relocate moves an entry of the archive below dir and reports whether to unpack it, or returns an error for one that
// must not be unpacked. Names become absolute paths, so that links are resolved as in the container.
func (o UnpackOptions) relocate(dir string, hdr *tar.Header) (bool, error) {
	name := strings.TrimLeft(hdr.Name, "/")
	if name == "" || name == "." {
		return false, nil
	}
	if !filepath.IsLocal(name) {
		return false, errs.Invalidf("invalid entry name %q: it lies outside of the archive", hdr.Name)
	}
	to := path.Join(dir, name)
	if hdr.Typeflag == tar.TypeLink {
		target := path.Clean(strings.TrimLeft(hdr.Linkname, "/"))
		if !filepath.IsLocal(target) {
			return false, errs.Invalidf("invalid hardlink target %q: it lies outside of the archive", hdr.Linkname)
		}
		hdr.Linkname = path.Join(dir, target)
		if _, err := os.Lstat(hdr.Linkname); errors.Is(err, fs.ErrNotExist) {
			return false, errs.Invalidf("invalid hardlink %q: its target %q is neither in the archive before it nor in the container", hdr.Name, target)
		}
	}
	if err := o.checkFits(dir, name, to, hdr); err != nil {
		return false, err
	}
	if o.Owner != nil {
		hdr.Uid, hdr.Gid = o.Owner.UID, o.Owner.GID
	}
	if o.Users != nil {
		var err error
		if hdr.Uid, hdr.Gid, err = o.Users.ToHost(hdr.Uid, hdr.Gid); err != nil {
			return false, errs.Invalidf("%s: %s", hdr.Name, err)
		}
	}
	hdr.Name = to
	return true, nil
}

// checkFits returns an error for an entry that KeepKinds forbids, and for a file that is larger than the free space: a
// tiny archive can have a hole of terabytes, which would fill the disk with zeros.
func (o UnpackOptions) checkFits(dir, name, to string, hdr *tar.Header) error {
	isDir := hdr.Typeflag == tar.TypeDir
	if fi, err := os.Lstat(to); err == nil && o.KeepKinds && fi.IsDir() != isDir {
		if isDir {
			return errs.Invalidf("cannot overwrite non-directory %q with directory %q", name, dir)
		}
		return errs.Invalidf("cannot overwrite directory %q with non-directory %q", name, dir)
	}
	if hdr.Size < 1<<20 { // small files are not worth a statfs
		return nil
	}
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return err
	}
	if free := int64(st.Bavail) * st.Bsize; hdr.Size > free {
		return &os.PathError{Op: "write", Path: to, Err: fmt.Errorf("%w: %d bytes, and %d are free", unix.ENOSPC, hdr.Size, free)}
	}
	return nil
}

// unpackError returns an invalid-argument error for a damaged archive, and others as they are.
func unpackError(err error) error {
	if errors.Is(err, tar.ErrHeader) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errs.Invalidf("the archive cannot be unpacked: %s", err)
	}
	return err
}
