package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/reclaim"
)

// makeDirs creates the daemon's directories and corrects the modes of existing ones. Only root can
// enter the data root, because containers may create set-uid programs there; with user namespace
// remapping, the remapped root needs access too. Everyone may pass through the exec root, which has
// the socket. makeDirs returns the directories that other users could change, with the reasons. If
// a newer version has written the data, it changes nothing and returns an error.
func makeDirs(c *Config) (exposed map[string]string, err error) {
	format, err := checkFormat(c.DataRoot)
	if err != nil {
		return nil, err
	}
	syscall.Umask(0o022)               // do not depend on the parent process
	reclaim.ReleaseReserve(c.DataRoot) // makes room for the writes below if the disk is full
	users, err := hostinfo.ParseUsers(c.UsernsRemap)
	if err != nil {
		return nil, err
	}
	exposed, err = makeRoots(c, users)
	if err == nil && format == 0 { // the data root is new, or older than the format number
		err = markIfNew(c.DataRoot)
	}
	if err == nil && format != dataFormat {
		_ = saveFormat(c.DataRoot) // the disk may be full: the next start tries again
	}
	return exposed, err
}

// makeRoots creates the data root and the exec root, and sets their owners and modes. Its result is
// that of makeDirs.
func makeRoots(c *Config, users hostinfo.Users) (map[string]string, error) {
	exposed := map[string]string{}
	if reason := exposure(c.DataRoot); reason != "" {
		exposed[c.DataRoot] = reason
	}
	_, gid := users.RootPair()
	for _, dir := range []struct {
		path string
		mode os.FileMode
		gid  int
	}{{c.DataRoot, 0o710, gid}, {c.ExecRoot, 0o711, 0}} {
		err := os.MkdirAll(filepath.Dir(dir.path), 0o755) // remapped containers need access to the path
		if err == nil {
			err = os.MkdirAll(dir.path, dir.mode)
		}
		if err != nil {
			return nil, fmt.Errorf("directory of the daemon: %w", err)
		}
		// Some file systems do not support owners and modes.
		err = os.Chown(dir.path, 0, dir.gid)
		if err == nil {
			err = os.Chmod(dir.path, dir.mode)
		}
		if err != nil && exposed[dir.path] == "" {
			exposed[dir.path] = err.Error()
		}
	}
	return exposed, nil
}

// exposure returns why other users than root can change the content of a directory: because of the
// owner or mode of the directory, of one above it, or of one with a symbolic link that leads to it.
// It returns "" if they cannot. The directory need not exist yet.
func exposure(dir string) string {
	if real, err := filepath.EvalSymlinks(dir); err == nil && real != dir {
		return cmp.Or(pathExposure(real), pathExposure(dir))
	}
	return pathExposure(dir)
}

// pathExposure is exposure for one path: it checks dir and each directory above it. A directory above may be writable
// for other users if it is sticky.
func pathExposure(dir string) string {
	for at := dir; ; at = filepath.Dir(at) {
		fi, err := os.Stat(at)
		if errors.Is(err, os.ErrNotExist) && at != filepath.Dir(at) {
			continue
		}
		if err != nil {
			return err.Error()
		}
		st, ok := fi.Sys().(*syscall.Stat_t)
		switch {
		case !ok:
		case st.Uid != 0:
			return fmt.Sprintf("%s belonged to user %d when the daemon started", at, st.Uid)
		case fi.Mode()&0o022 != 0 && (at == dir || fi.Mode()&os.ModeSticky == 0): // writable by the group or others
			return fmt.Sprintf("%s had the mode %04o when the daemon started", at, fi.Mode().Perm())
		}
		if at == filepath.Dir(at) {
			return ""
		}
	}
}
