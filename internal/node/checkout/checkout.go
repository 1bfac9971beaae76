// Package checkout keeps the files of a Compose project in a volume that containers may write to. It tells their writes from
// the project's files, and brings changes of the project as `git pull` does. Package volume calls it.
//
// A volume has numbered trees, N/files, each with a manifest. While nothing is written, each version of the project gets a
// tree of its own, so that an old task does not see the files of a new one. After a write, all containers that start
// share the written tree, and it is updated in place.
package checkout

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
)

// Owner is the owner of a file.
type Owner struct{ UID, GID int }

// User is a container that has a tree.
type User struct {
	Container, Tree string
	Source          Source
}

// State is what a node knows of a volume. It is stored outside of the volume.
type State struct {
	// Users are the containers that run, in the order of their starts.
	Users []User `json:",omitempty"`
	// Written is the first file that was found to be written, or "".
	Written string `json:",omitempty"`
	// Conflict describes the last change that has set files aside.
	Conflict cluster.Conflict `json:",omitzero"`
}

// Volume is an open volume. Its methods change the State that it was opened with.
type Volume struct {
	state     *State
	top       *folder
	manifests *folder // see manifests.go
	trees     []*tree
	loaded    []*tree // those with their entries in memory, in the order of their last use
	aside     shelf
}

// maxTrees is far more than the replicas that a node has of a service.
const maxTrees = 1000

// Open opens the volume with the data in dir. It keeps its manifests in the directory manifestDir, which no container may
// reach, and which must be removed when the data is replaced.
func Open(dir, manifestDir string, state *State) (*Volume, error) {
	top, err := openFolder(unix.AT_FDCWD, dir)
	if err != nil {
		return nil, err
	}

	v := &Volume{state: state, top: top, aside: shelf{volume: top}}
	if err := v.openTrees(manifestDir); err != nil {
		v.Close()
		return nil, err
	}

	return v, nil
}

func (v *Volume) openTrees(manifestDir string) error {
	names, err := v.top.list(".")
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !isTreeName(name) })
	slices.Sort(names)

	if v.manifests, err = openManifests(manifestDir, v.top, names); err != nil {
		return err
	}

	for _, name := range names {
		t, err := v.openTree(name)
		if err != nil {
			return err
		}
		v.trees = append(v.trees, t)
	}

	return nil
}

func isTreeName(name string) bool {
	n, _ := strconv.Atoi(name)
	return n >= 1 && n <= maxTrees && strconv.Itoa(n) == name
}

// Close closes the volume. If files were set aside since Open, it records that in State.Conflict.
func (v *Volume) Close() {
	for _, t := range v.trees {
		t.close()
	}
	if v.manifests != nil {
		v.manifests.close()
	}
	v.top.close()

	if v.aside.conflict.Files > 0 {
		v.state.Conflict = v.aside.conflict
	}
}

// lastUser returns the index of the container that has started last with a tree, or -1.
func (v *Volume) lastUser(t *tree) int {
	for i, u := range slices.Backward(v.state.Users) {
		if u.Tree == t.name {
			return i
		}
	}
	return -1
}

func (v *Volume) tree(name string) *tree {
	if i := slices.IndexFunc(v.trees, func(t *tree) bool { return t.name == name }); i >= 0 {
		return v.trees[i]
	}
	return nil
}

// hasWrites reports whether containers have written to a tree, and notes the first such file in the state. opened is as
// in Scan.
func (v *Volume) hasWrites(t *tree, opened func(fd int)) (bool, error) {
	if v.state.Written != "" && len(v.trees) == 1 { // the known write can only be in t
		return true, nil
	}
	if err := v.load(t); err != nil {
		return false, err
	}
	const limit = 1
	names, err := t.writes(limit, opened)
	if len(names) > 0 && v.state.Written == "" {
		v.state.Written = strings.TrimPrefix(names[0], cluster.FilesDir+"/")
	}
	return len(names) > 0, err
}

// Scan looks for writes. opened is called with each directory before it is read, and may be nil.
func (v *Volume) Scan(opened func(fd int)) error {
	for _, t := range v.trees {
		if written, err := v.hasWrites(t, opened); err != nil || written {
			return err
		}
	}
	return nil
}

// Start returns the tree for a container that starts, which then has the files of its source and all writes that
// other containers have left.
func (v *Volume) Start(ctx context.Context, container string, src Source) (treeName string, _ error) {
	var written []*tree
	for _, t := range v.trees {
		if hasWrites, err := v.hasWrites(t, nil); err != nil {
			return "", err
		} else if hasWrites {
			written = append(written, t)
		}
	}
	// Prefer the written tree whose container has started last, then one of this version, then an unused one, then a new one.
	var t *tree
	var err error
	if len(written) > 0 {
		t = slices.MaxFunc(written, func(a, b *tree) int { return cmp.Compare(v.lastUser(a), v.lastUser(b)) })
	} else if i := slices.IndexFunc(v.trees, func(t *tree) bool { return t.Source == src.ID }); i >= 0 {
		t = v.trees[i]
	} else if i := slices.IndexFunc(v.trees, func(t *tree) bool { return v.lastUser(t) < 0 }); i >= 0 {
		t = v.trees[i]
	} else if t, err = v.add(src, func(t *tree, from *layers) error { return t.fill(ctx, from) }); err != nil {
		return "", err
	}
	for _, other := range slices.Clone(v.trees) {
		if other != t && v.lastUser(other) < 0 {
			if err := v.merge(other, t); err != nil {
				return "", err
			}
		}
	}
	if err := v.applySource(ctx, t, src); err != nil {
		return "", err
	}
	v.state.Users = append(v.state.Users, User{container, t.name, src})
	return t.name, nil
}

