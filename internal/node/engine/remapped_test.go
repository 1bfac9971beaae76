package engine

import (
	"errors"

	"golang.org/x/sys/unix"
)

// remapped is set for the process that TestRemapped starts.
const remapped = "SKEP_TEST_REMAPPED"

// shareMounts makes all mounts of this process's namespace shared.
func shareMounts() error {
	return errors.Join(unix.Mount("", "/", "", unix.MS_PRIVATE|unix.MS_REC, ""), unix.Mount("", "/", "", unix.MS_SHARED|unix.MS_REC, ""))
}
