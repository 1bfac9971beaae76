// Package checkout writes the files of a commit and its submodules to a folder. It unpacks what anyone who can push has
// made, so it runs in a container with limited memory.
package checkout

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"github.com/docker/go-units"
	"github.com/go-git/go-billy/v5/osfs"
	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/cache"
	"github.com/go-git/go-git/v5/plumbing/filemode"
	"github.com/go-git/go-git/v5/plumbing/format/packfile"
	"github.com/go-git/go-git/v5/plumbing/object"
	"github.com/go-git/go-git/v5/storage/filesystem"

	"github.com/skep-dev/skep/internal/git"
)

// Limits bound a commit together with its submodules.
type Limits struct {
	Bytes               int64 // of the downloads, and of the files
	Entries, Submodules int
}

// These errors are not the fault of the commit.
var (
	ErrMoved    = errors.New("the branch no longer has the commit")
	ErrDownload = errors.New("download")
)

// Commit describes what was checked out.
type Commit struct{ Author, Subject string }

// Branch writes the newest commit of a branch to the empty folder dir. It also returns the Commit if a file is refused.
func Branch(ctx context.Context, remote git.Remote, branch, commit, dir string, limits Limits) (Commit, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	root, err := os.OpenRoot(dir)
	if err != nil {
		return Commit{}, err
	}
	defer root.Close()
	s, err := remote.Open(ctx)
	if err != nil {
		return Commit{}, fmt.Errorf("%w: %w", ErrDownload, err)
	} else if s.Branches().Commits[branch] != commit {
		return Commit{}, ErrMoved
	}
	w := &writer{root: root, limits: limits, left: limits, download: limits.Bytes}
	c, err := w.repository(ctx, remote, s, plumbing.NewHash(commit), ".")
	return c, cmp.Or(context.Cause(ctx), err)
}

type writer struct {
	root         *os.Root
	limits, left Limits
	download     int64 // bytes that are left
}

// source is a fetched commit.
type source struct {
	remote  git.Remote
	objects *objectStore
	tree    *object.Tree
	dir     string // below the root
}

// repository fetches a commit and writes it to dir.
func (w *writer) repository(ctx context.Context, remote git.Remote, s *git.Session, hash plumbing.Hash, dir string) (Commit, error) {
	tmp, err := os.MkdirTemp("", "objects")
	if err != nil {
		return Commit{}, err
	}
	defer os.RemoveAll(tmp)
	packed := filesystem.NewStorageWithOptions(osfs.New(tmp), cache.NewObjectLRU(16*cache.MiByte),
		filesystem.Options{ExclusiveAccess: true, KeepDescriptors: true, LargeObjectThreshold: 1 << 20})
	defer packed.Close()
	scratch, err := os.CreateTemp(tmp, "scratch")
	if err != nil {
		return Commit{}, err
	}
	defer scratch.Close()
	// The limit leaves room for bases from earlier commits, which some servers send.
	objects := &objectStore{Storage: packed, ctx: ctx, scratch: scratch, limit: 4 * w.limits.Bytes,
		unpacked: map[plumbing.Hash]*scratchObject{}}
	pack, err := s.Fetch(hash)
	if err != nil {
		return Commit{}, fmt.Errorf("%w: %w", ErrDownload, err)
	}
	limited := &io.LimitedReader{R: pack, N: w.download}
	err = packfile.UpdateObjectStorage(packed, limited)
	if w.download = limited.N; w.download == 0 {
		return Commit{}, w.tooLarge()
	} else if err != nil {
		return Commit{}, fmt.Errorf("%w: %w", ErrDownload, err)
	}
	c, err := object.GetCommit(objects, hash)
	if err != nil {
		return Commit{}, fmt.Errorf("commit %s: %w", hash, err)
	}
	subject, _, _ := strings.Cut(c.Message, "\n")
	tree, err := c.Tree()
	if err == nil {
		err = w.tree(ctx, source{remote, objects, tree, dir}, tree, "")
	}
	return Commit{c.Author.Name, subject}, err
}

func (w *writer) tooLarge() error {
	return fmt.Errorf("a commit with its submodules may have %s and %d files", units.BytesSize(float64(w.limits.Bytes)), w.limits.Entries)
}

// tree writes a folder, whose path in its repository is at.
func (w *writer) tree(ctx context.Context, src source, t *object.Tree, at string) error {
	for _, e := range t.Entries {
		name := path.Join(at, e.Name)
		if w.left.Entries--; w.left.Entries < 0 || ctx.Err() != nil {
			return w.tooLarge()
		} else if strings.Contains(e.Name, "/") || e.Name == ".." || len(name) > 4096 {
			return fmt.Errorf("invalid name of a file: %.255q", e.Name)
		}
		if e.Mode.IsFile() {
			if err := w.file(src, e, path.Join(src.dir, name)); err != nil {
				return err
			}
			continue
		}
		if err := w.root.Mkdir(path.Join(src.dir, name), 0o755); err != nil {
			return err
		}
		if e.Mode == filemode.Submodule {
			if err := w.submodule(ctx, src, name, e.Hash); err != nil {
				return fmt.Errorf("submodule %s: %v", name, err) // not ErrDownload: usually its commit was not pushed
			}
		} else if below, err := object.GetTree(src.objects, e.Hash); err != nil {
			return err
		} else if err := w.tree(ctx, src, below, name); err != nil {
			return err
		}
	}
	return nil
}

const lfsPointer = "version https://git-lfs.github.com/spec/"

func (w *writer) file(src source, e object.TreeEntry, name string) error {
	blob, err := object.GetBlob(src.objects, e.Hash)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	} else if w.left.Bytes -= blob.Size; w.left.Bytes < 0 {
		return w.tooLarge()
	}
	r, err := blob.Reader()
	if err != nil {
		return err
	}
	defer r.Close()
	content, mode := bufio.NewReader(r), os.FileMode(0o644)
	copyTo := func(out io.Writer) error {
		if err := copyObject(out, content, plumbing.BlobObject, blob.Size, e.Hash); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		return nil
	}
	switch head, _ := content.Peek(content.Size()); {
	case e.Mode == filemode.Symlink:
		if err := w.root.Symlink(string(head), name); err != nil {
			return err
		}
		return copyTo(io.Discard)
	case blob.Size < 1024 && strings.HasPrefix(string(head), lfsPointer):
		return fmt.Errorf("%s is stored in Git LFS, which skep does not read: commit the file itself, or download it in the Dockerfile", name)
	case e.Mode == filemode.Executable:
		mode = 0o755
	}
	f, err := w.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	return errors.Join(copyTo(f), f.Close())
}
