package daemon

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
)

// dockerContainers is the directory in which log collectors look for the containers of a host. It
// is a link to runContainers, which is a link into the data root. If dockerd is installed later, it
// must not write to that directory, so a drop-in of docker.service (package install) removes links
// to runContainers first.
const (
	dockerContainers = "/var/lib/docker/containers"
	runContainers    = DefaultExecRoot + "/containers"
)

// linkContainers creates the links, so that log collectors find this daemon's containers: names and
// formats of logs are the same as Docker's. It creates the one at Docker's path only if Docker was
// never on this host.
func linkContainers(own, run, at string, log *slog.Logger) {
	err := os.Remove(run) // it may link to an earlier data root
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = os.Symlink(own, run)
	}
	if _, there := os.Lstat(filepath.Dir(at)); err == nil && errors.Is(there, fs.ErrNotExist) {
		if _, docker := exec.LookPath("dockerd"); docker == nil {
			return
		}
		err = errors.Join(os.MkdirAll(filepath.Dir(at), 0o711), os.Symlink(run, at))
	}
	if err != nil {
		log.Warn("cannot create the link by which log collectors find the containers' logs", "link", at, "err", err)
	}
}

// unlinkContainers removes the link at Docker's path, and then its directory if it is empty.
func unlinkContainers(run, at string) error {
	if to, err := os.Readlink(at); err != nil || to != run {
		return nil // Docker's own, or none
	}
	if err := os.Remove(at); err != nil {
		return err
	}
	_ = os.Remove(filepath.Dir(at)) // fails if Docker has other files there
	return nil
}
