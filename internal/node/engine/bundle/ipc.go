package bundle

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/selinux/go-selinux/label"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/spec"
)

// shmPoint is where a shareable container's /dev/shm is mounted on the host, below its bundle.
// Other containers can join it there, since a mount that exists only in a container cannot be
// mounted into a second one.
const shmPoint = "shm"

// sharedMemory returns the host's path of the /dev/shm that a container shares with others, or
// "" if it has its own. For a shareable container, it mounts a tmpfs at that path.
func (b *Builder) sharedMemory(rec record.Record) (string, error) {
	switch mode := rec.HostConfig.IpcMode; {
	case mode.IsHost():
		return spec.ShmDir, nil
	case mode.IsContainer():
		donor, err := b.ipcDonor(mode)
		if err != nil {
			return "", err
		}
		return b.donorShm(donor)
	case mode.IsShareable():
		point := filepath.Join(rec.RunDir, shmPoint)
		return point, mountShm(point, label.FormatMountLabel(fmt.Sprintf("mode=1777,size=%d", rec.HostConfig.ShmSize), rec.MountLabel))
	}
	return "", nil
}

// ipcDonor returns the running container whose IPC namespace a mode joins.
func (b *Builder) ipcDonor(mode container.IpcMode) (record.Record, error) {
	donor, err := b.Records.FindRunning(mode.Container())
	if err != nil {
		return donor, fmt.Errorf("failed to join IPC namespace: %w", err)
	}
	return donor, nil
}

// donorShm returns the host's path of a running container's /dev/shm, or an error if it does not
// share it.
func (b *Builder) donorShm(donor record.Record) (string, error) {
	for range maxJoins {
		switch mode := donor.HostConfig.IpcMode; {
		case mode.IsHost():
			return spec.ShmDir, nil
		case mode.IsShareable():
			return filepath.Join(donor.RunDir, shmPoint), nil
		case mode.IsContainer():
			var err error
			if donor, err = b.ipcDonor(mode); err != nil {
				return "", err
			}
			continue
		}
		break
	}
	return "", errs.Invalidf("failed to join IPC namespace: container %s: non-shareable IPC (hint: use IpcMode:shareable for the donor container)", donor.ID)
}

// maxJoins bounds a chain of containers that join each other's IPC namespaces.
const maxJoins = 16

func mountShm(point, opts string) error {
	if err := os.MkdirAll(point, 0o700); err != nil {
		return err
	}
	if err := unix.Mount("shm", point, "tmpfs", unix.MS_NOEXEC|unix.MS_NOSUID|unix.MS_NODEV, opts); err != nil {
		return fmt.Errorf("mounting shm tmpfs: %w", &os.PathError{Op: "mount", Path: point, Err: err})
	}
	return nil
}

// unmountShm unmounts a bundle's /dev/shm from the host, if there is one. Containers that have
// joined it keep it.
func unmountShm(bundle string) error {
	point := filepath.Join(bundle, shmPoint)
	err := unix.Unmount(point, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	if err == nil || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINVAL) {
		return nil
	}
	return &os.PathError{Op: "unmount", Path: point, Err: err}
}
