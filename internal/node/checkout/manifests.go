package checkout

import (
	"errors"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// The manifests that a node works with lie in a directory that no container reaches, each under the name of its tree.
// Moves and backups take only the volume, so each tree also has a copy. Since containers can change the copies, they are
// read only once and within limits, when the volume is new on the node.

const (
	// maxImported limits the trees whose copies are imported. A volume rarely has more than two.
	maxImported = 16
	// maxLoaded is the number of trees whose entries are in memory at once. A merge needs two.
	maxLoaded = 2
)

// openManifests opens the directory with the manifests of a volume's trees, and removes those of other trees. If the
// directory does not exist, it imports the copies in the volume.
func openManifests(dir string, volume *folder, trees []string) (*folder, error) {
	manifests, err := openFolder(unix.AT_FDCWD, dir)
	if errors.Is(err, unix.ENOENT) {
		if err := importManifests(dir, volume, trees); err != nil {
			return nil, err
		}
		manifests, err = openFolder(unix.AT_FDCWD, dir)
	}
	if err != nil {
		return nil, err
	}

	names, err := manifests.list(".")
	for _, name := range names {
		if !slices.Contains(trees, name) {
			err = errors.Join(err, manifests.removeAll(name))
		}
	}
	if err != nil {
		manifests.close()
		return nil, err
	}

	return manifests, nil
}

// importManifests creates dir from the copies in a volume, with at most maxManifest bytes in all. The files of a tree
// whose copy is missing or does not fit count as written, so none is lost.
func importManifests(dir string, volume *folder, trees []string) error {
	unfinished := dir + ".new"
	if err := errors.Join(os.RemoveAll(unfinished), os.Mkdir(unfinished, 0o700)); err != nil {
		return err
	}

	to, err := openFolder(unix.AT_FDCWD, unfinished)
	if err != nil {
		return err
	}
	defer to.close()

	var imported []string
	room := int64(maxManifest)
	for _, tree := range trees {
		name := path.Join(tree, manifestFile)
		found, err := volume.stat(name)
		if err != nil {
			return err
		}
		if !found.is(unix.S_IFREG) || found.Size > room {
			continue
		}

		err = to.replace(tree, func(w io.Writer) error {
			_, err := volume.read(name, found.Size, w)
			return err
		})
		if err != nil {
			return err
		}

		room -= found.Size
		imported = append(imported, tree)
		if len(imported) == maxImported {
			break
		}
	}

	if err := os.Rename(unfinished, dir); err != nil {
		return err
	}

	parent, err := os.Open(filepath.Dir(dir))
	if err != nil {
		return err
	}
	return errors.Join(parent.Sync(), parent.Close())
}

// replace atomically replaces a file at the top of the folder by what write writes.
func (f *folder) replace(name string, write func(io.Writer) error) error {
	next := name + ".new"
	if err := f.removeAll(next); err != nil {
		return err
	}

	file, err := f.create(next)
	if err != nil {
		return err
	}
	if err := errors.Join(write(file), file.Sync(), file.Close()); err != nil {
		return err
	}

	if err := f.rename(next, f, name); err != nil {
		return err
	}
	return f.sync(nil)
}

// load reads the entries of a tree, unless they are in memory.
func (v *Volume) load(t *tree) error {
	v.noteUse(t)
	if t.Files != nil {
		return nil
	}
	return t.readEntries()
}

// noteUse makes t the most recently used tree, and drops the entries of those beyond maxLoaded.
func (v *Volume) noteUse(t *tree) {
	v.loaded = slices.DeleteFunc(v.loaded, func(other *tree) bool { return other == t })
	v.loaded = append(v.loaded, t)

	if len(v.loaded) > maxLoaded {
		v.loaded[0].Files = nil
		v.loaded = v.loaded[1:]
	}
}
