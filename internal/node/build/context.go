package build

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/containerd/containerd/v2/pkg/archive"
	"github.com/docker/go-units"
	"github.com/tonistiigi/fsutil"
	"github.com/tonistiigi/fsutil/types"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/api/filebatch"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/image"
)

// maxDockerfile is the maximum size of a Dockerfile.
const maxDockerfile = 4 << 20

// unpack extracts a build context, which is a tar, to dir. Names and links in the tar cannot lead
// out of dir. If check is not nil, it can change or refuse each file.
func unpack(ctx context.Context, dir string, body io.Reader, check func(*tar.Header) error) error {
	plain, err := image.Decompress(body)
	if err != nil {
		return errs.Invalidf("the build context is no tar archive: %v", err)
	}
	defer plain.Close()
	room, err := roomIn(dir)
	if err != nil {
		return err
	}
	_, err = archive.Apply(ctx, dir, plain,
		archive.WithFilter(func(h *tar.Header) (bool, error) {
			if check != nil {
				if err := check(h); err != nil {
					return false, err
				}
			}
			return room.admit(h)
		}),
		archive.WithConvertWhiteout(func(*tar.Header, string) (bool, error) { return true, nil })) // whiteouts are normal files here
	if err == nil { // detect clients that disconnect after the last file
		err = errors.Join(drain(plain), drain(body))
	}
	var full *fullError
	switch {
	case err == nil, ctx.Err() != nil:
		return err
	case errors.As(err, &full):
		return errs.Invalidf("%v", full)
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT), errors.Is(err, unix.EIO):
		return fmt.Errorf("build context: %w", err)
	}
	return errs.Invalidf("the build context cannot be unpacked: %s", strings.ReplaceAll(err.Error(), dir, "")) // hide the daemon's path from the client
}

// contextFiles are the files of an unpacked context. Their times have whole seconds and are often
// all the same, so files are identified by their content.
type contextFiles struct {
	fsutil.FS
	root string
}

// Identify sets the identity that filebatch uses to find changed files.
func (c contextFiles) Identify(path string, s *types.Stat) {
	if !os.FileMode(s.Mode).IsRegular() {
		return
	}
	sum, err := sumFile(filepath.Join(c.root, path))
	if err != nil { // the build gets the same error, or has ended
		filebatch.Directory{Root: c.root}.Identify(path, s)
		return
	}
	s.Devmajor, s.Devminor = int64(binary.LittleEndian.Uint64(sum)), int64(binary.LittleEndian.Uint64(sum[8:]))
}

func sumFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return sum.Sum(nil), err
}

// dockerfileIn is a directory in which the file name, the Dockerfile, reads as text. text must have the length of
// the real file, whose metadata is not replaced.
type dockerfileIn struct {
	fsutil.FS
	name string
	text []byte
}

func (d dockerfileIn) Open(name string) (io.ReadCloser, error) {
	if path.Clean("/"+name) == path.Clean("/"+d.name) {
		return io.NopCloser(bytes.NewReader(d.text)), nil
	}
	return d.FS.Open(name)
}

// maxPadding is the maximum number of bytes after the end of an archive.
const maxPadding = 16 << 20

// drain reads r to its end. It fails after maxPadding bytes.
func drain(r io.Reader) error {
	n, err := io.Copy(io.Discard, io.LimitReader(r, maxPadding+1))
	if n > maxPadding {
		return errors.New("too much data after the end of the archive")
	}
	return err
}

// room is the disk space and the number of files that a context may use: nine tenths of what is
// free, so that it cannot fill the disk.
type room struct{ bytes, files, maxBytes int64 }

// fullError is the error for a context that exceeds its room.
type fullError struct{ maxBytes int64 }

func (e *fullError) Error() string {
	return fmt.Sprintf("the build context takes more than %s, nine tenths of what is free on the disk: leave files out by .dockerignore",
		units.HumanSize(float64(e.maxBytes)))
}

func roomIn(dir string) (*room, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return nil, err
	}
	r := &room{bytes: int64(st.Bavail) * st.Bsize / 10 * 9, files: int64(st.Ffree) / 10 * 9}
	if st.Files == 0 {
		r.files = r.bytes / st.Bsize // the file system has no fixed number of inodes
	}
	r.maxBytes = r.bytes
	return r, nil
}

// admit is a filter for archive.Apply. It subtracts a file from the room, and fails if none is left.
func (r *room) admit(h *tar.Header) (bool, error) {
	r.bytes -= h.Size
	r.files--
	if r.bytes < 0 || r.files < 0 {
		return false, &fullError{r.maxBytes}
	}
	return true, nil
}

// contexts assigns build contexts to the daemon's copies of directories. A copy with similar
// content needs the fewest changes. The Dockerfile identifies similar contexts, because it changes
// less often than tags.
type contexts struct {
	mu   sync.Mutex
	all  [8]struct{ dockerfile, used uint64 } // the Dockerfile's hash, and the value of uses at the last use
	uses uint64                               // number of calls of keyFor
	seed maphash.Seed
}

// keyFor returns the key of the copy for a Dockerfile, or of the one that was not used for the longest
// time.
func (c *contexts) keyFor(dockerfile []byte) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.uses++; c.uses == 1 {
		c.seed = maphash.MakeSeed()
	}
	sum, slot := maphash.Bytes(c.seed, dockerfile), 0
	for i, entry := range c.all {
		if entry.used > 0 && entry.dockerfile == sum {
			slot = i
			break
		}
		if entry.used < c.all[slot].used {
			slot = i
		}
	}
	c.all[slot].dockerfile, c.all[slot].used = sum, c.uses
	return "classic:" + strconv.Itoa(slot)
}

// defaultDockerfile is the default name of the Dockerfile. The file may also have this name in
// lower case.
const defaultDockerfile = "Dockerfile"

// readDockerfile reads the Dockerfile from the context in dir, out of which links cannot lead. If r has the default
// name or none, it sets r.Dockerfile to the spelling that the context has.
func readDockerfile(dir string, r *Request) ([]byte, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if cmp.Or(r.Dockerfile, defaultDockerfile) == defaultDockerfile {
		r.Dockerfile = defaultDockerfile
		if _, err := root.Lstat(defaultDockerfile); errors.Is(err, fs.ErrNotExist) {
			r.Dockerfile = strings.ToLower(defaultDockerfile)
		}
	}
	name := r.Dockerfile
	name = filepath.FromSlash(path.Clean("/" + filepath.ToSlash(name)))[1:]
	f, err := root.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0) // do not block on a pipe
	if errors.Is(err, fs.ErrNotExist) || name == "" {
		if name == strings.ToLower(defaultDockerfile) {
			name = defaultDockerfile
		}
		return nil, errs.Invalidf("Cannot locate specified Dockerfile: %s", name)
	}
	if err != nil {
		return nil, errs.Invalidf("the Dockerfile cannot be read: %v", err)
	}
	defer f.Close()
	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
		return nil, errs.Invalidf("the Dockerfile (%s) cannot be read: it is not a regular file", name)
	}
	text, err := io.ReadAll(io.LimitReader(f, maxDockerfile+1))
	switch {
	case err != nil:
		return nil, err
	case len(text) > maxDockerfile:
		return nil, errs.Invalidf("the Dockerfile (%s) is larger than %d bytes", name, maxDockerfile)
	case len(text) == 0:
		return nil, errs.Invalidf("The Dockerfile (%s) cannot be empty", name)
	}
	return text, nil
}
