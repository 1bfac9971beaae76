package checkout

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
)

// maxDepth ends a walk. Anything deeper counts as a write.
const maxDepth = 256

// tree is one version of the project's files, with what containers have written to it.
type tree struct {
	*folder
	manifest  // Files is nil unless Volume.load has read it
	name      string
	manifests *folder // of the volume
}

// openTree opens a tree, and reads the first line of its manifest. If that is lost, all its files count as written.
func (v *Volume) openTree(name string) (*tree, error) {
	f, err := openFolder(v.top.top, name)
	if err != nil {
		return nil, err
	}

	t := &tree{folder: f, name: name, manifests: v.manifests}
	if t.manifest, err = t.readManifest(readHeader); err != nil {
		f.close()
		return nil, err
	}

	return t, nil
}

// readManifest returns what parse reads of the tree's manifest, or the zero manifest if that is missing or damaged.
func (t *tree) readManifest(parse func(io.Reader) (manifest, error)) (manifest, error) {
	file, err := t.manifests.open(t.name, unix.O_RDONLY)
	if absent(err) {
		return manifest{}, nil
	}
	if err != nil {
		return manifest{}, err
	}
	defer file.Close()

	m, err := parse(file)
	if err != nil {
		return manifest{}, nil
	}
	return m, nil
}

// readEntries sets t.Files.
func (t *tree) readEntries() error {
	m, err := t.readManifest(readManifest)
	if err != nil {
		return err
	}

	t.Files, t.Pending = m.Files, m.Pending
	if t.Files == nil {
		t.Source, t.Files = "", map[string]entry{}
	}

	return t.recover()
}

// recover makes the manifest describe what an interrupted update has done.
func (t *tree) recover() error {
	for name, next := range t.Pending {
		content := next
		content.Time = 0 // makes t.has read the file, since the former version may have the same size and time
		switch done, err := t.has(name, content); {
		case err != nil:
			return err
		case done && next.exists():
			t.Files[name] = next
		case done:
			delete(t.Files, name)
		case t.Single && next.isFile(): // it may be half overwritten, so the next update must write it
			next.Content = ""
			if whole, err := t.has(name, t.Files[name]); err != nil || !whole {
				t.Files[name] = next
			}
		}
	}
	if len(t.Pending) > 0 {
		t.Source, t.Pending = "", nil
	}
	return nil
}

// save replaces the tree's manifest, and its copy in the volume.
func (t *tree) save() error {
	if err := t.manifests.replace(t.name, t.manifest.write); err != nil {
		return err
	}

	return t.replace(manifestFile, func(w io.Writer) error {
		saved, err := t.manifests.open(t.name, unix.O_RDONLY)
		if err != nil {
			return err
		}
		defer saved.Close()

		_, err = io.Copy(w, saved)
		return err
	})
}

// has reports whether a path has the content of an entry. For the zero entry, it reports whether the path is absent.
func (t *tree) has(name string, e entry) (bool, error) {
	found, err := t.stat(name)
	if err != nil {
		return false, err
	}
	return t.matches(name, found, e)
}

// matches is like has, where found is the result of stat for the path. Owners, modes and times are no content, since
// entrypoints change them, but a file with the size and time of e is taken to match without being read.
func (t *tree) matches(name string, found, e entry) (_ bool, err error) {
	if !found.is(unix.S_IFREG) || !e.is(unix.S_IFREG) {
		return found.same(e), nil
	} else if found.Size != e.Size {
		return false, nil
	} else if found.Time == e.Time && e.Content != "" {
		return true, nil
	}
	if found.Content, err = t.read(name, found.Size, io.Discard); absent(err) {
		return false, nil
	}
	return found.same(e), err
}

// disposable reports whether a path is Python's bytecode cache or a mount point. Neither counts as a write.
func (t *tree) disposable(name string) bool {
	return strings.Contains(name+"/", "/__pycache__/") || slices.Contains(t.MountPoints, name)
}

// writes returns up to limit paths at which containers have created, changed or removed a file. If limit is negative,
// it returns all, sorted. opened, which may be nil, is called with each directory before it is read.
func (t *tree) writes(limit int, opened func(fd int)) (names []string, err error) {
	missing := maps.Clone(t.Files)
	if opened != nil {
		opened(t.top)
	}
	err = t.walk(cluster.FilesDir, opened, func(name string, found entry) error {
		tooDeep := strings.Count(name, "/") > maxDepth
		if t.disposable(name) {
			return fs.SkipDir
		} else if !found.isFile() && !tooDeep {
			return nil
		}
		delete(missing, name)
		if same, err := t.matches(name, found, t.Files[name]); err != nil || same && !tooDeep {
			return err
		} else if names = append(names, name); len(names) == limit {
			return fs.SkipAll
		}
		return fs.SkipDir
	})
	if errors.Is(err, fs.SkipAll) {
		return names, nil
	} else if err != nil { // missing also has the files that the walk has not reached
		return names, err
	}
	for name, e := range missing {
		if e.isFile() && !t.disposable(name) && len(names) != limit {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// makeParents creates the missing directories above a path as like describes them. It sets aside what is in their way.
func (t *tree) makeParents(name string, like func(dir string) (entry, error), aside *shelf) error {
	dir := path.Dir(name)
	found, err := t.stat(dir)
	if dir == "." || err != nil || found.is(unix.S_IFDIR) {
		return err
	} else if found.exists() {
		err = aside.move(t.folder, dir, dir)
	} else {
		err = t.makeParents(dir, like, aside)
	}
	if err == nil {
		found, err = like(dir)
	}
	if err != nil {
		return err
	}
	return t.mkdir(dir, found)
}

// put moves the file source of another folder to the path name, and returns its entry. If t.Single is set, it overwrites
// the existing file instead, since containers have mounted that inode.
func (t *tree) put(name string, from *folder, source string) (entry, error) {
	e, err := from.stat(source)
	if err != nil {
		return e, err
	}
	if t.Single && e.is(unix.S_IFREG) {
		if file, err := t.open(name, unix.O_WRONLY); err == nil {
			return from.write(source, e, file)
		}
	}
	return e, from.rename(source, t.folder, name)
}

// isDatabase reports whether a file is one of SQLite.
func (t *tree) isDatabase(name string) bool {
	const magic = "SQLite format 3\x00"
	var head strings.Builder
	_, err := t.read(name, int64(len(magic)), &head)
	return err == nil && head.String() == magic
}
