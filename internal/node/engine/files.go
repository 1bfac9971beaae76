package engine

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	ctrmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
)

// CopyOptions are the options of copying into a container.
type CopyOptions struct {
	NoOverwriteDirNonDir bool // a directory does not replace a file, nor a file a directory
	CopyUIDGID           bool // the files get the container's user as their owner, if it has one
}

// StatPath returns what a container has at a path.
func (e *Engine) StatPath(ctx context.Context, ref, path string) (st container.PathStat, err error) {
	err = e.withFiles(ctx, ref, access{volumes: true}, func(context.Context, *copySession, record.Record) error {
		st, err = rootfs.Stat(rootfs.Path(path))
		return err
	})
	return st, pathError(err, path, ref)
}

// CopyFrom writes what a container has at a path as a tar. It calls head before the first byte.
func (e *Engine) CopyFrom(ctx context.Context, ref, path string, w io.Writer, head func(container.PathStat)) error {
	err := e.withFiles(ctx, ref, access{volumes: true}, func(ctx context.Context, s *copySession, rec record.Record) error {
		from := rootfs.Path(path)
		st, err := rootfs.Stat(from)
		if err != nil {
			return err
		}
		nameInTar := filepath.Base(from)
		if st.Mode.IsDir() {
			from += "/." // follows a link to the directory
		}
		head(st)
		if err := rootfs.Pack(ctx, w, from, nameInTar, s.users); err != nil {
			return err
		}
		e.deps.publish(rec, events.ActionArchivePath, nil)
		return nil
	})
	return pathError(err, path, ref)
}

// CopyTo unpacks a tar, compressed or not, into a directory of a container. If the tar is damaged,
// the files before the damage stay.
func (e *Engine) CopyTo(ctx context.Context, ref, path string, archive io.Reader, opts CopyOptions) error {
	if _, err := e.find(ref); err != nil {
		return err
	}
	tar, err := rootfs.Decompress(archive)
	if err != nil {
		return err
	}
	defer tar.Close()
	err = e.withFiles(ctx, ref, access{writes: true, volumes: true}, func(ctx context.Context, s *copySession, rec record.Record) error {
		dir, err := extractionPoint(rec, rootfs.Path(path))
		if err != nil {
			return err
		}
		unpackOpts := rootfs.UnpackOptions{KeepKinds: opts.NoOverwriteDirNonDir, Users: s.users}
		if opts.CopyUIDGID && rec.Config.User != "" {
			user, _, err := rootfs.User([]ctrmount.Mount{{Type: "bind", Source: "/"}}, rec.Config.User, nil)
			if err != nil {
				return err
			}
			unpackOpts.Owner = &rootfs.Owner{UID: int(user.UID), GID: int(user.GID)}
		}
		if err := rootfs.Unpack(ctx, s.reader(ctx, tar), dir, unpackOpts); err != nil {
			return err
		}
		e.deps.publish(rec, events.ActionExtractToDir, nil)
		return nil
	})
	return pathError(err, path, ref)
}

// Export writes a container's own file system as a tar, without its volumes.
func (e *Engine) Export(ctx context.Context, ref string, w io.Writer) error {
	return e.withFiles(ctx, ref, access{}, func(ctx context.Context, s *copySession, rec record.Record) error {
		if err := rootfs.Pack(ctx, w, "/", "", s.users); err != nil {
			return err
		}
		e.deps.publish(rec, events.ActionExport, nil)
		return nil
	})
}

// pathError returns an error about a missing path in Docker's words.
func pathError(err error, path, ref string) error {
	if errors.Is(err, fs.ErrNotExist) {
		return errs.NotFoundf("Could not find the file %s in container %s", path, ref)
	}
	if errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return errs.Invalidf("%s", err)
	}
	return err
}

// extractionPoint returns the directory that a path leads to, or an error if the container could not
// write there.
func extractionPoint(rec record.Record, path string) (string, error) {
	dir, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", err
	}
	if st, err := rootfs.Stat(dir); err != nil {
		return "", err
	} else if !st.Mode.IsDir() {
		return "", errs.Invalidf("extraction point is not a directory")
	}
	var innermost *record.Mount // of the mounts that contain the directory
	for _, m := range rec.Mounts {
		rel, err := filepath.Rel(m.Destination, dir)
		// A tmpfs does not count, because the view does not have it.
		if m.Type != mount.TypeTmpfs && err == nil && filepath.IsLocal(rel) && (innermost == nil || len(m.Destination) > len(innermost.Destination)) {
			innermost = &m
		}
	}
	switch {
	case innermost == nil && rec.HostConfig.ReadonlyRootfs:
		return "", errs.Invalidf("container rootfs is marked read-only")
	case innermost != nil && !innermost.RW:
		return "", errs.Invalidf("mounted volume is marked read-only")
	}
	return dir, nil
}

// access is how a client uses a container's files.
type access struct {
	writes  bool
	volumes bool // with all that is mounted into the container
}

// withFiles calls do on a thread that sees only the container's files. The container may run, have
// exited, or never have been started.
func (e *Engine) withFiles(ctx context.Context, ref string, mode access, do func(context.Context, *copySession, record.Record) error) error {
	for {
		c, err := e.find(ref)
		if err != nil {
			return err
		}
		if err := c.withFiles(ctx, mode, do); !errors.Is(err, errJustExited) {
			return err
		}
	}
}

// errJustExited is returned if a container exited while its files were being mounted: its root
// directory may have been unmounted before.
var errJustExited = errors.New("the container has just exited")

// withFiles makes one attempt for Engine.withFiles. It returns errJustExited if the attempt has to be repeated.
func (c *Container) withFiles(ctx context.Context, mode access, do func(context.Context, *copySession, record.Record) error) error {
	if err := c.lock(ctx); err != nil {
		return err
	}
	unlock := sync.OnceFunc(c.unlock)
	defer unlock()
	if c.lastRun().hasExited() {
		if err := c.awaitRelease(ctx); err != nil {
			return err
		}
	}
	rec := c.View()
	if c.isRemoved() {
		return errs.NotFoundf("No such container: %s", c.ID)
	}
	if rec.State.Status == container.StateRemoving || rec.State.Status == container.StateDead {
		return errs.Conflictf("container %s is marked for removal", rec.ID)
	}
	ctx, session, end := c.copies.begin(c.deps.namespaced(ctx), mode.writes)
	defer end()
	view, release, err := c.deps.storage.View(ctx, rec, mode.volumes)
	defer release()
	if err != nil {
		return err
	}
	session.users = view.Users
	err = view.Enter(func() error {
		if rec.State.Running() && c.lastRun().hasExited() { // it ran when rec was read
			return errJustExited
		}
		if rec.State.Status == container.StateCreated && rec.Config.WorkingDir != "" {
			// Files are copied there before the first start creates it. If it cannot be created,
			// do reports the error.
			_ = os.MkdirAll(rec.Config.WorkingDir, 0o755)
		}
		unlock() // a slow client must not block other operations; see copySessions
		return do(ctx, session, rec)
	})
	if ctx.Err() != nil && err != nil {
		return context.Cause(ctx)
	}
	return err
}
