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
// must not write to skep's data root, so a drop-in of docker.service (package install) removes links
// to runContainers first.
const (
	dockerContainers = "/var/lib/docker/containers"
	runContainers    = DefaultExecRoot + "/containers"
)

// linkContainers creates the links, so that log collectors find this daemon's containers: names and
// formats of logs are the same as Docker's. runLink leads to dataDir. dockerLink, which leads to
// runLink, is created only if Docker was never on this host.
func linkContainers(dataDir, runLink, dockerLink string, log *slog.Logger) {
	err := os.Remove(runLink) // it may link to an earlier data root
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = os.Symlink(dataDir, runLink)
	}
	// Docker was never here if neither its data root nor the program dockerd exists.
	if _, errDockerDir := os.Lstat(filepath.Dir(dockerLink)); err == nil && errors.Is(errDockerDir, fs.ErrNotExist) {
		if _, errLookup := exec.LookPath("dockerd"); errLookup == nil {
			return
		}
		err = errors.Join(os.MkdirAll(filepath.Dir(dockerLink), 0o711), os.Symlink(runLink, dockerLink))
	}
	if err != nil {
		log.Warn("cannot create the link by which log collectors find the containers' logs", "link", dockerLink, "err", err)
	}
}

// unlinkContainers removes the link at Docker's path, and then its directory if it is empty.
func unlinkContainers(runLink, dockerLink string) error {
	if to, err := os.Readlink(dockerLink); err != nil || to != runLink {
		return nil // Docker's own, or none
	}
	if err := os.Remove(dockerLink); err != nil {
		return err
	}
	_ = os.Remove(filepath.Dir(dockerLink)) // fails if Docker has other files there
	return nil
}
