package rootfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/containerd/containerd/v2/core/mount"
)

// LayerDirs returns the directories that make up a read-only snapshot, the lowest first. It returns nil if the
// snapshotter does not keep layers in directories.
func LayerDirs(snapshot []mount.Mount) []string {
	if len(snapshot) == 1 && snapshot[0].Type == "bind" {
		return []string{snapshot[0].Source}
	}
	if !Overlaid(snapshot) {
		return nil
	}

	for _, option := range snapshot[0].Options {
		if list, ok := strings.CutPrefix(option, "lowerdir="); ok {
			dirs := strings.Split(list, ":")
			slices.Reverse(dirs)
			return dirs
		}
	}

	return nil
}

// LinkLayers fills an empty directory with what an overlay of layers shows, the lowest first. Its files are hard links to
// theirs, so it must only be mounted read-only. No container may be able to change any of the directories.
func LinkLayers(dir string, layers []string) error {
	for _, layer := range layers {
		err := filepath.Walk(layer, func(file string, info fs.FileInfo, err error) error {
			if err != nil || file == layer {
				return err
			}
			return linkEntry(filepath.Join(dir, strings.TrimPrefix(file, layer)), file, info)
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// linkEntry applies one file of a layer to target. The parents of target are directories, since they were applied before.
func linkEntry(target, file string, info fs.FileInfo) error {
	old, err := os.Lstat(target)
	exists := err == nil
	if exists && !(old.IsDir() && info.IsDir()) {
		if err := os.RemoveAll(target); err != nil {
			return err
		}
	}

	if isWhiteout(info) {
		return nil
	}
	if !info.IsDir() {
		return os.Link(file, target)
	}

	if err := os.Mkdir(target, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	st := info.Sys().(*syscall.Stat_t)
	return errors.Join(os.Lchown(target, int(st.Uid), int(st.Gid)), os.Chmod(target, info.Mode()))
}
