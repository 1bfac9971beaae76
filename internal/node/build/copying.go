package build

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/containerd/continuity/fs"
	"github.com/moby/buildkit/cache"
	"github.com/moby/buildkit/frontend"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/snapshot"
	"github.com/moby/buildkit/solver"
	"github.com/moby/buildkit/solver/llbsolver/file"
	"github.com/moby/buildkit/solver/llbsolver/ops"
	"github.com/moby/buildkit/solver/llbsolver/ops/fileoptypes"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/buildkit/worker"
	fsutilcopy "github.com/tonistiigi/fsutil/copy"
	"golang.org/x/sys/unix"
)

// Copying a whole directory into an empty one takes most of the time of many builds. BuildKit
// copies one file at a time, each by its full path. copyStep copies directories concurrently, and
// files relative to their directory. BuildKit handles all other copies.

// ResolveOp returns the operation that executes a step: recordedExec for RUN, unless it uses BuildKit's proxy network
// (o.Network), copyStep for a single plain copy, and otherwise BuildKit's own.
func (w *builtWorker) ResolveOp(v solver.Vertex, s frontend.FrontendLLBBridge, sessions *session.Manager, o worker.ProxyOpt) (solver.Op, error) {
	if def, ok := v.Sys().(*pb.Op); ok && !o.Network {
		if exec, ok := def.Op.(*pb.Op_Exec); ok {
			return w.recordedExec(v, exec, def.Platform, sessions)
		}
	}
	op, err := w.Worker.ResolveOp(v, s, sessions, o)
	if err != nil {
		return nil, err
	}
	if def, ok := v.Sys().(*pb.Op); ok && len(def.GetFile().GetActions()) == 1 && isPlainCopy(def.GetFile().Actions[0].GetCopy()) {
		return &copyStep{op, def.GetFile().Actions, w.Worker, file.NewRefManager(w.CacheMgr, v.Name())}, nil
	}
	return op, nil
}

// isPlainCopy reports whether a copy includes all files of a directory unchanged: it unpacks no archive, sets no
// owner, mode or timestamp (-1 means unset), and has no patterns or wildcards.
func isPlainCopy(c *pb.FileActionCopy) bool {
	return c != nil && c.DirCopyContents && !c.AttemptUnpackDockerCompatibility && c.Owner == nil && c.Mode == -1 && c.ModeStr == "" &&
		c.Timestamp == -1 && len(c.IncludePatterns)+len(c.ExcludePatterns) == 0 && !strings.ContainsAny(c.Src, `*?[\`)
}

// copyStep is BuildKit's operation for a plain copy, executed with copier as its file backend.
type copyStep struct {
	solver.Op // BuildKit's operation
	actions   []*pb.FileAction
	worker    worker.Worker
	refs      *file.RefManager
}

func (c *copyStep) Exec(ctx context.Context, job solver.JobContext, inputs []solver.Result) ([]solver.Result, error) {
	var refs []fileoptypes.Ref
	for _, in := range inputs {
		ref, ok := in.Sys().(*worker.WorkerRef)
		if !ok {
			return nil, fmt.Errorf("a step's input is a %T", in.Sys())
		}
		refs = append(refs, ref.ImmutableRef)
	}
	// The function that looks up owners is a stub, since a plain copy sets none.
	backend, err := file.NewFileOpBackend(func(*pb.ChownOpt, snapshot.Mountable, snapshot.Mountable) (*fsutilcopy.User, error) { return nil, nil })
	if err != nil {
		return nil, err
	}
	outputs, err := ops.NewFileOpSolver(c.worker, copier{backend}, c.refs).Solve(ctx, refs, c.actions, job.Session())
	var out []solver.Result
	for _, ref := range outputs {
		out = append(out, worker.NewWorkerRefResult(ref.(cache.ImmutableRef), c.worker))
	}
	return out, err
}

// copier is BuildKit's file backend with a faster Copy for large directories.
type copier struct{ *file.Backend }

func (c copier) Copy(ctx context.Context, from, to, user, group fileoptypes.Mount, a *pb.FileActionCopy) error {
	copyByBuildKit := func() error { return c.Backend.Copy(ctx, from, to, user, group, a) }
	src, done, err := open(from, a.Src)
	if err != nil {
		return copyByBuildKit() // BuildKit reports the error in its usual form
	}
	defer done()
	if !isLarge(src) {
		return copyByBuildKit()
	}
	// BuildKit creates the directory itself, and reports errors about the destination.
	dirOnly := a.CloneVT()
	dirOnly.ExcludePatterns = []string{"*"}
	if err := c.Backend.Copy(ctx, from, to, user, group, dirOnly); err != nil {
		return err
	}
	empty, err := fill(ctx, src, to, a.Dest)
	switch {
	case err != nil:
		return err
	case !empty:
		return copyByBuildKit()
	}
	return c.Backend.Copy(ctx, from, to, user, group, dirOnly) // restores the directory's modification time
}

// open mounts an input or output of a step and opens a path in it.
func open(mnt fileoptypes.Mount, path string) (_ *os.File, done func(), err error) {
	m, ok := mnt.(*file.Mount)
	if !ok {
		return nil, nil, fmt.Errorf("a step's files are a %T", mnt)
	}
	mounted := snapshot.LocalMounter(m.Mountable())
	root, err := mounted.Mount()
	if err != nil {
		return nil, nil, err
	}
	var f *os.File
	if path, err = fs.RootPath(root, path); err == nil {
		f, err = os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0) // do not block on a FIFO
	}
	if err != nil {
		return nil, nil, errors.Join(err, mounted.Unmount())
	}
	return f, func() { f.Close(); mounted.Unmount() }, nil
}

// isLarge reports whether a concurrent copy pays off: the directory has subdirectories or many files.
func isLarge(dir *os.File) bool {
	const many = 32
	entries, err := dir.ReadDir(many)
	if _, seekErr := dir.Seek(0, io.SeekStart); err != nil || seekErr != nil {
		return false
	}
	return len(entries) == many || slices.ContainsFunc(entries, os.DirEntry.IsDir)
}

// fill copies the entries of src to the directory path in to, and reports whether that directory was empty. If it was
// not, fill copies nothing.
func fill(ctx context.Context, src *os.File, to fileoptypes.Mount, path string) (empty bool, err error) {
	dst, done, err := open(to, path)
	if err != nil {
		return false, err
	}
	defer done()
	if _, err := dst.Readdirnames(1); !errors.Is(err, io.EOF) {
		return false, nil
	}
	return true, copyTree(ctx, src, dst)
}