// Stop records that a container has ended. If others still use its tree, the tree gets the version of the last of them to
// start, which undoes a failed update. Otherwise its writes move to the tree of the newest container, if that has started
// after it.
func (v *Volume) Stop(ctx context.Context, container string) error {
	at := slices.IndexFunc(v.state.Users, func(u User) bool { return u.Container == container })
	if at < 0 {
		return nil
	}
	t := v.tree(v.state.Users[at].Tree)
	if v.state.Users = slices.Delete(v.state.Users, at, at+1); t == nil {
		return nil
	}
	written, err := v.hasWrites(t, nil)
	switch last := v.lastUser(t); {
	case err != nil:
		return err
	case last >= 0: // other containers still use the tree
		return v.applySource(ctx, t, v.state.Users[last].Source)
	case written && at < len(v.state.Users): // a container that has started later still runs
		if next := v.tree(v.state.Users[len(v.state.Users)-1].Tree); next != nil {
			return v.merge(t, next)
		}
	}
	return nil
}

// Adopt makes a tree of the files that a container has had for itself, in cluster.FilesDir of dir. They are renamed, so a
// container that runs keeps them. If they are on another file system, the error is unix.EXDEV. treeName is set if the
// tree has got the files, also with an error.
func (v *Volume) Adopt(container string, src Source, dir string) (treeName string, _ error) {
	if i := slices.IndexFunc(v.state.Users, func(u User) bool { return u.Container == container }); i >= 0 {
		return v.state.Users[i].Tree, nil
	}
	// The tree exists first, so that a power cut cannot leave the files in a directory that the next call removes.
	t, err := v.add(src, func(t *tree, _ *layers) error { t.Source = ""; return nil }) // no version yet
	if err != nil {
		return "", err
	}
	if err := os.Rename(filepath.Join(dir, cluster.FilesDir), path.Join(procPath(t.top), cluster.FilesDir)); err != nil {
		return "", errors.Join(err, v.drop(t))
	}
	v.state.Users = slices.Insert(v.state.Users, 0, User{container, t.name, src})
	if err := withSource(src, t.describe); err != nil {
		return t.name, err
	}
	t.Source = src.ID
	if err := t.save(); err != nil {
		return t.name, err
	}
	return t.name, v.Scan(nil)
}

// add creates a tree, which appears only when fill has succeeded.
func (v *Volume) add(src Source, fill func(*tree, *layers) error) (*tree, error) {
	const unfinished = "new"
	if err := errors.Join(v.top.removeAll(unfinished), pathError("mkdir", unfinished, unix.Mkdirat(v.top.top, unfinished, 0o755))); err != nil {
		return nil, err
	}
	t, err := v.openTree(unfinished)
	if err != nil {
		return nil, err
	}
	v.noteUse(t)
	t.Files = map[string]entry{}
	t.Source, t.Owner, t.Single, t.MountPoints = src.ID, src.Owner, src.Single, src.MountPoints
	for n := 1; t.name == unfinished || v.tree(t.name) != nil; n++ {
		t.name = strconv.Itoa(n)
	}
	if err = withSource(src, func(from *layers) error { return fill(t, from) }); err == nil {
		err = t.save()
	}
	if err == nil {
		err = pathError("rename", t.name, unix.Renameat(v.top.top, unfinished, v.top.top, t.name))
	}
	if err != nil {
		t.close()
		return nil, errors.Join(err, v.top.removeAll(unfinished))
	}
	v.trees = append(v.trees, t)
	return t, v.top.sync(nil)
}

// applySource gives a tree the files, the owner and the mount points of a source. The tree keeps an owner that it has while
// a container uses it.
func (v *Volume) applySource(ctx context.Context, t *tree, src Source) error {
	if err := v.load(t); err != nil {
		return err
	}
	outdated, newMountPoints := t.Source != src.ID, false
	if src.Owner != nil && (t.Owner == nil || v.lastUser(t) < 0 && *t.Owner != *src.Owner) {
		t.Owner, outdated = src.Owner, true
	}
	for _, point := range src.MountPoints {
		if !slices.Contains(t.MountPoints, point) {
			t.MountPoints, newMountPoints = append(t.MountPoints, point), true
		}
	}
	if !outdated && !newMountPoints {
		return nil
	}
	if outdated {
		t.Source, t.Single = "", src.Single // the tree is of no version until the update is complete
		if err := withSource(src, func(from *layers) error { return t.update(ctx, from, &v.aside) }); err != nil {
			return err
		}
		t.Source = src.ID
	}
	return t.save()
}

// merge moves the writes of an unused tree to another one, and removes it.
func (v *Volume) merge(from, to *tree) error {
	if err := errors.Join(v.load(from), v.load(to)); err != nil {
		return err
	}
	if err := to.take(from, &v.aside); err != nil {
		return err
	}
	return v.drop(from)
}

// drop removes a tree. It is renamed first, since half of one would look like deletions by a container.
func (v *Volume) drop(t *tree) error {
	const removed = "old"
	t.close()
	v.trees = slices.DeleteFunc(v.trees, func(x *tree) bool { return x == t })
	if err := errors.Join(v.top.removeAll(removed), pathError("rename", t.name, unix.Renameat(v.top.top, t.name, v.top.top, removed))); err != nil {
		return err
	}
	return errors.Join(v.top.sync(nil), v.top.removeAll(removed), v.manifests.removeAll(t.name))
}
