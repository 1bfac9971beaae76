package bundle

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/containerd/containerd/v2/core/mount"

	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
)

// Remove removes a bundle directory. If a file system in it cannot be unmounted, the directory
// stays: its removal would delete the container's files.
func Remove(dir string) error {
	if err := errors.Join(rootfs.UnpinSubpaths(dir), unmountShm(dir)); err != nil {
		return err
	}
	root := filepath.Join(dir, "rootfs")
	if err := os.Remove(root); err != nil && !errors.Is(err, os.ErrNotExist) { // it may still be mounted
		if err := mount.UnmountRecursive(root, 0); err != nil {
			return err
		}
		if err := os.Remove(root); err != nil {
			return err
		}
	}
	return os.RemoveAll(dir)
}

// ForceDelete removes what runc and the kernel still have of a container whose shim cannot
// delete it. What remains is logged.
func (b *Builder) ForceDelete(ctx context.Context, rec record.Record) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	log := b.Log.With("container", rec.ID[:12])
	state := filepath.Join(b.ExecRoot, "runc", b.Namespace)
	if _, err := os.Stat(filepath.Join(state, rec.ID)); err == nil {
		program, err := b.Spec.Runtime(rec.HostConfig)
		if err != nil {
			program = b.Spec.Runc // the runtime is not configured any more, but its state has the same form
		}
		out, err := exec.CommandContext(ctx, program, "--root", state, "delete", "--force", rec.ID).CombinedOutput()
		if err != nil {
			log.Warn("runc could not delete the container", "err", err, "out", string(out))
		}
	}
	// A runc that was killed while it created a container leaves a process in the cgroup
	// that no state file names.
	group := b.Cgroup(rec)
	if left := group.Kill(ctx); left > 0 {
		log.Warn("processes of an ended container still run", "count", left)
	}
	if err := mount.UnmountRecursive(filepath.Join(rec.RunDir, "rootfs"), 0); err != nil {
		log.Warn("file system of an ended container not unmounted", "err", err)
	}
	group.Remove()
}
