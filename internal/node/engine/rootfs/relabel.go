package rootfs

import (
	"io/fs"
	"path/filepath"

	"github.com/opencontainers/selinux/go-selinux"
)

// Relabel gives all files of a container's mount an SELinux label. source is a path without symbolic
// links. For directories of the host's system it returns an error.
func Relabel(point, source, label string) error {
	// Chcon recognizes those directories by their paths: the view has the source at the same path.
	// It reads /etc/passwd for the home of the user that started the daemon with sudo.
	passwd := Bind{Source: "/etc/passwd", Target: "/etc/passwd", ReadOnly: true}
	return viewOf(point, passwd, Bind{Source: source, Target: source, NoLinks: true}).Enter(func() error {
		if err := selinux.Chcon(source, label, false); err != nil {
			return err
		}
		return filepath.WalkDir(source, func(path string, _ fs.DirEntry, err error) error {
			if err == nil {
				err = selinux.LsetFileLabel(path, label)
			}
			if err != nil && ignoreGone(err) != nil {
				if current, readErr := selinux.LfileLabel(path); readErr == nil && current == label {
					return nil // on a read-only mount
				}
				return err
			}
			return nil
		})
	})
}
