package rootfs

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/container"
)

// Layer has what a container has changed of its image's files.
type Layer struct {
	Point string // as in View
	Root  []mount.Mount
	// Below are the mounts of the image. Only snapshotters that copy whole layers need them.
	Below []mount.Mount
}

// Overlaid reports whether the mounts are an overlay, which keeps changes in a directory of their own.
// Such a Layer needs no Below.
func Overlaid(root []mount.Mount) bool { return len(root) == 1 && root[0].Type == "overlay" }

// change is a changed path. file is where the view has it, or "" if it was deleted.
type change struct {
	kind       container.ChangeType
	path, file string
}

// Changes returns the changed paths, as docker diff shows them.
func (l Layer) Changes(ctx context.Context) ([]container.FilesystemChange, error) {
	list := []container.FilesystemChange{}
	err := l.each(ctx, func(c change) error {
		list = append(list, container.FilesystemChange{Kind: c.kind, Path: c.path})
		return nil
	})
	return list, err
}

// Pack writes the changes as a layer of an image: a tar with whiteouts.
func (l Layer) Pack(ctx context.Context, w io.Writer) error {
	p := newPacker(w)
	err := l.each(ctx, func(c change) error {
		name := strings.TrimPrefix(c.path, "/")
		if c.kind == container.ChangeDelete {
			return p.tw.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: path.Join(path.Dir(name), ".wh."+path.Base(name))})
		}
		if err := p.add(c.file, name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	})
	if err != nil {
		return err
	}
	return p.tw.Close()
}

// The paths of the container's files and of the image's in the view of a Layer.
const (
	ofContainer = "/container"
	ofImage     = "/image"
)

// each yields the changes. It reads them inside of a view, since the container may run.
func (l Layer) each(ctx context.Context, yield func(change) error) error {
	image := Bind{Layers: l.Below, Target: ofImage, ReadOnly: true}
	own := Bind{Target: ofContainer, ReadOnly: true}
	w := walker{ctx: ctx, upper: ofContainer, lower: ofImage, yield: yield}
	walk := func() error { return w.dir("/", false) }
	if Overlaid(l.Root) {
		own.Source, image.Layers = splitOverlay(l.Root[0])
	} else {
		if len(l.Root) != 1 || len(l.Below) != 1 {
			return errors.New("comparing a layer with its image needs one mount of each")
		}
		own.Source = l.Root[0].Source
		walk = func() error { return w.compare("/") }
	}
	return viewOf(l.Point, own, image).Enter(walk)
}

// splitOverlay returns the upper directory of an overlay, and a mount of its lower ones.
func splitOverlay(m mount.Mount) (upper string, lower []mount.Mount) {
	var dirs string
	m.Options = slices.DeleteFunc(slices.Clone(m.Options), func(o string) bool {
		if dir, ok := strings.CutPrefix(o, "upperdir="); ok {
			upper = dir
		}
		if list, ok := strings.CutPrefix(o, "lowerdir="); ok {
			dirs = list
		}
		return strings.HasPrefix(o, "upperdir=") || strings.HasPrefix(o, "workdir=")
	})
	if !strings.Contains(dirs, ":") {
		m = mount.Mount{Type: "bind", Source: dirs, Options: []string{"rbind", "ro"}} // overlayfs needs two directories
	}
	return upper, []mount.Mount{m}
}

// stubs are the mount points of every container. runc creates them in the container's layer if the
// image has none, and they must not be shown as changes.
var stubs = []string{"/dev", "/etc", "/proc", "/sys", "/etc/hostname", "/etc/hosts", "/etc/resolv.conf"}

func isStub(p string, fi fs.FileInfo) bool {
	return slices.Contains(stubs, p) && (fi.IsDir() || fi.Mode().IsRegular() && fi.Size() == 0)
}

// walker finds the changes in the upper directory of an overlay. It has whiteouts for what was
// deleted, and unchanged directories on the way to what was changed.
type walker struct {
	ctx          context.Context
	upper, lower string
	yield        func(change) error
	pending      []change // unchanged directories on the way: yielded before the first change in them
}

