// Package rootfs reads and writes the files of containers, which may change them at the same time.
// Inside of a View, a thread sees only what the container sees, so that no link leads to the host. A
// Layer has what a container has changed of its image. The package creates and removes no snapshots:
// engine's storage gives it their mounts.
package rootfs

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/cyphar/filepath-securejoin/pathrs-lite"
	"github.com/moby/sys/user"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
)

// User resolves "user[:group]" and additional groups with the container's /etc/passwd and /etc/group.
// It also returns the user's home directory.
func User(rootfs []mount.Mount, spec string, extra []string) (specs.User, string, error) {
	passwd, err := readRootFile(rootfs, "etc/passwd")
	if err != nil {
		return specs.User{}, "", err
	}
	group, err := readRootFile(rootfs, "etc/group")
	if err != nil {
		return specs.User{}, "", err
	}
	u, err := user.GetExecUser(spec, &user.ExecUser{Home: "/"}, bytes.NewReader(passwd), bytes.NewReader(group))
	if err != nil {
		return specs.User{}, "", errs.Invalidf("%s", err)
	}
	gids, err := user.GetAdditionalGroups(extra, bytes.NewReader(group))
	if err != nil {
		return specs.User{}, "", errs.Invalidf("%s", err)
	}
	out := specs.User{UID: uint32(u.Uid), GID: uint32(u.Gid)}
	for _, g := range slices.Concat([]int{u.Gid}, u.Sgids, gids) {
		if gid := uint32(g); !slices.Contains(out.AdditionalGids, gid) {
			out.AdditionalGids = append(out.AdditionalGids, gid)
		}
	}
	return out, u.Home, nil
}

// readRootFile reads a file of a container's file system, given as a bind of the root directory if the
// container runs, and as layers otherwise. To save a mount at each start it searches the directories of
// an overlay itself, and mounts them only if that is not conclusive. A missing file is empty.
func readRootFile(rootfs []mount.Mount, name string) ([]byte, error) {
	if len(rootfs) == 1 && rootfs[0].Type == "bind" {
		return readIn(rootfs[0].Source, name)
	}
	dirs, ok := layerDirs(rootfs)
	if ok {
		data, conclusive, err := searchLayers(dirs, name)
		if conclusive {
			return data, err
		}
	}
	var data []byte
	err := mount.WithReadonlyTempMount(context.Background(), rootfs, func(root string) error {
		var err error
		data, err = readIn(root, name)
		return err
	})
	return data, err
}

// readIn reads a file below root, which a container may change. Links are resolved as in the
// container. A missing file is empty.
func readIn(root, name string) ([]byte, error) {
	found, err := pathrs.OpenInRoot(root, name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer found.Close()
	// The image may have a FIFO there, which would block, or a device, on which an open can have any
	// effect.
	st, err := found.Stat()
	if err == nil && !st.Mode().IsRegular() {
		err = errs.Invalidf("/%s of the image is not a regular file", name)
	}
	if err != nil {
		return nil, err
	}
	f, err := pathrs.Reopen(found, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, 1<<20)) // the rest of a larger file is ignored
}

// layerDirs returns the directories of an overlay, the topmost first. ok is false for other mounts, and if a
// lower directory has an escaped character.
func layerDirs(rootfs []mount.Mount) (dirs []string, ok bool) {
	if len(rootfs) != 1 {
		return nil, false
	}
	m := rootfs[0]
	if m.Type != "overlay" {
		return nil, false
	}
	var upper, lower []string
	for _, o := range m.Options {
		if v, ok := strings.CutPrefix(o, "upperdir="); ok {
			upper = []string{v}
		}
		if v, ok := strings.CutPrefix(o, "lowerdir="); ok {
			if strings.ContainsRune(v, '\\') {
				return nil, false
			}
			lower = strings.Split(v, ":")
		}
	}
	return append(upper, lower...), true
}

// searchLayers searches a file in layers. conclusive is false if a link or something else in its place needs the layers
// to be mounted.
func searchLayers(dirs []string, name string) (data []byte, conclusive bool, err error) {
	for _, dir := range dirs {
		if st, err := os.Lstat(filepath.Join(dir, filepath.Dir(name))); err == nil && !st.IsDir() {
			return nil, false, nil
		}
		st, err := os.Lstat(filepath.Join(dir, name))
		if err == nil {
			switch {
			case st.Mode().IsRegular():
				data, err := readIn(dir, name)
				return data, true, err
			case st.Mode()&fs.ModeCharDevice != 0:
				return nil, true, nil // a whiteout
			default:
				return nil, false, nil
			}
		}
		if opaque(filepath.Join(dir, filepath.Dir(name))) {
			return nil, true, nil
		}
	}
	return nil, true, nil
}

// opaque reports whether a directory of an overlay's layer hides what the lower layers have at its path.
func opaque(dir string) bool {
	var buf [1]byte
	for _, name := range []string{"trusted.overlay.opaque", "user.overlay.opaque"} {
		if n, err := unix.Getxattr(dir, name, buf[:]); err == nil && n == 1 && buf[0] == 'y' {
			return true
		}
	}
	return false
}
