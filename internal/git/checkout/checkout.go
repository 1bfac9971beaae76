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

	"github.com/containerd/errdefs"
	"github.com/docker/go-units"
	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/filemode"
	"github.com/go-git/go-git/v5/plumbing/object"

	"github.com/skep-dev/skep/internal/git"
)

// Limits bound a commit together with its submodules.
type Limits struct {
	Bytes               int64 // of the downloads, and of the files
	Entries, Submodules int
}

// These errors are not the fault of the commit.
var (
	ErrMoved = errors.New("the branch no longer has the commit")
	// ErrDownload means that the repository cannot be read, or that a submodule cannot for a temporary reason.
	ErrDownload = errors.New("download")
)

var errNoCommit = errors.New("the commit was not found")

// These are the numbers of commits in which Exact looks first and last, if it has to download history.
const recentDepth, maxDepth = 20, 2000

// historyFactor is by how much a pack may exceed the Limits, since some servers send earlier commits too.
const historyFactor = 8

// Commit describes what was checked out.
type Commit struct {
	Author, Subject string
	// Missing has the files in Git LFS, which are written as pointers, and the unreadable submodules, which are empty
	// folders. It maps each slash-separated path to a sentence with the path, the reason and the remedy.
	Missing map[string]string
	// Empty means that the commit has one parent, and the same files. Only Branch sets it.
	Empty bool
}

// Branch writes the newest commit of a branch to the empty folder dir. It also returns the Commit if a file is refused.
func Branch(ctx context.Context, remote git.Remote, branch, commit, dir string, limits Limits) (Commit, error) {
	t := target{commit: plumbing.NewHash(commit), headOf: branch, history: git.History{Parents: true}}

	return write(ctx, remote, t, dir, limits)
}

// Exact is like Branch for a commit that need not be the newest. ref is the tag by which errors name the commit; without
// a tag, it is empty or the commit itself.
func Exact(ctx context.Context, remote git.Remote, branch, ref, commit, dir string, limits Limits) (Commit, error) {
	if !plumbing.IsHash(commit) {
		return Commit{}, fmt.Errorf("invalid commit %.64q: write all 40 digits of its id", commit)
	}
	for _, depth := range []int{recentDepth, maxDepth} {
		t := target{commit: plumbing.NewHash(commit), history: git.History{Branch: branch, Depth: depth}}
		if c, err := write(ctx, remote, t, dir, limits); !errors.Is(err, errNoCommit) {
			return c, err
		}
	}
	if ref != "" && ref != commit {
		return Commit{}, fmt.Errorf("the commit %.7s of the tag %s was not found: the tag may have been moved or deleted", commit, ref)
	}
	return Commit{}, fmt.Errorf("the commit %s was not found: check that it is pushed, and tag it if it is not among the last %d of %s",
		commit, maxDepth, branch)
}

// target is a commit to fetch.
type target struct {
	commit  plumbing.Hash
	headOf  string // If headOf is not empty, the commit must be the newest of that branch.
	history git.History
}

func write(ctx context.Context, remote git.Remote, t target, dir string, limits Limits) (Commit, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return Commit{}, err
	}
	defer root.Close()
	w := &writer{root: root, limits: limits, left: limits, download: limits.Bytes, missing: map[string]string{}}
	if t.history.Parents { // a commit that removes a large file must get through
		w.download += limits.Bytes
	}

	c, err := w.repository(ctx, remote, t, ".")
	if ctx.Err() != nil && errors.Is(err, ErrDownload) { // a lost connection may only show as a timeout
		return c, fmt.Errorf("%w: %w", ErrDownload, context.Cause(ctx))
	}
	return c, cmp.Or(context.Cause(ctx), err)
}

type writer struct {
	root         *os.Root
	limits, left Limits
	download     int64 // the bytes that may still be downloaded
	missing      map[string]string
	buffer       [64 << 10]byte
}

// source is a fetched commit.
type source struct {
	remote  git.Remote
	objects *objectStore
	tree    *object.Tree
	dir     string // below the root
}