// dir walks a directory. isNew is set if the image has no directory at that path, so that all in it was added.
func (w *walker) dir(p string, isNew bool) error {
	if err := w.ctx.Err(); err != nil {
		return err
	}
	names, err := namesIn(filepath.Join(w.upper, p))
	if err != nil {
		return err
	}
	upperNames := slices.Clone(names)
	if !isNew && opaque(filepath.Join(w.upper, p)) { // the image's entries are deleted without whiteouts
		lowerNames, err := namesIn(filepath.Join(w.lower, p))
		if err != nil {
			return err
		}
		names = append(names, lowerNames...)
		slices.Sort(names)
		names = slices.Compact(names)
	}
	for _, name := range names {
		child := path.Join(p, name)
		if _, exists := slices.BinarySearch(upperNames, name); !exists {
			err = w.report(change{kind: container.ChangeDelete, path: child})
		} else {
			err = w.entry(child, isNew)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// namesIn returns the sorted names in a directory, or none if it does not exist.
func namesIn(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && ignoreGone(err) == nil {
		return nil, nil
	}
	names := make([]string, 0, len(entries))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

// entry reports the changes at and below a path of the upper directory. inNewDir is dir's isNew for its parent.
func (w *walker) entry(p string, inNewDir bool) error {
	c := change{kind: container.ChangeAdd, path: p, file: filepath.Join(w.upper, p)}
	upperInfo, err := os.Lstat(c.file)
	if err != nil {
		return ignoreGone(err)
	}
	var lowerInfo fs.FileInfo
	if !inNewDir {
		if lowerInfo, err = os.Lstat(filepath.Join(w.lower, p)); err == nil {
			c.kind = container.ChangeModify
		} else if ignoreGone(err) != nil {
			return err
		}
	}
	switch {
	case isWhiteout(upperInfo):
		if lowerInfo == nil {
			return nil
		}
		return w.report(change{kind: container.ChangeDelete, path: p})
	case !upperInfo.IsDir():
		if lowerInfo == nil && isStub(p, upperInfo) {
			return nil
		}
		return w.report(c)
	}
	wasDir := lowerInfo != nil && lowerInfo.IsDir()
	// The directory is itself a change if it is new and no stub, replaces a file, or has other attributes. Otherwise it
	// is reported only if something below it has changed.
	if lowerInfo == nil && !isStub(p, upperInfo) || lowerInfo != nil && (!wasDir || differs(p, lowerInfo, upperInfo)) {
		if err := w.report(c); err != nil {
			return err
		}
		return w.dir(p, !wasDir)
	}
	depth := len(w.pending)
	w.pending = append(w.pending, c)
	err = w.dir(p, !wasDir)
	w.pending = w.pending[:min(depth, len(w.pending))]
	return err
}

// report yields a change, after the directories above it.
func (w *walker) report(c change) error {
	parents := w.pending
	w.pending = nil
	for _, dir := range parents {
		if err := w.yield(dir); err != nil {
			return err
		}
	}
	return w.yield(c)
}

// ignoreGone returns nil for the error of a missing file: a running container may remove files while
// they are read.
func ignoreGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	return err
}

func isWhiteout(fi fs.FileInfo) bool {
	st, ok := fi.Sys().(*syscall.Stat_t)
	return ok && fi.Mode()&fs.ModeCharDevice != 0 && st.Rdev == 0
}

// differs reports whether a directory itself was changed. The modification time is ignored where runc
// may have created a stub.
func differs(p string, lowerInfo, upperInfo fs.FileInfo) bool {
	a, ok1 := lowerInfo.Sys().(*syscall.Stat_t)
	b, ok2 := upperInfo.Sys().(*syscall.Stat_t)
	if !ok1 || !ok2 || a.Mode != b.Mode || a.Uid != b.Uid || a.Gid != b.Gid {
		return true
	}
	return !slices.Contains(stubs, p) && !lowerInfo.ModTime().Equal(upperInfo.ModTime())
}
