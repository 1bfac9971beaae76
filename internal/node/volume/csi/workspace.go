package csi

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// workspace is the directory in which a plugin stages and publishes one volume. For a plugin on the host, that is the
// volume's own directory. A managed plugin has one in its propagated mount, and what it publishes there is bound into
// the volume's directory, where the plugin cannot replace it by a link.
type workspace struct {
	id      string
	dir     string                // the volume's directory
	managed *pluginclient.Managed // nil for a plugin on the host
}

func (m *Mounts) workspace(ctx context.Context, driver, id string) (workspace, error) {
	managed, err := m.plugins.Managed.Managed(ctx, driver, pluginclient.CSI)
	if managed != nil && managed.Mount == "" {
		err = errs.Invalidf("CSI plugin %q has no propagated mount, so it cannot mount volumes", driver)
	}
	return workspace{id: id, dir: filepath.Join(m.dir, id), managed: managed}, err
}

// inPlugin returns the path by which the plugin knows the staging directory or a target.
func (w workspace) inPlugin(name string) string {
	if w.managed == nil {
		return filepath.Join(w.dir, name)
	}
	return filepath.Join(w.managed.Mount, w.id, name)
}

// create creates the volume's directory and the staging directory.
func (w workspace) create() error {
	if err := os.MkdirAll(filepath.Join(w.dir, stagedDir), 0o700); err != nil {
		return err
	}
	return w.inMount(func(root *os.Root) error { return root.MkdirAll(filepath.Join(w.id, stagedDir), 0o700) })
}

// inMount calls do with the propagated mount, if there is one.
func (w workspace) inMount(do func(*os.Root) error) error {
	if w.managed == nil {
		return nil
	}
	root, err := os.OpenRoot(w.managed.HostMount)
	if err != nil {
		return err
	}
	defer root.Close()
	return do(root)
}

// bind makes a published target available in the volume's directory. It is idempotent.
func (w workspace) bind(name string) error {
	target := filepath.Join(w.dir, name)
	if w.managed == nil {
		_, err := os.Stat(target) // a plugin on the host publishes at target itself: only check that it exists
		return err
	}
	if err := rootfs.Unpin(target); err != nil { // remove the bind mount of an earlier call
		return err
	}
	return rootfs.Pin(rootfs.Bind{Source: w.managed.HostMount, Subpath: filepath.Join(w.id, name)}, target)
}

// unbind undoes bind.
func (w workspace) unbind(name string) error {
	if w.managed == nil {
		return nil
	}
	return rootfs.Unpin(filepath.Join(w.dir, name))
}

// remove removes the staging directory, a target or, with ".", the workspace. A directory that is not empty is still
// mounted, so its contents must not be deleted.
func (w workspace) remove(name string) error {
	err := w.inMount(func(root *os.Root) error { return root.Remove(filepath.Join(w.id, name)) })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return errs.Unavailablef("cannot remove %s, which the plugin should have unmounted: %v", w.inPlugin(name), err)
	}
	return removeEmpty(filepath.Join(w.dir, name))
}
