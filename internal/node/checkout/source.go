package checkout

import (
	"errors"
	"io"
	"io/fs"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Source is a version of the project's files, as one container needs them.
type Source struct {
	ID string
	// Dir has the files in cluster.FilesDir. No container can change it.
	Dir string
	// Changes are the directories of further layers, the lowest first, in the format of overlayfs.
	Changes []string `json:",omitempty"`
	// LayerIDs identify the content of Dir and of each of Changes. Without them, an update reads all files to compare them.
	LayerIDs []string `json:",omitempty"`
	// Single means that the container mounts only one file.
	Single bool `json:",omitempty"`
	// Owner gets the project's files, unless another container that runs has got them. It may be nil.
	Owner *Owner `json:",omitempty"`
	// MountPoints are the paths in Dir at which the container has other mounts.
	MountPoints []string `json:",omitempty"`
}

// layers is an open Source.
type layers struct {
	folders []*folder // the lowest first
	ids     []string
	changed map[string]*folder // the paths that index has found above the lowest layer
}

func withSource(src Source, do func(*layers) error) error {
	l := &layers{ids: src.LayerIDs}
	for _, dir := range append([]string{src.Dir}, src.Changes...) {
		f, err := openFolder(unix.AT_FDCWD, dir)
		if err != nil {
			return err
		}
		defer f.close()
		l.folders = append(l.folders, f)
	}

	return do(l)
}

// index returns the entries by path, without checksums and times. If owner is not nil, it replaces their owners. It must
// be called before checksum and copyTo.
func (l *layers) index(owner *Owner) (map[string]entry, error) {
	files := map[string]entry{}
	hidden := map[string]bool{} // a higher layer has something else than a directory there
	l.changed = map[string]*folder{}

	for i, f := range slices.Backward(l.folders) {
		add := func(name string, e entry) error {
			if hidden[name] {
				return fs.SkipDir
			}
			if i > 0 && !e.is(unix.S_IFDIR) {
				hidden[name] = true
			}
			if whiteout := e.is(unix.S_IFCHR); whiteout || files[name].exists() {
				return nil
			}
			if len(files) == cluster.MaxFiles {
				return errs.Invalidf("the project's folder has more than %d files", cluster.MaxFiles)
			}

			e.Time = 0
			if owner != nil {
				e.Owner = *owner
			}
			if i < len(l.ids) {
				e.Layer = l.ids[i]
			}
			files[name] = e
			if i > 0 {
				l.changed[name] = f
			}
			return nil
		}

		top, err := f.stat(cluster.FilesDir)
		if err == nil && !top.is(unix.S_IFDIR) {
			err = pathError("open", cluster.FilesDir, unix.ENOENT)
		}
		if err != nil {
			return nil, err
		}
		if err := errors.Join(add(cluster.FilesDir, top), f.walk(cluster.FilesDir, nil, add)); err != nil {
			return nil, err
		}
	}

	return files, nil
}

// folderOf returns the layer that has a path.
func (l *layers) folderOf(name string) *folder {
	if f := l.changed[name]; f != nil {
		return f
	}
	return l.folders[0]
}

// checksum returns that of a regular file.
func (l *layers) checksum(name string, e entry) (string, error) {
	return l.folderOf(name).read(name, e.Size, io.Discard)
}

// copyTo is folder.copyTo.
func (l *layers) copyTo(name string, e entry, to *folder, as string) (entry, error) {
	return l.folderOf(name).copyTo(name, e, to, as)
}
