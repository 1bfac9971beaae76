package runtime

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/skep-dev/skep/internal/embedded"
	"github.com/skep-dev/skep/internal/errs"
)

const resticFile = "restic"

// UnpackRestic writes the embedded restic below dir, if necessary, and returns its path; a build without one
// returns the path of the host's. It removes everything else in dir, so dir must have no other use.
func UnpackRestic(dir string) (path string, err error) {
	return unpackResticFrom(embedded.Restic(), dir)
}

func unpackResticFrom(files fs.FS, dir string) (string, error) {
	trailer, err := fs.ReadFile(files, "restic.sum")
	if errors.Is(err, fs.ErrNotExist) {
		return findRestic()
	}
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, hex.EncodeToString(trailer), resticFile)
	if err := os.MkdirAll(filepath.Dir(path), 0o711); err != nil {
		return "", err
	}
	// Other versions are removed first, to make room on a full disk.
	if err := Sweep(dir, []string{path}); err != nil {
		return "", fmt.Errorf("remove other versions of restic: %w", err)
	}
	restic := program{file: resticFile, packed: files, source: "restic.xz", trailer: trailer}
	if err := restic.write(path); err != nil {
		return "", fmt.Errorf("unpack %s: %w", path, err)
	}
	return path, nil
}

// findRestic returns the path of the host's restic.
func findRestic() (string, error) {
	path, err := exec.LookPath(resticFile)
	if err != nil {
		return "", errs.NotFoundf("this build of skep needs the host's restic for backups, and none is in $PATH: " +
			"install restic, or a released skep, which has one inside")
	}
	return path, nil
}
