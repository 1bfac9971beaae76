package dataserver

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	volumeapi "github.com/moby/moby/api/types/volume"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// slowDisk is an engine whose first freeze is too short.
type slowDisk struct {
	Engine
	freezes int
}

func (e *slowDisk) Freeze(ctx context.Context, _ []string, limit time.Duration,
	do func(context.Context) error) (time.Duration, error) {
	e.freezes++
	if err := do(ctx); err != nil || e.freezes > 1 {
		return 0, err
	}

	return limit, engine.ErrFrozenTooLong
}

func TestASecondFreezeFollowsOneThatWasTooShortForLargeOpenFiles(t *testing.T) {
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}

	root := t.TempDir()
	var fs unix.Statfs_t
	must(unix.Statfs(root, &fs))
	if fs.Type != unix.EXT4_SUPER_MAGIC && fs.Type != unix.XFS_SUPER_MAGIC {
		t.Skip("needs a temporary directory on ext4 or XFS, since other file systems may be read in full by each pass")
	}

	volumes, err := volume.New(volume.Config{
		Root: root, Holders: func(string) []string { return nil }, Log: slog.New(slog.DiscardHandler),
	})
	must(err)

	sizes := map[string]int64{"small": 1 << 20, "large": 2 * catchUp}
	for name, size := range sizes {
		v, err := volumes.Create(t.Context(), volumeapi.CreateRequest{Name: name})
		must(err)
		table, err := os.Create(filepath.Join(v.Mountpoint, "table"))
		must(err, table.Truncate(size))
		defer table.Close()
	}
	<-time.After(1100 * time.Millisecond) // until the kernel's clock has moved on from their ctimes

	for name := range sizes {
		disk := &slowDisk{}
		s := New(Config{
			VolumeRoot: root, RunDir: t.TempDir(), Volumes: volumes, Engine: disk,
			Simulated: func() (used, free int64) { return 0, 1 << 40 },
		})

		_, err := s.passes.take(t.Context(), []string{name}, datacall.Request{Pause: time.Minute})
		isTaken := s.stills.Snapshot([]string{name}).ID != ""
		if isTaken != (name == "large") || isTaken != (err == nil) {
			t.Errorf("%s: after %d freezes, the snapshot is taken: %v, %v", name, disk.freezes, isTaken, err)
		}
	}
}