// repository fetches a commit and writes it to dir.
func (w *writer) repository(ctx context.Context, remote git.Remote, t target, dir string) (Commit, error) {
	scratch, err := os.CreateTemp("", "objects")
	if err != nil {
		return Commit{}, err
	}
	defer os.Remove(scratch.Name())
	defer scratch.Close()

	objects := newObjectStore(scratch, historyFactor*w.limits.Bytes)
	if err := w.fetch(ctx, remote, t, objects); err != nil {
		return Commit{}, err
	}

	c, err := object.GetCommit(objects, t.commit)
	if errors.Is(err, plumbing.ErrObjectNotFound) {
		return Commit{}, errNoCommit
	} else if err != nil {
		return Commit{}, fmt.Errorf("commit %s: %w", t.commit, err)
	}
	subject, _, _ := strings.Cut(c.Message, "\n")
	tree, err := c.Tree()
	if err == nil {
		err = w.tree(ctx, source{remote, objects, tree, dir}, tree, "")
	}
	return Commit{c.Author.Name, subject, w.missing, t.history.Parents && isEmpty(c)}, err
}

// isEmpty reports whether a commit has the files of its only parent.
func isEmpty(c *object.Commit) bool {
	parent, err := c.Parent(0)

	return err == nil && c.NumParents() == 1 && parent.TreeHash == c.TreeHash
}

// fetch downloads the pack for a target.
func (w *writer) fetch(ctx context.Context, remote git.Remote, t target, objects *objectStore) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := remote.Open(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDownload, err)
	} else if t.headOf != "" && s.Branches().Commits[t.headOf] != t.commit.String() {
		return ErrMoved
	}
	pack, err := s.Fetch(t.commit, t.history)
	if errdefs.IsNotFound(err) && t.headOf == "" { // with headOf, a retry finds the commit or returns ErrMoved
		return errNoCommit
	} else if err != nil {
		return fmt.Errorf("%w: %w", ErrDownload, err)
	}
	limited := &io.LimitedReader{R: pack, N: w.download}
	err = objects.unpack(ctx, limited, historyFactor*w.limits.Entries)
	if w.download = limited.N; w.download == 0 || errors.Is(err, errPackTooLarge) {
		return w.tooLarge()
	} else if err != nil {
		return fmt.Errorf("%w: %w", ErrDownload, err)
	}
	return nil
}

func (w *writer) tooLarge() error {
	return fmt.Errorf("a commit with its submodules may have %s and %d files", units.BytesSize(float64(w.limits.Bytes)), w.limits.Entries)
}

// tree writes a folder, whose path in its repository is at.
func (w *writer) tree(ctx context.Context, src source, t *object.Tree, at string) error {
	folder, err := w.root.OpenRoot(path.Join(src.dir, at)) // so that no file needs a walk from the top
	if err != nil {
		return err
	}
	defer folder.Close()

	for _, e := range t.Entries {
		name := path.Join(at, e.Name)
		if w.left.Entries--; w.left.Entries < 0 || ctx.Err() != nil {
			return w.tooLarge()
		} else if strings.Contains(e.Name, "/") || e.Name == ".." || len(name) > 4096 {
			return fmt.Errorf("invalid name of a file: %.255q", e.Name)
		}
		if e.Mode.IsFile() {
			if err := w.file(src, folder, e, path.Join(src.dir, name)); err != nil {
				return err
			}
			continue
		}
		if err := folder.Mkdir(e.Name, 0o755); err != nil {
			return err
		}
		if e.Mode == filemode.Submodule {
			if err := w.submodule(ctx, src, name, e.Hash); err != nil {
				return fmt.Errorf("submodule %s: %w", name, err)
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

// file writes a file or a link into its folder. name is its path below the root.
func (w *writer) file(src source, folder *os.Root, e object.TreeEntry, name string) error {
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
	switch head, _ := content.Peek(content.Size()); {
	case e.Mode == filemode.Symlink:
		return folder.Symlink(string(head), e.Name)
	case blob.Size < 1024 && strings.HasPrefix(string(head), lfsPointer):
		w.missing[name] = name + " is stored in Git LFS, which skep does not read: commit the file itself, or download it in the Dockerfile"
	case e.Mode == filemode.Executable:
		mode = 0o755
	}

	f, err := folder.OpenFile(e.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	_, err = io.CopyBuffer(struct{ io.Writer }{f}, struct{ io.Reader }{content}, w.buffer[:]) // os.File would allocate its own

	return errors.Join(err, f.Close())
}
