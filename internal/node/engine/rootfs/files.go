package rootfs

import (
	"os"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	continuity "github.com/containerd/continuity/fs"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// HasFiles reports whether an image's directory dir has files.
func HasFiles(point string, image []mount.Mount, dir string) (has bool, err error) {
	const at = "/image"
	err = viewOf(point, Bind{Layers: image, Target: at, ReadOnly: true}).Enter(func() error {
		inside, err := continuity.RootPath(at, dir)
		if err != nil {
			return ignoreGone(err)
		}
		files, err := os.ReadDir(inside)
		has = len(files) > 0
		return ignoreGone(err)
	})
	return has, err
}

// Written returns how many bytes a container has written to its layer.
func Written(rootfs []mount.Mount) int64 {
	if len(rootfs) != 1 {
		return 0
	}
	return faultfs.TreeSize(WrittenDir(rootfs)) // which ignores files that are removed meanwhile
}

// WrittenDir returns the directory that gets the writes of a container, or "" if its snapshotter has none.
func WrittenDir(rootfs []mount.Mount) string {
	if len(rootfs) != 1 {
		return ""
	}
	upper := rootfs[0].Source
	for _, o := range rootfs[0].Options {
		if v, ok := strings.CutPrefix(o, "upperdir="); ok {
			upper = v
		}
	}
	return upper
}
