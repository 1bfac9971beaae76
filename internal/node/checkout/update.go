package checkout

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// fill copies the files of a source to an empty tree.
func (t *tree) fill(ctx context.Context, src *layers) (err error) {
	if t.Files, err = src.index(t.Owner); err != nil {
		return err
	}
	names := slices.Sorted(maps.Keys(t.Files))
	for _, name := range names {
		if t.Files[name], err = src.copyTo(name, t.Files[name], t.folder, name); err != nil || ctx.Err() != nil {
			return errors.Join(err, context.Cause(ctx))
		}
	}
	return t.sync(names) // after a power cut, a file that is not on disk would look like a write
}

// describe sets t.Files to the entries of a source, and leaves the files on disk as they are. A file that has the source's
// content gets its time recorded, so that scans need not read it.
func (t *tree) describe(src *layers) (err error) {
	t.Files, err = src.index(t.Owner)
	for name, e := range t.Files {
		if e.is(unix.S_IFREG) && err == nil {
			e.Content, err = src.checksum(name, e)
			if found, _ := t.stat(name); found.Size == e.Size { // an error only makes later scans read the file
				if same, _ := t.matches(name, found, e); same {
					e.Time = found.Time
				}
			}
			t.Files[name] = e
		}
	}
	return err
}

const stageDir = "staged"

// update is the change of a tree from the files in its manifest to those of a source.
type update struct {
	*tree
	src    *layers
	stage  *folder
	aside  *shelf
	want   map[string]entry
	staged map[string]string // the names in stage, by path
}

// update changes and removes the files that the project has changed or removed, and leaves all others. Each file is
// replaced at once, and an interrupted update is completed by the next one.
func (t *tree) update(ctx context.Context, src *layers, aside *shelf) (err error) {
	u := &update{tree: t, src: src, aside: aside, staged: map[string]string{}}
	if u.want, err = src.index(t.Owner); err != nil {
		return err
	}
	if err := errors.Join(t.removeAll(stageDir), pathError("mkdir", stageDir, unix.Mkdirat(t.top, stageDir, 0o700))); err != nil {
		return err
	}
	if u.stage, err = openFolder(t.top, stageDir); err != nil {
		return err
	}
	defer func() {
		u.stage.close()
		err = errors.Join(err, t.removeAll(stageDir))
	}()
	if err := u.prepare(ctx); err != nil {
		return err
	}
	names := slices.Sorted(maps.Keys(t.Pending))
	for _, name := range slices.Backward(names) {
		if err := u.clear(name); err != nil {
			return err
		}
	}
	for _, name := range names {
		if err := u.install(name); err != nil {
			return err
		}
	}
	for name, e := range u.want {
		if old := t.Files[name]; old.same(e) && (old.Mode != e.Mode || old.Owner != e.Owner) {
			if err := t.setAttributes(name, e); err != nil && !absent(err) {
				return err
			}
		}
	}
	t.Files, t.Pending = u.want, nil
	return errors.Join(aside.sync(), t.sync(names))
}

// prepare copies the changed files to u.stage, completes their entries in u.want, and saves the manifest with all changes
// in Pending, from which recover works after an interruption.
func (u *update) prepare(ctx context.Context) (err error) {
	u.Pending = map[string]entry{}
	for name := range u.Files {
		if !u.want[name].exists() {
			u.Pending[name] = entry{}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(u.want)) {
		e, old := u.want[name], u.Files[name]
		if e.is(unix.S_IFREG) && e.Size == old.Size {
			e.Time, e.Content = old.Time, old.Content
			if sameLayer := e.Layer != "" && e.Layer == old.Layer; !sameLayer { // only the checksum tells whether it has changed
				e.Content, err = u.src.checksum(name, e)
			}
		}
		if err == nil && !e.same(old) && e.isFile() {
			u.staged[name] = strconv.Itoa(len(u.staged))
			e, err = u.src.copyTo(name, e, u.stage, u.staged[name])
		}
		if err != nil || ctx.Err() != nil {
			return errors.Join(err, context.Cause(ctx))
		}
		if u.want[name] = e; !e.same(old) {
			u.Pending[name] = e
		}
	}
	if err := u.stage.sync(slices.Collect(maps.Values(u.staged))); err != nil {
		return err
	}
	return u.save()
}

// clear removes what is at a changed path, unless install can replace it. What containers have written is set aside,
// except for a SQLite database, which stays in place.
func (u *update) clear(name string) error {
	found, err := u.stat(name)
	old, next := u.Files[name], u.want[name]
	if err != nil || !found.exists() || found.is(unix.S_IFDIR) && next.is(unix.S_IFDIR) {
		return err
	} else if found.is(unix.S_IFDIR) {
		if err := u.remove(name, found); !errors.Is(err, unix.ENOTEMPTY) {
			return err
		} else if !next.exists() { // the project has removed the directory, but it stays for the files of containers
			return nil
		}
		return u.aside.move(u.folder, name, name)
	}
	unwritten, err := u.matches(name, found, old)
	if err == nil && !unwritten {
		unwritten, err = u.matches(name, found, next)
	}
	if err != nil {
		return err
	}
	wal, err := u.stat(name + "-wal") // the write-ahead log of SQLite has the latest writes of a database
	switch {
	case err != nil:
		return err
	case (!unwritten || wal.Size > 0) && u.isDatabase(name) && !next.is(unix.S_IFDIR):
		// The written database stays, and the project's new version is set aside instead.
		staged := u.staged[name]
		if delete(u.staged, name); staged == "" { // the project has removed the file
			return nil
		}
		// Database describes only the first file that is set aside.
		u.aside.conflict.Database = u.aside.conflict.Database || u.aside.conflict.Files == 0
		return u.aside.move(u.stage, staged, name)
	case !unwritten && !u.disposable(name) && u.Single && found.is(unix.S_IFREG): // containers have mounted this inode
		return u.aside.copy(u.folder, name, found)
	case !unwritten && !u.disposable(name):
		return u.aside.move(u.folder, name, name)
	case next.isFile(): // install replaces it
		return nil
	}
	return u.remove(name, found)
}

// install puts the project's version of a changed path in place.
func (u *update) install(name string) error {
	e := u.want[name]
	if !e.is(unix.S_IFDIR) && u.staged[name] == "" { // the file is removed, or clear has left a database in its place
		return nil
	}
	if _, err := u.dir(path.Dir(name)); absent(err) {
		if err := u.makeParents(name, func(dir string) (entry, error) { return u.want[dir], nil }, u.aside); err != nil {
			return err
		}
	}
	if e.is(unix.S_IFDIR) {
		if err := u.mkdir(name, e); !errors.Is(err, unix.EEXIST) {
			return err
		}
		return nil
	}
	placed, err := u.put(name, u.stage, u.staged[name])
	e.Time = placed.Time
	u.want[name] = e
	return err
}
