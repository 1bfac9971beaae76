package build

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/disk/boltfile"
)

// sweepTime is the timeout for deleting one leftover container.
const sweepTime = 10 * time.Second

// sweep deletes the containers, mounts and files of builds that a crashed daemon left. The cache stays. The
// network manager releases the endpoints of those containers itself.
func (b *Builder) sweep() error {
	root := b.cfg.Root
	if _, err := os.Stat(root); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	configs, err := filepath.Glob(filepath.Join(root, executorDir, "*", "config.json"))
	if err != nil {
		return err
	}
	for _, c := range configs {
		if err := b.deleteContainer(filepath.Base(filepath.Dir(c))); err != nil {
			b.cfg.Log.Warn("cannot delete the container of an earlier build", "err", err)
		}
	}
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(root))
	errs := []error{err}
	slices.SortFunc(mounts, func(a, b *mountinfo.Info) int { return strings.Compare(b.Mountpoint, a.Mountpoint) }) // innermost first
	for _, m := range mounts {
		errs = append(errs, mount.UnmountAll(m.Mountpoint, unix.MNT_DETACH))
	}
	if err := errors.Join(errs...); err != nil {
		return err // RemoveAll would delete the files of what is still mounted
	}
	for _, dir := range []string{executorDir, contextsDir, networksDir} {
		errs = append(errs, os.RemoveAll(filepath.Join(root, dir)))
	}
	return errors.Join(errs...)
}

// dropDamaged discards the cache if one of its databases is damaged. BuildKit does not sync them, so a power
// cut may damage them, and bbolt would then crash the daemon.
func dropDamaged(ctx context.Context, cfg Config) error {
	var damage, errs []error
	all := []string{cacheFile, historyFile, metadataFile}
	for _, name := range all {
		if _, err := boltfile.Check(filepath.Join(cfg.Root, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			damage = append(damage, err)
		}
	}
	if len(damage) == 0 {
		return nil
	}
	cfg.Log.Warn("the build cache is damaged and is discarded", "err", errors.Join(damage...))
	// Delete the leases first: once the databases are gone, nothing would cause the leases to be deleted. Those of
	// BuildKit's cache have the label gc.flat, and those of its history have a namespace of their own.
	errs = append(errs, deleteLeases(ctx, cfg, cfg.Namespace, `labels."containerd.io/gc.flat"`), deleteLeases(ctx, cfg, cfg.Namespace+"_history"))
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, name := range append(all, reportedFile) {
		errs = append(errs, os.RemoveAll(filepath.Join(cfg.Root, name)))
	}
	return errors.Join(errs...)
}

// deleteLeases deletes the leases in a namespace that match the filters. BuildKit uses leases to keep layers
// and blobs.
func deleteLeases(ctx context.Context, cfg Config, namespace string, filters ...string) error {
	ctx = namespaces.WithNamespace(ctx, namespace)
	leases, err := cfg.Client.LeasesService().List(ctx, filters...)
	errs := []error{err}
	for _, l := range leases {
		if err := cfg.Client.LeasesService().Delete(ctx, l); !errdefs.IsNotFound(err) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func (b *Builder) deleteContainer(id string) error {
	ctx, cancel := context.WithTimeout(context.Background(), sweepTime)
	defer cancel()
	return exec.CommandContext(ctx, b.cfg.Runc, "delete", "--force", id).Run()
}
